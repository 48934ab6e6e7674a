"""`python -m tests.lab.campaigns.engines --cache DIR [STORY …]`: the pages' own lines on real Docker and
systemd.

Prints a line for each step that passed. If one fails, it prints the ends of the logs, and the exit code is 1.

The campaign starts its own Docker engine without a route out, and leaves the machine's engine alone. Only the
first run downloads, into the cache. With cgroups of version 2, the story `memory` needs a cgroup that passes
the memory controller on to its children. The backup unit also runs with four other layouts of its key file,
and with three drop-ins.
"""

import argparse
import os
import shutil
import sys
import traceback
from functools import partial
from pathlib import Path

from tests.lab.campaigns.engines import docker_stories, memory_story, roots, systemd_stories
from tests.lab.campaigns.engines.lab import started
from tests.system.etcd.steps import play

# A story takes the lab, which has no containers then, and gives its steps.
STORIES = {
    "image": docker_stories.Image,
    "compose": docker_stories.Compose,
    "last-release": docker_stories.from_the_last_release,
    "memory": memory_story.Memory,
    **{
        f"{name}-{version}": partial(story, root)
        for version, root in (("247", roots.SYSTEMD_247), ("257", roots.SYSTEMD_257))
        for name, story in systemd_stories.STORIES.items()
    },
}
PROGRAMS = ("mmdebstrap", "micromamba", "unshare", "nsenter", "pivot_root", "ip", "git")


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.lab.campaigns.engines", description=__doc__.partition("\n")[0]
    )
    parser.add_argument("--cache", type=Path, required=True, help="keeps the systems for the next run")
    parser.add_argument("stories", nargs="*", metavar="STORY", help=f"by default all: {', '.join(STORIES)}")
    options = parser.parse_args()
    if unknown := set(options.stories) - set(STORIES):
        parser.error(f"there is no story {min(unknown)}, only {', '.join(STORIES)}")
    if os.geteuid():
        parser.error("run this as root, because it starts a Docker engine of its own")
    if missing := [name for name in PROGRAMS if not shutil.which(name)]:
        parser.error(f"install these programs first: {', '.join(missing)}")
    with started(options.cache) as lab:
        for name in options.stories or STORIES:
            print(name, flush=True)
            try:
                play(STORIES[name](lab))
            except Exception:
                print(lab.logs(), flush=True)
                traceback.print_exc()
                return 1
            lab.clear()
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
