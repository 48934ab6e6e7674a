"""`python -m tests.lab.ailing_node node …`: a node with hasty alarms, whose disk can be made slow.

Each sync takes as many seconds more as the file `slow` beside the data directory says.
"""

from __future__ import annotations

import os
import sys
import time
from pathlib import Path

from tests.lab.files import read_whole
from tests.lab.hasty_node import main

if __name__ == "__main__":
    slow, sync = Path(sys.argv[sys.argv.index("--data-dir") + 1]).with_name("slow"), os.fdatasync

    def fdatasync(descriptor: int) -> None:
        time.sleep(read_whole(slow).get("seconds", 0))
        sync(descriptor)

    os.fdatasync = fdatasync
    main()
