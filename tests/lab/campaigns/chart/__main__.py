"""`python -m tests.lab.campaigns.chart --programs DIR [STORY …]`: the chart and the manifests at work.

Prints a line for each step that passed. If one fails, the exit code is 1 and the logs stay.

The campaign changes nothing outside its own Linux namespaces.
"""

import argparse
import os
import shutil
import sys
import tempfile
import traceback
from pathlib import Path

from tests.lab.campaigns.chart import (
    kubernetes_stories,
    placing_stories,
    platform_stories,
    restore_stories,
    upgrade_stories,
)
from tests.lab.campaigns.chart.control_plane import ZONES, ControlPlane
from tests.lab.campaigns.chart.engine import UNSHARE, Engine
from tests.lab.campaigns.chart.installation import Installation
from tests.lab.campaigns.chart.machines import Machines
from tests.lab.campaigns.chart.services import Services
from tests.system.etcd.steps import play

STORIES = {
    "values": kubernetes_stories.values,
    "platforms": platform_stories.platforms,
    "places": placing_stories.places,
    "first": kubernetes_stories.first,
    "life": kubernetes_stories.Life,
    "small": kubernetes_stories.small,
    "moment": kubernetes_stories.moment,
    "upgrade": upgrade_stories.FromTheLastRelease,
    "no-archive": upgrade_stories.without_an_archive,
    "growth": upgrade_stories.growth,
    "dependency": kubernetes_stories.dependency,
    "backups": restore_stories.Backups,
    "copy": restore_stories.copy,
    "plain": kubernetes_stories.plain,
}


def play_all(stories, programs, directory):
    engine = Engine(directory, programs)
    plane = ControlPlane(programs, directory / "plane", engine.logs)
    for machine, zone in ZONES.items():
        plane.add_machine(machine, zone)
    Services(plane).start()
    machines = Machines(engine, plane)
    for name in stories:
        print(name, flush=True)
        installation = Installation(engine, plane, machines, name)
        try:
            play(STORIES[name](installation))
        except Exception:
            print(plane.attempt("kubectl get pods,pvc,jobs --output wide").stdout, flush=True)
            raise
        installation.remove()


def main():
    parser = argparse.ArgumentParser(
        prog="python -m tests.lab.campaigns.chart", description=__doc__.partition("\n")[0]
    )
    parser.add_argument("--programs", type=Path, required=True, help="where make has installed them")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("stories", nargs="*", metavar="STORY", help=f"by default all: {', '.join(STORIES)}")
    options = parser.parse_args()
    if unknown := set(options.stories) - set(STORIES):
        parser.error(f"there is no story {min(unknown)}, only {', '.join(STORIES)}")
    if os.geteuid() or not (shutil.which("ip") and shutil.which("unshare")):
        parser.error(
            "this needs root on Linux, with iproute2 and unshare, because pods run as their own users"
        )
    if not options.inside:
        os.execvp(
            "unshare",
            [*UNSHARE, sys.executable, "-m", "tests.lab.campaigns.chart", "--inside", *sys.argv[1:]],
        )
    os.umask(0o022)
    directory = Path(tempfile.mkdtemp(prefix="assent-chart-"))
    try:
        play_all(options.stories or STORIES, options.programs.absolute(), directory)
    except Exception:
        traceback.print_exc()
        print(f"\nThe logs are in {directory / 'logs'}", flush=True)
        return 1
    shutil.rmtree(directory, ignore_errors=True)  # the control plane still writes there
    return 0


if __name__ == "__main__":
    os._exit(main())  # threads and programs are still running
