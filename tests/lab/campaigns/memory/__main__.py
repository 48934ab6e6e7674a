"""Three nodes under a hard limit of memory are restarted, paused, rebuilt, filled and emptied.

Each seed draws a workload, and `--minutes 0` plays one. No node may end, or need over a quarter more memory
to come back than its peers needed to serve. No acknowledged write may be lost.

What the peers needed counts as at least 128 MiB, and includes what they have kept from catching up earlier.

After a complaint, the campaign goes on with its other checks, and fails at the end.
"""

import sys
from pathlib import Path

from kvstore.client import Client
from tests.lab.campaigns.memory.story import Story
from tests.lab.campaigns.memory.world import LimitedWorld
from tests.lab.command import Command
from tests.lab.hosts import ROOT
from tests.lab.world import open_lab


def main():
    parser = Command("tests.lab.campaigns.memory", __doc__, minutes=15)
    parser.add_argument("--limit-mib", type=int, default=256)
    parser.add_argument("--rest", type=float, default=1, help="the pause after a write, relative to its time")
    parser.add_argument("--program", type=Path, default=ROOT, help="the source of another release")
    options = parser.parse_args()

    def play(seed, directory):
        with open_lab(directory, isolated=False) as lab:  # the disk of an isolated host lies in memory
            world = LimitedWorld(lab, directory, options.limit_mib, options.program.absolute())
            world.begin()
            world.settle()
            with Client(world.endpoints, timeout_seconds=60) as client:
                story = Story(world, client, seed, options.rest)
                print(f"  {story.load}", flush=True)
                return list(story.play())

    return parser.play_seeds(play, options.seed, options.minutes)


if __name__ == "__main__":
    sys.exit(main())
