"""Runs a command that can open no netlink socket, as a service with systemd's RestrictAddressFamilies=.

python -m tests.unit.kvstore.node.without_netlink COMMAND ARGUMENT …
"""

import ctypes
import errno
import os
import platform
import socket
import struct
import sys

PR_SET_SECCOMP, PR_SET_NO_NEW_PRIVS, FILTER = 22, 38, 2
LOAD, EQUALS, RETURN = 0x20, 0x15, 0x06
NUMBER, FIRST_ARGUMENT = 0, 16  # offsets in what a filter is given of a system call
ALLOW, REFUSE = 0x7FFF0000, 0x00050000 | errno.EAFNOSUPPORT
SOCKET = {"x86_64": 41}.get(platform.machine(), 198)  # the number of socket(2)

RULES = (
    (LOAD, 0, 0, NUMBER),
    (EQUALS, 0, 3, SOCKET),
    (LOAD, 0, 0, FIRST_ARGUMENT),
    (EQUALS, 0, 1, socket.AF_NETLINK),
    (RETURN, 0, 0, REFUSE),
    (RETURN, 0, 0, ALLOW),
)


class Program(ctypes.Structure):
    _fields_ = (("length", ctypes.c_ushort), ("rules", ctypes.c_char_p))


def forbid_netlink() -> None:
    """For this process and all that it starts."""
    system = ctypes.CDLL(None, use_errno=True)
    program = Program(len(RULES), b"".join(struct.pack("HBBI", *rule) for rule in RULES))
    for call in ((PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), (PR_SET_SECCOMP, FILTER, ctypes.byref(program))):
        if system.prctl(*call):
            raise OSError(ctypes.get_errno(), "the system takes no filter")


if __name__ == "__main__":
    forbid_netlink()
    os.execvp(sys.argv[1], sys.argv[1:])
