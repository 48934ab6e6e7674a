"""Three nodes under a hard limit of memory are restarted, paused, rebuilt, filled and emptied.

Each seed draws a workload, and `--minutes 0` plays one. No node may end, or need over a quarter more memory
to come back than its peers needed to serve. No acknowledged write may be lost.

What the peers needed counts as at least 128 MiB, and includes what they have kept from catching up earlier.

After a node has needed too much, the campaign goes on with its other checks, and fails at the end.
"""

import sys
from pathlib import Path

from kvstore.client import Client
from tests.harness.process_cluster import ROOT
from tests.lab.campaigns.memory.nodes import LimitedCluster
from tests.lab.campaigns.memory.story import Story
from tests.lab.command import Command


def main():
    parser = Command("tests.lab.campaigns.memory", __doc__, minutes=15)
    parser.add_argument("--limit-mib", type=int, default=256)
    parser.add_argument("--rest", type=float, default=1, help="the pause after a write, relative to its time")
    parser.add_argument("--program", type=Path, default=ROOT, help="the source of another release")
    options = parser.parse_args()

    def play(seed, directory):
        with (
            LimitedCluster(directory, options.limit_mib, program=options.program) as cluster,
            Client(cluster.endpoints, timeout_seconds=60) as client,
        ):
            story = Story(cluster, client, seed, options.rest)
            print(f"  {story.load}", flush=True)
            cluster.settle()
            story.play()
        return [f"over a quarter more memory: {step}" for step in story.excesses]

    return parser.play_seeds(play, options.seed, options.minutes)


if __name__ == "__main__":
    sys.exit(main())
