"""The command line of a node that may have few files open, as its hard limit says.

    FEW_FILES=160 python -m tests.system.cluster.few_files_node node --name n1 --data-dir DIR …

Segments of its log are small, so that it often opens another one.
"""

import os
import resource

import raft.disk.data_directory
from kvstore.cli import main

FEW_FILES = "FEW_FILES"

if __name__ == "__main__":
    limit = int(os.environ[FEW_FILES])
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    opener = vars(raft.disk.data_directory.DataDirectory)["open_log"]
    opener.__kwdefaults__["segment_bytes"] = 256 << 10
    main()
