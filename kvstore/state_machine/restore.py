"""Restores a snapshot: builds a new store, users, sessions and leases beside the current ones.

May know: the parts of the state and the format of a snapshot; nothing of Raft. Each slice is added as it
arrives, so its work is in proportion to its size. The last step takes on the order of 10 ms for a million
revisions.
"""

from collections.abc import Callable, Sequence
from typing import Any

from kvstore.protocol import KeyValue
from kvstore.protocol.fields import KEY
from kvstore.state_machine.history.history import History
from kvstore.state_machine.history.snapshot_items import HistoryLoader
from kvstore.state_machine.leases import ImpossibleLease, Leases
from kvstore.state_machine.numbering import Numbering
from kvstore.state_machine.sessions import Sessions
from kvstore.state_machine.snapshot_format import CorruptState, StateHeader, StateReader
from kvstore.state_machine.state import State
from kvstore.state_machine.users import Users
from kvstore.store.build_from_snapshot import ImpossibleStore, StoreBuilder
from kvstore.store.store import Store


def _sharing(old: Store, growing: _GrowingStore) -> Callable[[Sequence[KeyValue]], None]:
    """Records never change, so a node that lags needs memory only for those that it has missed."""

    def take_versions(versions: Sequence[KeyValue]) -> None:
        known = old._records.get
        growing.take_versions([same if (same := known(each[KEY])) == each else each for each in versions])

    return take_versions


class StoreRestorer:
    """Implements raft's Restorer. Owned by the applier, until the snapshot is complete or given up."""

    def __init__(
        self, sessions: Sessions, take_over: Callable[[State], None], old: Store | None = None
    ) -> None:
        """`sessions` are empty. `take_over` gets the new state, which shares equal records with `old`."""
        self._sessions = sessions
        self._leases = Leases()
        self._users = Users()
        self._take_over = take_over
        self._history = History(self._users, sessions)
        self._growing = _GrowingStore(self._users, self._leases, self._history)
        self._reader = StateReader(
            self._growing.begin,
            self._users.load,
            self._leases.load,
            self._growing.take_versions if old is None or not len(old) else _sharing(old, self._growing),
            sessions.load,
            self._growing.take_history,
        )

    def feed(self, data: bytes) -> None:
        """Raises CorruptState."""
        try:
            self._reader.feed(data)
        except (ImpossibleStore, ImpossibleLease) as error:
            raise CorruptState(str(error)) from error

    def finish(self) -> None:
        """Replaces the current state. Raises CorruptState if the snapshot is incomplete or was changed."""
        header = self._reader.finish()
        loader = self._growing.loader
        assert self._growing.builder is not None and loader is not None, "a header has come"
        version = loader.cluster_version or self._reader.rules.version
        if not min(header.rules, 4) <= version <= 4:
            raise CorruptState(f"a snapshot of cluster version {header.rules} ends with version {version}")
        try:
            self._users.check()
            store = self._growing.builder.finish()
            if header.rules:
                self._users.limits, store.quotas = self._reader.rules.loaded()
        except (ImpossibleStore, ValueError, TypeError) as error:
            raise CorruptState(str(error)) from error
        numbering = Numbering(bool(header.awaits_bump), header.id_offset)
        parts = store, self._users, self._sessions, self._leases, self._history
        state = State(*parts, header.applied_index, numbering, max(version, header.rules))
        checks = [(state.common_fingerprint(), header.fingerprint)]
        if version >= 4:
            checks.append((state.fingerprint(), loader.fingerprint))
        for found, expected in checks:
            if found != expected:
                raise CorruptState(f"the state has fingerprint {found:016x}, not {expected:016x}")
        self._take_over(state)


class _GrowingStore:
    """Takes the versions that the reader finds in a snapshot.

    This is an object of its own, so that restorer and reader do not refer to each other. A node rarely
    collects such cycles, and the state of an abandoned snapshot would stay in memory.
    """

    def __init__(self, users: Users, leases: Leases, history: History) -> None:
        self._history = history
        self.loader: HistoryLoader | None = None
        self._users = users
        self._leases = leases
        self.builder: StoreBuilder | None = None  # set once the header has been read

    def begin(self, header: StateHeader) -> None:
        self._users.revision, self._users.must_log_in = header.users_revision, bool(header.must_log_in)
        self._leases.time_ms = header.time_ms
        self._leases.follow(header.revision)
        self.builder = StoreBuilder(header.revision, header.compact_revision, self._leases.__contains__)
        self.loader = HistoryLoader(self._history, header.began_revision, header.revision)

    def take_versions(self, versions: Sequence[KeyValue]) -> None:
        assert self.builder is not None, "versions before a header"
        self.builder.add(versions)

    def take_history(self, item: Any) -> bool:
        assert self.loader is not None, "a history before a header"
        return self.loader.take(item)
