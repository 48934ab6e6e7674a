"""A replica behind a link that takes seconds for what it has missed."""

import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from actors import Codec
from raft.core.messages import AppendEntries, Heartbeat, InstallSnapshot, TimeoutNow
from raft.core.raft_config import RaftConfig
from raft.message_tags import register_messages
from raft.replica import Replica, ReplicaSettings
from raft.storage import MemoryStorage
from tests.unit.actors.proxy import Proxy
from tests.unit.raft.replicas import Adder

PATIENCE_SECONDS = 20.0
COMMAND = b"%01048576d" % 1
MISSED = 5  # of these
BYTES_PER_SECOND = 2 << 20  # so one of them takes longer than two election timeouts


class Counter(Adder):
    """Counts commands, of any size."""

    def _add(self, body: bytes) -> bytes:
        return super()._add(b"1")


@pytest.mark.nightly
def test_a_leader_whose_majority_hangs_on_a_slow_link_leads_on_and_serves_reads(tmp_path: Path) -> None:
    """Heartbeats waited behind the log that the other one had missed: the leader took it for dead."""
    homes = {name: f"ipc://{tmp_path}/{name}" for name in ("n1", "n2", "n3")}
    follows = ReplicaSettings(raft=RaftConfig(priority=0))
    with ExitStack() as stack:
        link = stack.enter_context(Proxy(homes["n3"], BYTES_PER_SECOND))
        members = homes | {"n3": link.endpoint}
        leader = stack.enter_context(Replica("n1", Counter(), members=members, storage=MemoryStorage()))
        other = Replica("n2", Counter(), members=members, storage=MemoryStorage(), settings=follows).start()
        stack.callback(other.stop)
        for _ in range(MISSED):
            leader.wait_for_leader(PATIENCE_SECONDS)
            leader.apply(COMMAND, timeout_seconds=PATIENCE_SECONDS)
        late = Counter()
        replica = Replica("n3", late, members=homes, storage=MemoryStorage(), settings=follows)
        assert stack.enter_context(replica).wait_for_leader(PATIENCE_SECONDS) == "n1"
        other.stop()
        term, reads = leader.term, 0
        ends_at = time.monotonic() + PATIENCE_SECONDS
        while late.total < MISSED and time.monotonic() < ends_at:
            assert leader.read(b"", timeout_seconds=PATIENCE_SECONDS) == b"%d" % MISSED
            reads += 1
        assert late.total == MISSED and leader.term == term
        assert reads > 10


def test_a_request_to_campaign_stays_behind_the_entries_that_it_takes_to_win() -> None:
    """A leader that was removed names its successor while entries are on their way to it."""
    codec = Codec()
    register_messages(codec)
    assert Heartbeat in codec.express
    assert not codec.express & {AppendEntries, InstallSnapshot, TimeoutNow}
