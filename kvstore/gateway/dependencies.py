"""What the gateway calls directly, without a message: the rest of its node, as protocols.

The gateway may not import the store or the disk, so it states here what it needs of them (dependency
inversion). `kvstore/node/wiring.py` supplies the real objects. Direct calls are safe only because all actors
of a node share one thread. A call returns at once, and never proposes or applies a command.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, NamedTuple, Protocol

from actors.transport import ServerTransport
from kvstore.gateway.alarms.members_behind import ReplicationProgress
from kvstore.gateway.clients.watchers import Watchers
from kvstore.protocol.limits import Bound
from kvstore.protocol.remedies import AlarmCause
from kvstore.protocol.users import Right
from raft import Configuration

type AlarmSource = Callable[[Configuration], Iterable[AlarmCause]]
"""Given the members, yields the present faults of one component. They become alarms if they last."""


class WaitList(Protocol):
    """See `kvstore/watch/wait_list.py`."""

    revision: Callable[[], int]
    woken: list[Any]
    may_miss_changes: bool

    def add(self, waiter: Any) -> None: ...

    def remove(self, waiter: Any) -> bool: ...

    def wake_all(self, quiet_until: int) -> None: ...


class Lines(Protocol):
    """See `kvstore/watch/locks.py`."""

    woken: dict[Any, None]

    def add(self, waiter: Any) -> None: ...

    def remove(self, waiter: Any) -> None: ...

    def wake_all(self) -> None: ...

    def sweep(self) -> None: ...


class Applier(Protocol):
    """The store, as far as this node has applied the log. See `kvstore/node/store_applier.py`."""

    watchers: Watchers
    exhausted_limits: set[bytes]  # the keys of rate limits that have refused; the gateway empties it

    # The gateway adds waiters to these two. The applier sends WaitersWoken when some have woken.
    @property
    def wait_list(self) -> WaitList: ...
    @property
    def lines(self) -> Lines: ...

    def may(self, number: int, right: Right) -> bool: ...
    def watches_allowed(self, user: int) -> int: ...  # 0: no limit
    def port_watchers(self) -> int: ...  # the connections to the watch port
    def leases_by_user(self) -> Mapping[int, int]: ...
    def json_sessions_beyond(self, most: int) -> Iterable[int]: ...
    def origin(self) -> int: ...  # tells apart clusters with the same id; 0: not known yet
    def cluster_version(self) -> int: ...
    def nearly_full(self) -> list[Bound]: ...


class Replication(Protocol):
    """See `kvstore/node/store_replication.py`."""

    def stored(self) -> ReplicationProgress | None: ...  # None unless this node leads
    def let_fall_behind(self, may: bool) -> None: ...  # is told SpaceAlarm.may_fall_behind()


class MemoryUse(NamedTuple):
    """The arguments of MemoryWatermarks.evaluate()."""

    own_bytes: int
    free_bytes: int
    stored_bytes: int
    others_bytes: int


class Process(Protocol):
    """What the operating system says of this node. See `kvstore/node/vitals.py`."""

    def status(self) -> dict[str, object]: ...
    def metrics(self) -> dict[str, object]: ...
    def memory_use(self) -> MemoryUse | None: ...  # None: nothing measures it
    def has_memory_for(self, size_bytes: int, floor_bytes: int) -> bool: ...  # floor 0: the usual one
    def proxy_down_seconds(self) -> float: ...  # 0: the etcd proxy runs, or the node has none
    def random_bytes(self, count: int) -> bytes: ...


class Dependencies(NamedTuple):
    applier: Applier
    replication: Replication
    transport: ServerTransport
    process: Process
    alarm_sources: Sequence[AlarmSource]  # of the components outside the gateway
