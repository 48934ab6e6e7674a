"""`python -m tests.lab.campaigns.engines.keeper SYSTEM WHEELS`: runs one Docker engine until its own input
ends.

The keeper makes a folder and cgroups for the lab, and removes both at the end. It is a process of its own, so
that it also does this after the campaign was killed. The cgroups lie below those of the caller, whose limits
therefore still hold.
"""

import os
import shutil
import signal
import subprocess
import sys
import tempfile
from contextlib import ExitStack, suppress
from pathlib import Path

from tests.harness.waiting import wait_for
from tests.lab.campaigns.engines.first_process import hierarchies

# When the first process there ends, so do all others, with their networks and mounts.
UNSHARE = ["unshare", "--mount", "--net", "--pid", "--ipc", "--uts", "--cgroup", "--fork", "--kill-child"]


def make_cgroup(parent: Path, name: str, at_end: ExitStack) -> Path:
    (cgroup := parent / name).mkdir()
    at_end.callback(wait_for, lambda: remove_cgroup(cgroup), f"the end of all processes in {cgroup}")
    # In version 1, a new cpuset has neither cores nor memory.
    if (cgroup / "cpuset.cpu_exclusive").exists():
        for file in ("cpuset.cpus", "cpuset.mems"):
            (cgroup / file).write_text((parent / file).read_text())
    return cgroup


def remove_cgroup(cgroup: Path) -> bool:
    for folder, _, _ in os.walk(cgroup, topdown=False):
        with suppress(OSError):  # a process is still in it
            os.rmdir(folder)
    return not cgroup.exists()


def keep(system: str, wheels: str, at_end: ExitStack) -> None:
    folder = Path(tempfile.mkdtemp(prefix="assent-engines-"))
    at_end.callback(shutil.rmtree, folder)
    cgroups = [make_cgroup(each.own_cgroup, folder.name, at_end) for each in hierarchies()]

    def enter_cgroups() -> None:
        for cgroup in cgroups:
            (cgroup / "cgroup.procs").write_text("0")

    command = [
        *UNSHARE,
        sys.executable,
        "-m",
        "tests.lab.campaigns.engines.first_process",
        str(folder),
        system,
        wheels,
    ]
    lab = subprocess.Popen(command, stdin=subprocess.DEVNULL, preexec_fn=enter_cgroups)
    at_end.callback(lab.wait)
    at_end.callback(lab.kill)
    # From now on only the first process writes to the campaign, which thus notices its end.
    os.close(sys.stdout.fileno())
    sys.stdin.read()


if __name__ == "__main__":
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit(1))
    with ExitStack() as stack:
        keep(sys.argv[1], sys.argv[2], stack)
