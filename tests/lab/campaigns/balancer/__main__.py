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

import argparse
import shutil
import sys
import tempfile
from pathlib import Path
from random import Random, SystemRandom

from tests.lab.campaigns.balancer.judge import CLIENTS
from tests.lab.campaigns.balancer.world import FAULTS, HOSTS, World
from tests.lab.hosts import Lab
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


def play(directory, installed, faults, rng, *, has_keys):
    """Prints a table, and returns the complaints."""
    title, complaints = "with keys" if has_keys else "without keys", []
    print(f"\n| seconds, {title} |", " | ".join(f"{each} | at random" for each in CLIENTS), "|", flush=True)
    with Lab(directory / "hosts", HOSTS, isolated=True, disk_bytes=1 << 30) as lab:
        world = World(lab, directory, installed, rng, has_keys=has_keys)
        for fault in faults:
            results = world.play(fault)
            print(row(fault, results), flush=True)
            complaints += [f"{fault}, {title}: {text}" for each in results for text in each.complaints]
        return complaints + world.nodes.complaints()


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.lab.campaigns.balancer", description=__doc__)
    parser.add_argument("--seed", type=int, default=SystemRandom().randrange(1_000_000))
    parser.add_argument("--faults", nargs="+", choices=FAULTS, default=FAULTS)
    options = parser.parse_args()
    if missing := [each for each in ("haproxy", "npm") if shutil.which(each) is None]:
        parser.error(f"install {' and '.join(missing)}, and put it on the PATH")
    directory, rng = Path(tempfile.mkdtemp(prefix="assent-balancer-")), Random(options.seed)
    print(f"seed {options.seed}, logs in {directory}", flush=True)
    installed = directory / "node"
    package.install(installed, package.pack(package.build(directory / "source"), directory))
    # A removed node does not return, so that fault comes last.
    faults = sorted(rng.sample(options.faults, len(options.faults)), key=lambda each: "removed" in each)
    complaints = play(directory / "plain", installed, faults, rng, has_keys=False)
    complaints += play(directory / "keys", installed, faults, rng, has_keys=True)
    print(f"\n{len(complaints)} complaints", *complaints, sep="\n  ")
    if complaints:
        return 1
    shutil.rmtree(directory)
    return 0


if __name__ == "__main__":
    sys.exit(main())
