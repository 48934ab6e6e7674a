"""`python -m tests.simulator.forming`: the stories of clusters with seeds, in the simulator or with real
nodes in the lab."""

import argparse
import logging
import shutil
import sys
import tempfile
import time
import traceback
from pathlib import Path

from tests.simulator.forming.simulated import SimulatedWorld
from tests.simulator.forming.stories import STORIES
lazy from tests.lab.seeded_world import SeededWorld


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.simulator.forming", description=__doc__)
    parser.add_argument("stories", nargs="*", metavar="STORY", help=f"default: all of {', '.join(STORIES)}")
    parser.add_argument("--lab", action="store_true", help="real nodes with real names; needs namespaces")
    parser.add_argument("--seeds", type=int, default=1, help="how often each story is played (default 1)")
    parser.add_argument("--first", type=int, default=1, help="the first seed (default 1)")
    parser.add_argument("--log", action="store_true", help="print the logs of simulated nodes")
    arguments = parser.parse_args()
    logging.basicConfig(level=logging.INFO if arguments.log else logging.CRITICAL, format="%(message)s")
    failures = 0
    for name in arguments.stories or STORIES:
        began, seeds = time.monotonic(), range(arguments.first, arguments.first + arguments.seeds)
        failed = [seed for seed in seeds if not _passes(name, seed, is_real=arguments.lab)]
        print(
            f"{name}: {len(seeds) - len(failed)} of {len(seeds)} passed, {time.monotonic() - began:.0f} s",
            flush=True,
        )
        failures += len(failed)
    return int(failures > 0)


def _passes(name: str, seed: int, *, is_real: bool) -> bool:
    directory = Path(tempfile.mkdtemp(prefix="assent-forming-")) if is_real else None
    try:
        if directory is None:
            STORIES[name](SimulatedWorld(seed))
            return True
        with SeededWorld(seed, directory) as world:
            STORIES[name](world)
    except Exception:
        print(f"{name} --first {seed}: {traceback.format_exc(-4)}{directory or ''}", flush=True)
        return False
    shutil.rmtree(directory)
    return True


if __name__ == "__main__":
    sys.exit(main())
