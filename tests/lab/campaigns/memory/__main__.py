"""Three nodes under a hard limit of memory are restarted, paused, rebuilt, filled and emptied.

Each seed draws a workload. No node may end, or need over a quarter more memory to come back than its peers
needed to serve. No acknowledged write may be lost.

What the peers needed counts as at least 128 MiB, and includes what they have kept from catching up earlier.

After a node has needed too much, the campaign goes on with its other checks, and fails at the end.
"""

import argparse
import tempfile
import time
from itertools import count
from pathlib import Path

from kvstore.client import Client
from tests.harness.process_cluster import ROOT
from tests.lab.campaigns.memory.nodes import LimitedCluster
from tests.lab.campaigns.memory.story import Story


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=15, help="0 plays one seed")
    parser.add_argument("--seed", type=int, default=1, help="the first one")
    parser.add_argument("--limit-mib", type=int, default=256)
    parser.add_argument("--rest", type=float, default=1, help="the pause after a write, relative to its time")
    parser.add_argument("--program", type=Path, default=ROOT, help="the source of another release")
    options = parser.parse_args()
    began, excesses = time.monotonic(), []
    for seed in count(options.seed):
        with (
            tempfile.TemporaryDirectory(prefix="assent-memory-") as directory,
            LimitedCluster(Path(directory), options.limit_mib, program=options.program) as cluster,
            Client(cluster.endpoints, timeout_seconds=60) as client,
        ):
            story = Story(cluster, client, seed, options.rest)
            print(f"seed {seed}: {story.load}", flush=True)
            cluster.settle()
            story.play()
            excesses += [f"{step} of seed {seed}" for step in story.excesses]
        if (minutes := (time.monotonic() - began) / 60) >= options.minutes:
            assert not excesses, f"over a quarter more memory: {', '.join(excesses)}"
            print(f"passed: seeds {options.seed} to {seed} in {minutes:.1f} minutes")
            return


if __name__ == "__main__":
    main()
