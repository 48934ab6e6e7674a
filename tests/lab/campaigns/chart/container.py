"""`python container.py JSON`: runs one command as a container engine would, and ends with its exit code.

The command is the first process of its own namespaces for processes, mounts and the host name, in a network
that exists. It sees only what is mounted for it, and has no privileges. SIGTERM is passed on to it.
"""

import json
import os
import signal
import socket
import sys
from pathlib import Path

from tests.lab import namespaces as linux

READ_ONLY, REMOUNT, NO_NEW_PRIVILEGES = 0x1, 0x20, 38


def enter_network(path):
    """Moves the calling thread."""
    with open(path) as file:
        if linux.libc.setns(file.fileno(), linux.NEW_NETWORK):
            raise OSError(f"cannot enter the network {path}")


def make_root(root, mounts, is_read_only):
    linux.mount("none", "/", flags=linux.RECURSIVE | linux.PRIVATE)
    linux.mount("tmpfs", root, "tmpfs", options="mode=755")
    for folder in ("proc", "tmp", "dev"):
        Path(root, folder).mkdir()
    os.chmod(f"{root}/tmp", 0o1777)
    os.symlink("/proc/self/fd", f"{root}/dev/fd")
    linux.mount("proc", f"{root}/proc", "proc")
    for source, target, is_writable in sorted(mounts, key=lambda each: each[1]):
        place = Path(root + target)
        place.parent.mkdir(parents=True, exist_ok=True)
        if not place.exists():
            place.mkdir() if os.path.isdir(source) else place.touch()
        linux.mount(source, str(place), flags=linux.BIND)
        if not is_writable:
            linux.mount("none", str(place), flags=linux.BIND | REMOUNT | READ_ONLY)
    if is_read_only:
        linux.mount("none", root, flags=linux.BIND | REMOUNT | READ_ONLY)
    os.chroot(root)
    os.chdir("/")


def become(described):
    os.umask(0o022)
    linux.unshare(linux.NEW_MOUNTS | linux.NEW_NAME)
    socket.sethostname(described["host"])
    make_root(described["root"], described["mounts"], described["is_read_only"])
    os.setgroups(described["groups"])
    os.setgid(described["groups"][0])
    os.setuid(described["user"])
    linux.libc.prctl(NO_NEW_PRIVILEGES, 1, 0, 0, 0)
    linux.die_with_parent()  # after the change of user, which clears this
    os.execvpe(described["command"][0], described["command"], described["variables"])


def main(described):
    enter_network(described["network"])
    linux.unshare(linux.NEW_PROCESSES)
    child = os.fork()
    if not child:
        become(described)
    signal.signal(signal.SIGTERM, lambda *_: os.kill(child, signal.SIGTERM))
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    return code if code >= 0 else 128 - code


if __name__ == "__main__":
    sys.exit(main(json.loads(sys.argv[1])))
