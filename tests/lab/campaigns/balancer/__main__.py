"""Runs the three clients behind HAProxy, while one node at a time fails. Logs of a failure stay.

The clients reach only the balancer, which has the configuration of docs/deployment.md. Each fault is played
without keys and with them. In each, every client runs in each of the `SETUPS` of `haproxy.py`: it holds a
lock for which a rival waits, writes, and follows a key.

- No acknowledged write is lost, none is stored twice, and the follower sees each change once and in order.
- The holder and its rival never overlap.
- Behind round robin, the lock is kept, and no put or event is more than 5 s late; with Python, 7 s.
- Behind a balancer that chooses at random, a lock may be lost, and the limit is 30 s.

It judges durations, so run it on an idle machine.
"""

import shutil
import sys
from functools import partial
from random import Random

from tests.lab.campaigns.balancer.judge import CLIENTS
from tests.lab.campaigns.balancer.world import FAULTS, HOSTS, Scenario
from tests.lab.command import Command
from tests.lab.world import open_lab
from tests.system.node import package


def row(fault, results):
    """Returns for each client and each way to balance the longest delay, and whether a lock was lost."""
    cells = []
    for client in CLIENTS:
        for is_random in (False, True):
            own = [each for each in results if (each.client, each.is_random) == (client, is_random)]
            loss = "" if all(each.has_kept_lock for each in own) else " lost"
            cells.append(f"{max(each.delay_seconds for each in own):.1f}{loss}")
    return f"| {fault} | {' | '.join(cells)} |"


def play_faults(directory, installed, faults, rng, *, has_keys):
    """Prints a table, and returns the complaints."""
    title, complaints = "with keys" if has_keys else "without keys", []
    print(f"\n| seconds, {title} |", " | ".join(f"{each} | at random" for each in CLIENTS), "|", flush=True)
    with open_lab(directory, *HOSTS) as lab:
        world = Scenario(lab, directory, installed, rng, has_keys=has_keys)
        world.begin()
        for fault in faults:
            results = world.play(fault)
            print(row(fault, results), flush=True)
            complaints += [f"{fault}, {title}: {text}" for each in results for text in each.complaints]
        return complaints + world.nodes.complaints()


def play(seed, directory, faults):
    installed, rng = directory / "node", Random(seed)
    package.install(installed, package.pack(package.build(directory / "source"), directory))
    # A removed node does not return, so that fault comes last.
    faults = sorted(rng.sample(faults, len(faults)), key=lambda each: "removed" in each)
    complaints = play_faults(directory / "plain", installed, faults, rng, has_keys=False)
    return complaints + play_faults(directory / "keys", installed, faults, rng, has_keys=True)


def main() -> int:
    command = Command("tests.lab.campaigns.balancer", __doc__)
    command.add_argument("--faults", nargs="+", choices=FAULTS, default=FAULTS)
    options = command.parse_args()
    if missing := [each for each in ("haproxy", "npm") if shutil.which(each) is None]:
        command.error(f"install {' and '.join(missing)}, and put it on the PATH")
    return command.play(partial(play, faults=options.faults), options.seed)


if __name__ == "__main__":
    sys.exit(main())
