"""A gevent worker keeps a replicated counter through a restart."""

from gevent import monkey

monkey.patch_all()

import os  # noqa: E402

from raft.replicated import Replicated, command, replicate  # noqa: E402


class Visits(Replicated):
    def __init__(self):
        self.count = 0

    @command
    def add(self) -> int:
        self.count += 1
        return self.count


members = {"one": f"tcp://127.0.0.1:{os.environ['UP_PORT']}"}
with replicate(Visits(), "one", members=members, storage="visits", timeout_seconds=60) as visits:
    assert visits.add() == int(os.environ["RUN"])
