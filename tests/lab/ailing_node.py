"""`python -m tests.lab.ailing_node node …`: a node with hasty alarms, whose disk can be made slow.

The file `slow` beside the data directory says how many `seconds` more each sync takes, and how many
`read_bytes_per_second` the disk gives.
"""

import os
import sys
import time
from pathlib import Path

from tests.lab.files import read_whole
from tests.lab.hasty_node import main

PAGE_BYTES = 4096  # a node also reads a few bytes of /proc in each turn, which no disk slows down

if __name__ == "__main__":
    slow = Path(sys.argv[sys.argv.index("--data-dir") + 1]).with_name("slow")
    sync, read = os.fdatasync, os.pread

    def fdatasync(descriptor: int) -> None:
        time.sleep(read_whole(slow).get("seconds", 0))
        sync(descriptor)

    def pread(descriptor: int, length_bytes: int, offset: int) -> bytes:
        data = read(descriptor, length_bytes, offset)
        if len(data) >= PAGE_BYTES and (rate := read_whole(slow).get("read_bytes_per_second")):
            time.sleep(len(data) / rate)
        return data

    os.fdatasync, os.pread = fdatasync, pread
    main()
