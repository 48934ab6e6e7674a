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

import sys
import time
from functools import partial
from random import Random

from tests.lab.campaigns.zeromq.judge import counts
from tests.lab.campaigns.zeromq.world import CLIENTS, Scenario
from tests.lab.command import Command
from tests.lab.world import open_lab


def strike(world, seconds):
    began, faults, is_first_round = time.monotonic(), world.draw_round(), True
    while is_first_round or time.monotonic() < began + seconds:
        world.wait_for_service()
        fault = faults.pop()
        print(f"{time.monotonic() - began:4.0f} s:", fault.func.__name__, *fault.args, flush=True)
        fault()
        world.heal()
        if not faults:
            faults, is_first_round = world.draw_round(), False


def play(seed, directory, seconds):
    with open_lab(directory, *CLIENTS) as lab:
        world = Scenario(lab, directory, Random(seed))
        world.begin()
        strike(world, seconds)
        world.end()
        complaints = world.complaints()
    for host in CLIENTS:
        print(f"{host}:", ", ".join(f"{n} {what}" for what, n in sorted(counts(world.notes(host)).items())))
    return [f"{check}: {each}" for check, found in complaints.items() for each in found[:10]]


def main() -> int:
    command = Command("tests.lab.campaigns.zeromq", __doc__, minutes=15)
    options = command.parse_args()
    return command.play(partial(play, seconds=60 * options.minutes), options.seed)


if __name__ == "__main__":
    sys.exit(main())
