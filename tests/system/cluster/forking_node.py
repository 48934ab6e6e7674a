"""The command line of a node that says how many threads it has whenever it forks.

python -m tests.system.cluster.forking_node node --name n1 --data-dir DIR …
"""

import os
import sys

from kvstore.cli import main


def tell() -> None:
    print(f"threads at the fork: {len(os.listdir('/proc/self/task'))}", file=sys.stderr, flush=True)


if __name__ == "__main__":
    os.register_at_fork(before=tell)
    main()
