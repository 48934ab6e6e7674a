"""Django's command line, which gives the tests a cluster of their own."""

import os
import sys
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

from django.core.management import execute_from_command_line

from assentd import ClusterForTests


def main() -> None:
    with ExitStack() as stack:
        if sys.argv[1:2] == ["test"]:
            folder = stack.enter_context(TemporaryDirectory())
            cluster = stack.enter_context(ClusterForTests(Path(folder), size=1))
            os.environ.update(ASSENT_ENDPOINTS=",".join(cluster.endpoints), ASSENT_KEYS="")
        execute_from_command_line()


if __name__ == "__main__":
    main()
