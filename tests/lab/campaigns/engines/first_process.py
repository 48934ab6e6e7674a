"""The first process in the namespaces of the lab: builds its file system, and becomes its Docker engine.

Of the machine, the lab sees only the kernel, its own folder and the wheels. It cannot write to /sys, nor to
/proc/sys but for its own network, so the engine changes no setting of the machine.
"""

import os
import socket
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

from tests.lab import namespaces as linux

CGROUPS = Path("/sys/fs/cgroup")
ENGINE_LOG = "/var/log/dockerd.log"
VARIABLES = {"PATH": "/usr/local/bin:/usr/sbin:/usr/bin", "HOME": "/root", "LANG": "C.UTF-8"}
DETACH = 2


class Hierarchy(NamedTuple):
    place: Path
    controllers: str  # none in version 2
    own_cgroup: Path


def hierarchies() -> list[Hierarchy]:
    found = []
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        is_alone = (CGROUPS / "cgroup.controllers").exists()
        place = CGROUPS if is_alone else CGROUPS / (controllers.removeprefix("name=") or "unified")
        if (place / "cgroup.procs").exists():
            found.append(Hierarchy(place, controllers, place / path.lstrip("/")))
    return found


def mount(kind: str, target: str, options: str = "rw") -> None:
    os.makedirs(target, exist_ok=True)
    subprocess.run(["mount", "--no-mtab", "--types", kind, "--options", options, kind, target], check=True)


def bind(source: object, target: str, access: str = "rw") -> None:
    os.makedirs(target, exist_ok=True)
    subprocess.run(["mount", "--no-mtab", "--bind", "--options", access, str(source), target], check=True)


def mount_kernel() -> None:
    mount("proc", "proc")
    mount("proc", "run/proc")
    bind("proc/sys", "proc/sys", "ro")
    bind("run/proc/sys/net", "proc/sys/net")
    subprocess.run(["umount", "--no-mtab", "run/proc"], check=True)
    mount("sysfs", "sys", "ro")
    mount("tmpfs", f".{CGROUPS}", "mode=755")
    # In a cgroup namespace, each of these shows only the lab's own part.
    for place, controllers, _ in hierarchies():
        if controllers:
            mount("cgroup", f".{place}", controllers.replace("name=", "none,name="))
        else:
            mount("cgroup2", f".{place}")
        if place == CGROUPS:  # in version 2, a cgroup has either processes or children with limits
            Path(f".{place}/engine").mkdir()
            Path(f".{place}/engine/cgroup.procs").write_text("0")


def make_devices() -> None:
    mount("tmpfs", "dev", "mode=755")
    mount("tmpfs", "dev/shm")
    mount("devpts", "dev/pts", "newinstance,ptmxmode=666")
    for name in ("null", "zero", "full", "random", "urandom", "tty"):
        device = os.stat(f"/dev/{name}")
        os.mknod(f"dev/{name}", device.st_mode, device.st_rdev)
        os.chmod(f"dev/{name}", 0o666)
    for name, target in (("ptmx", "pts/ptmx"), ("fd", "/proc/self/fd"), ("stdin", "fd/0")):
        os.symlink(target, f"dev/{name}")


def make_root(folder: Path, system: str, wheels: str) -> None:
    for name in ("changes", "work", "docker"):
        (folder / name).mkdir()
    root = str(folder / "root")
    mount("overlay", root, f"lowerdir={system},upperdir={folder}/changes,workdir={folder}/work")
    os.chdir(root)
    bind(folder / "docker", "var/lib/docker")  # its own overlays cannot lie on an overlay
    bind(wheels, "wheels", "ro")
    mount("tmpfs", "run", "mode=755")
    mount_kernel()
    make_devices()
    Path("etc/resolv.conf").write_text("nameserver 127.0.0.1\n")
    Path("etc/hosts").write_text("127.0.0.1 localhost lab\n")
    subprocess.run(["pivot_root", ".", "mnt"], check=True)
    if linux.libc.umount2(b"/mnt", DETACH):
        raise OSError("cannot unmount the root of the machine")
    os.chdir("/")


def main(folder: str, system: str, wheels: str) -> None:
    outer_pid = os.readlink("/proc/self")
    os.umask(0o022)
    socket.sethostname("lab")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    make_root(Path(folder), system, wheels)
    # Only from here on is `docker` in these namespaces the lab's own.
    print(outer_pid, flush=True)
    log = os.open(ENGINE_LOG, os.O_WRONLY | os.O_CREAT)
    for output in (1, 2):
        os.dup2(log, output)
    os.execve("/usr/bin/tini", ["tini", "--", "dockerd", "--dns", "127.0.0.1"], VARIABLES)


if __name__ == "__main__":
    main(*sys.argv[1:])
