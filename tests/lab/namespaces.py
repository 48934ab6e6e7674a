"""Linux namespaces: the system calls that make a host, and the program that starts another one inside.

    python namespaces.py HOST_PID REPORT_FD OPEN_FILES HARDENED COMMAND …

The program moves to the namespaces of the process HOST_PID, its network, mounts, processes and host name, and
runs COMMAND there as a child of its own parent. It writes the child's pid to the descriptor REPORT_FD. With
HOST_PID 0 it stays where it is, and COMMAND ends with the thread that started the program.

Knows Linux and nothing of the project, so that it starts quickly.
"""

import ctypes
import fcntl
import os
import platform
import resource
import signal
import socket
import struct
import sys

NEW_MOUNTS, NEW_NAME, NEW_USER, NEW_PROCESSES, NEW_NETWORK = (
    0x20000,
    0x4000000,
    0x10000000,
    0x20000000,
    0x40000000,
)
SIBLING = 0x8000  # the new process is a child of its maker's parent
BIND, RECURSIVE, PRIVATE = 0x1000, 0x4000, 0x40000
CLONE_NUMBERS = {"x86_64": 56, "aarch64": 220}
DIE_WITH_PARENT = 1

TUN_SET_INTERFACE = 0x400454CA
IS_TUN, WITHOUT_HEADER = 0x0001, 0x1000
SET_FLAGS, SET_ADDRESS, SET_NETMASK, SET_MTU, GET_INDEX = 0x8914, 0x8916, 0x891C, 0x8922, 0x8933
UP, RUNNING = 0x1, 0x40

libc = ctypes.PyDLL(None, use_errno=True)


def _checked(result: int, what: str) -> int:
    if result < 0:
        code = ctypes.get_errno()
        raise OSError(code, f"{what}: {os.strerror(code)}")
    return result


def unshare(kinds: int) -> None:
    _checked(libc.unshare(kinds), "unshare")


def clone(kinds: int) -> int:
    """Fork, with new namespaces for the child or as its sibling. Only a program with one thread may."""
    number = CLONE_NUMBERS.get(platform.machine())
    if number is None:
        raise OSError(f"the number of clone() is not known for {platform.machine()}")
    arguments = [ctypes.c_long(each) for each in (number, kinds | signal.SIGCHLD, 0, 0, 0, 0)]
    return _checked(libc.syscall(*arguments), "clone")


def mount(source: str, target: str, kind: str = "", flags: int = 0, options: str = "") -> None:
    texts = [each.encode() or None for each in (source, target, kind, options)]
    _checked(libc.mount(*texts[:3], ctypes.c_ulong(flags), texts[3]), f"mount {target}")


def die_with_parent() -> None:
    libc.prctl(DIE_WITH_PARENT, signal.SIGKILL)


def become_root() -> None:
    """Root of a user namespace of one's own: an ordinary user may make the other namespaces there."""
    user, group = os.geteuid(), os.getegid()
    unshare(NEW_USER)
    for name, text in (("setgroups", "deny"), ("uid_map", f"0 {user} 1"), ("gid_map", f"0 {group} 1")):
        with open(f"/proc/self/{name}", "w") as file:
            file.write(text)


def control(descriptor: int, request: int, data: bytes) -> bytes:
    try:
        return fcntl.ioctl(descriptor, request, data)
    except OSError as error:
        raise OSError(error.errno, f"network interface: {os.strerror(error.errno or 0)}") from error


def open_interface(address: str, address6: str, mtu: int) -> int:
    """Make the network interface `lab`. What the host sends is read from the descriptor, packet by packet.

    It needs no hardware addresses, so no host has to ask for its neighbours.
    """
    tun = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC)
    control(tun, TUN_SET_INTERFACE, struct.pack("16sH22x", b"lab", IS_TUN | WITHOUT_HEADER))
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as opened:

        def set_up(request: int, form: str, *values: object, name: bytes = b"lab") -> bytes:
            return control(
                opened.fileno(), request, struct.pack("16s" + form, name, *values).ljust(40, b"\0")
            )

        set_up(SET_FLAGS, "H", UP | RUNNING, name=b"lo")
        set_up(SET_MTU, "i", mtu)
        set_up(SET_ADDRESS, "HH4s", socket.AF_INET, 0, socket.inet_aton(address))
        set_up(SET_NETMASK, "HH4s", socket.AF_INET, 0, socket.inet_aton("255.255.255.0"))
        set_up(SET_FLAGS, "H", UP | RUNNING)
        (index,) = struct.unpack_from("i", set_up(GET_INDEX, "i", 0), 16)
    with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as opened:
        packed = socket.inet_pton(socket.AF_INET6, address6)
        control(opened.fileno(), SET_ADDRESS, struct.pack("16sIi", packed, 64, index))
    return tun


def enter(host_pid: int) -> None:
    """Move to the namespaces of a process. Processes started from now on are there wholly."""
    opened = []
    for name in ("user", "mnt", "uts", "net", "pid"):
        path = f"/proc/{host_pid}/ns/{name}"
        if os.stat(path).st_ino != os.stat(f"/proc/self/ns/{name}").st_ino:
            opened.append(os.open(path, os.O_RDONLY))
    for descriptor in opened:
        _checked(libc.setns(descriptor, 0), "setns")
        os.close(descriptor)


def harden_proc() -> None:
    """See of /proc only the processes, as under systemd's `ProcSubset=pid`."""
    unshare(NEW_MOUNTS)
    mount("proc", "/proc", "proc", options="subset=pid")


def main(host: str, report: str, open_files: str, hardened: str, *command: str) -> None:
    host_pid, descriptor = int(host), int(report)
    if host_pid:
        directory = os.getcwd()
        enter(host_pid)
        os.chdir(directory)
        if pid := clone(SIBLING):
            os.write(descriptor, str(pid).encode())
            return
    else:
        die_with_parent()
        os.write(descriptor, str(os.getpid()).encode())
    os.close(descriptor)
    try:
        if int(hardened):
            harden_proc()
        if int(open_files):
            resource.setrlimit(resource.RLIMIT_NOFILE, (int(open_files), int(open_files)))
        os.execvp(command[0], command)
    except OSError as error:
        print(f"{command[0]}: {error}", file=sys.stderr, flush=True)
    os._exit(127)


if __name__ == "__main__":
    main(*sys.argv[1:])
