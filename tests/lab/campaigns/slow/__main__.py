"""Checks that a slow cluster is only slow. Each seed is one trial. The logs of a failure stay.

Programs write, watch, and hold leases, locks and jobs. Some clusters are encrypted, and in some trials more
programs and a proxy start during the slowness.

No seed draws a crowd, whose known fault would hide other failures. `--kind crowd` is the campaign `crowd`.
A crowd starts beside 20 holders of locks, and the nodes may stall for 2.5 s as it arrives.

Timeouts and TTLs are five times the delay, and at least 10 s. A slow sync counts twice, because a write also
waits for the sync that is under way. A program that connects during a delay gets three times as long, and
so does the example for plain ZeroMQ.

Each call must succeed, each event must come within the timeout, and no lease, lock or job may be lost. A
crowd may try again, but must join while the nodes are slow. The term may rise by three at most. From 10 s
after the slowness, no call or event may take over 2 s.

A failure names the program and the part of the promise. A busy machine can fail a trial, so each result has
the load average, and says if a program was held up. Options replace what a seed draws:

    python -m tests.lab.campaigns.slow --minutes 0 --seed 1 --kind delay --size 2.3 --tree ../old
"""

import argparse
import sys
from pathlib import Path

from tests.lab.campaigns.slow.draw import ARRIVALS, KINDS, PLACES, PROGRAMS, draw
from tests.lab.campaigns.slow.world import Product, play
from tests.lab.command import Command


def programs(text: str) -> tuple[str, ...]:
    if not set(names := text.split(",")) <= set(PROGRAMS):
        raise argparse.ArgumentTypeError(f"choose from {','.join(PROGRAMS)}")
    return tuple(names)


def make_parser() -> Command:
    parser = Command("tests.lab.campaigns.slow", __doc__, minutes=30)
    parser.add_argument("--tree", type=Path, default=Product().tree, help="another checkout of the product")
    parser.add_argument("--python", default=sys.executable, help="the interpreter that runs the product")
    force = parser.add_argument_group("in place of what a seed draws", argument_default=argparse.SUPPRESS)
    either = argparse.BooleanOptionalAction
    force.add_argument("--kind", choices=KINDS)
    force.add_argument(
        "--size", type=float, help=", ".join(f"{kind}: {unit}" for kind, unit in KINDS.items())
    )
    force.add_argument("--nodes", type=int, choices=(1, 3))
    force.add_argument("--place", choices=PLACES, help="which nodes are slow")
    force.add_argument("--programs", type=programs, help=f"some of {','.join(PROGRAMS)}")
    force.add_argument("--encrypted", dest="is_encrypted", action=either, help="not with --no-logins")
    force.add_argument("--logins", dest="has_logins", action=either, help="of etcd's clients")
    force.add_argument("--latecomers", dest="has_latecomers", action=either, help="start during the slowness")
    force.add_argument("--crowd", type=int, help="how many clients the kind `crowd` has")
    force.add_argument("--arrival", choices=ARRIVALS, help="what the crowd does")
    force.add_argument(
        "--stall", dest="has_stall", action=either, help="slow nodes first stand still for 2.5 s"
    )
    force.add_argument("--election-timeout-ms", type=int)
    force.add_argument("--patience-seconds", type=float, help="each timeout and each TTL")
    force.add_argument("--seconds", type=float, help="for which the slowness lasts")
    return parser


def main() -> int:
    parser = make_parser()
    forced = vars(parser.parse_args())
    product = Product(forced.pop("tree").resolve(), forced.pop("python"))
    first, minutes = forced.pop("seed"), forced.pop("minutes")
    if forced.keys() & {"size", "crowd", "arrival"} and "kind" not in forced:
        parser.error("--size, --crowd and --arrival need --kind")

    def play_seed(seed: int, directory: Path) -> list[str]:
        outcome = play(trial := draw(seed, **forced), product, directory)
        print(f"  {trial}: {outcome.summary}")
        return outcome.safety + outcome.promise

    return parser.play_seeds(play_seed, first, minutes)


if __name__ == "__main__":
    sys.exit(main())
