"""Runs the clients that speak JSON in the lab, while nodes and clients fail. Logs of a failure stay.

`--minutes 0` plays each fault once, in about six minutes.

Puts are delayed until their writers repeat them elsewhere. Holders are paused or cut off until their leases
end. What the programs saw is compared with the store's history:

- No write is stored twice.
- No older write replaces an acknowledged value, unless its program was told that the outcome is unknown.
- A counter has all acknowledged increments, and at most the unknown ones besides.
- Holders that are not paused never overlap, and no fenced write lands late.
- A follower sees each change once and in order, or lists anew.

A run also fails if it had no writer that changed nodes, no refused fenced write, or no follower that had to
list anew.
"""

import argparse
import shutil
import sys
import tempfile
import time
from pathlib import Path
from random import Random, SystemRandom

from tests.lab.campaigns.zeromq.judge import counts
from tests.lab.campaigns.zeromq.world import CLIENTS, HOSTS, World
from tests.lab.hosts import Lab


def play(world, seconds):
    began, faults, is_first_round = time.monotonic(), world.draw_round(), True
    while is_first_round or time.monotonic() < began + seconds:
        world.wait_for_service()
        fault = faults.pop()
        print(f"{time.monotonic() - began:4.0f} s:", fault.func.__name__, *fault.args, flush=True)
        fault()
        world.heal()
        if not faults:
            faults, is_first_round = world.draw_round(), False


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.lab.campaigns.zeromq", description=__doc__)
    parser.add_argument("--minutes", type=float, default=15.0, help="0 plays each fault once")
    parser.add_argument("--seed", type=int, default=SystemRandom().randrange(1_000_000))
    options = parser.parse_args()
    directory = Path(tempfile.mkdtemp(prefix="assent-zeromq-"))
    print(f"seed {options.seed}, logs in {directory}", flush=True)
    with Lab(directory / "hosts", HOSTS, isolated=True, disk_bytes=1 << 30) as lab:
        world = World(lab, directory, Random(options.seed))
        world.begin()
        play(world, options.minutes * 60)
        world.end()
        complaints = world.complaints()
    for host in CLIENTS:
        print(f"{host}:", ", ".join(f"{n} {what}" for what, n in sorted(counts(world.notes(host)).items())))
    for check, found in complaints.items():
        print(f"{check}: {len(found)} complaints", *found[:10], sep="\n  ")
    if any(complaints.values()):
        return 1
    shutil.rmtree(directory)
    return 0


if __name__ == "__main__":
    sys.exit(main())
