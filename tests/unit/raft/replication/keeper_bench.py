"""A follower with its snapshot keeper, for tests that take and install snapshots."""

from raft.core import Core
from raft.core.entries import HardState, Recovered
from raft.core.membership import Configuration
from raft.core.raft_config import RaftConfig
from raft.replication.snapshot_manager import PAUSE_SECONDS, SnapshotManager
from raft.storage import MemoryStorage
from tests.unit.raft.core.network import drain, entries_of
from tests.unit.raft.core.snapshot_network import chunks_of


class Bench:
    """A follower of b with entries up to `count`, all committed and handed out, and its keeper."""

    def __init__(self, count: int = 10, interval: int = 10, trailing_entries: int = 0) -> None:
        self.storage = MemoryStorage(Recovered(HardState(1, None, count), 1, entries_of([1] * count)))
        config = RaftConfig(snapshot_interval_entries=interval, trailing_entries=trailing_entries)
        self.core = Core("a", Configuration("abc"), self.storage.load(), config)
        while self.core.has_ready():
            drain(self.core)
        self.sent: list[tuple[str, object]] = []
        self.keeper = SnapshotManager(self.core, self.storage, self.send, self.send)
        self.now = 0.0

    def send(self, actor: str, message: object) -> None:
        self.sent.append((actor, message))

    def take(self) -> list[object]:
        sent, self.sent = self.sent, []
        assert all(to == "applier" for to, _ in sent)
        return [what for _, what in sent]

    def wait(self) -> None:
        self.now += PAUSE_SECONDS
        self.keeper.on_time(self.now)


def install(bench: Bench, terms: list[int], term: int) -> None:
    for chunk in chunks_of(terms, term):
        bench.core.step("b", chunk)
    ready = bench.core.ready()
    bench.keeper.write(ready)
    bench.storage.append(ready.hard_state, ready.batch)
    bench.storage.sync()
    bench.core.advance()
