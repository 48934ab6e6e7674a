"""`python -m tests.lab.campaigns.guest --cache DIR --programs DIR [STORY …]`: Assent on its own kernel.

Prints a line for each step that passed. If one fails, the exit code is 1 and the logs stay.

The guest's network has no route out, and only the first run downloads. qemu emulates one slow processor, so
the nodes have an election timeout of 1333 ms. The image for the pods is built from the guest's own system,
with the Dockerfile's settings. A stand-in serves the names and addresses of Services.
"""

import argparse
import os
import platform
import shutil
import sys
import tempfile
import traceback
from pathlib import Path

from tests.lab.campaigns.chart.engine import UNSHARE
from tests.lab.campaigns.engines import roots
from tests.lab.campaigns.guest import disk
from tests.lab.campaigns.guest.kubelet_story import Kubelet
from tests.lab.campaigns.guest.machine import Guest
from tests.lab.campaigns.guest.unit_story import Unit
from tests.system.etcd.steps import play

STORIES = ("unit", "kubelet")
PROGRAMS = ("qemu-system-x86_64", "mmdebstrap", "mke2fs", "unshare", "ip", "ssh", "git")
LOGS = "journalctl --lines 2000; tail --lines 300 /var/log/pods/*/*/*"


def play_all(stories, programs):
    guest = Guest()
    for name in sorted(set(stories), key=STORIES.index):  # the pod stays, so it comes last
        print(name, flush=True)
        try:
            play(Unit(guest) if name == "unit" else Kubelet(guest, programs))
        except Exception:
            Path("logs/guest.log").write_text(guest.attempt(LOGS).stdout)
            raise


def main():
    parser = argparse.ArgumentParser(
        prog="python -m tests.lab.campaigns.guest", description=__doc__.partition("\n")[0]
    )
    parser.add_argument("--cache", type=Path, required=True, help="keeps the system for the next run")
    parser.add_argument("--programs", type=Path, required=True, help="where make has installed Kubernetes")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("stories", nargs="*", metavar="STORY", help=f"by default all: {', '.join(STORIES)}")
    options = parser.parse_args()
    if unknown := set(options.stories) - set(STORIES):
        parser.error(f"there is no story {min(unknown)}, only {', '.join(STORIES)}")
    if os.geteuid() or platform.machine() != "x86_64":
        parser.error("run this as root on x86-64, because it installs a system for that processor")
    if missing := [name for name in PROGRAMS if not shutil.which(name)]:
        parser.error(f"install these programs first: {', '.join(missing)}")
    os.umask(0o022)
    system, wheels = roots.system(disk.SYSTEM, options.cache), roots.wheels(options.cache)
    if not options.inside:  # from here on, there is no route out
        os.execvp(
            "unshare",
            [*UNSHARE, sys.executable, "-m", "tests.lab.campaigns.guest", "--inside", *sys.argv[1:]],
        )
    programs, directory = options.programs.absolute(), Path(tempfile.mkdtemp(prefix="assent-guest-"))
    os.chdir(directory)
    os.mkdir("logs")
    try:
        disk.make(system, wheels, programs / "kubelet")
        play_all(options.stories or STORIES, programs)
    except Exception:
        traceback.print_exc()
        print(f"\nThe logs and the guest's disks are in {directory}", flush=True)
        return 1
    shutil.rmtree(directory, ignore_errors=True)  # the control plane still writes there
    return 0


if __name__ == "__main__":
    os._exit(main())  # threads and programs are still running
