"""What `Client` and `AsyncClient` have in common: their settings, and the objects that they hand out.

May know: the engine, operations, and the classes of both clients by name; no thread, clock or event loop.
The requests, such as put() and get(), are in `ops/methods.py`. What is abstract here and there is written
twice, in `blocking/` and `aio/`.
"""

from abc import abstractmethod
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from typing import Any, ClassVar, Final, Self

from kvstore import client as on_demand  # it imports a class when that is first used
from kvstore.base.default_endpoints import endpoints_of_test
from kvstore.client import both
from kvstore.client.arguments import Seconds, check_function, to_seconds
from kvstore.client.both import AnyClient
from kvstore.client.engine.core import DEFAULT_MAX_OUTSTANDING
from kvstore.client.engine.engine import Engine
from kvstore.client.engine.watching.watch import TreeWatch, Watch
from kvstore.client.engine.wire.credentials import Keys, keys_of_copy, read_keys
from kvstore.client.engine.write_guard import WriteGuard, guard_of_default
from kvstore.client.fork import Resumers, register
from kvstore.client.ops import kv
from kvstore.client.ops.methods import Methods
from kvstore.client.ops.tree import named_path
from kvstore.client.results import State, WatchBatch
from kvstore.errors import AssentError
from kvstore.protocol.watch import ClusterEvent
lazy from kvstore.client.ops.cluster import AsyncCluster, Cluster

CLOSE_SECONDS: Final = 0.25
STATUS_ALL_SECONDS: Final = 1.0

type StateListener = Callable[[State], object]
type OnBatch = Callable[[WatchBatch], object] | None
type OnEnd = Callable[[AssentError], object] | None


class BaseClient(Methods[AnyClient]):
    """The base of both clients, whose docstrings explain the arguments."""

    _is_awaited: ClassVar[bool]
    _engine: Engine

    def __init__(
        self,
        endpoints: str | Sequence[str] | None = None,
        *,
        timeout_seconds: Seconds = 5.0,
        max_outstanding: int = DEFAULT_MAX_OUTSTANDING,
        keys: Keys | None = None,
        reads: kv.Reads = "leader",
        name: str | None = None,
    ) -> None:
        self._name = name
        self._timeout_seconds = to_seconds("timeout_seconds", timeout_seconds)
        self._max_outstanding = max_outstanding
        self._reads = kv.checked_reads(reads)
        self._listeners: list[StateListener] = []
        self._is_closed = False
        self._is_inherited = False  # by a forked child, which has not used it yet
        self._set_up()
        if endpoints is None and keys is None and (of_test := endpoints_of_test()):
            endpoints, keys = of_test, ""
        self._keys = read_keys(keys)
        found = kv.endpoint_list(endpoints, self._keys)
        self._guard = guard_of_default(found) if endpoints is None else None
        self._begin_anew(found)
        self._resumers = Resumers()
        register(self)

    @abstractmethod
    def _set_up(self) -> None:
        """Creates the state that only one of the two clients has, and that outlasts a fork."""

    @abstractmethod
    def _begin_anew(self, endpoints: Sequence[str]) -> None:
        """Creates all per-process state."""

    @abstractmethod
    def _on_fork(self) -> None: ...

    @abstractmethod
    def _on_exit(self) -> None: ...

    @abstractmethod
    def _follow(
        self, watch: Watch, timeout_seconds: Seconds | None, on_batch: OnBatch, on_end: OnEnd, bare: bytes
    ) -> Any:
        """Begins a watch. `bare` is what _bare() says of its path, which is checked before any delivery."""

    @abstractmethod
    def _follow_cluster(
        self, timeout_seconds: Seconds, on_event: Callable[[ClusterEvent], object] | None
    ) -> Any: ...

    @abstractmethod
    def _keep_lease(
        self,
        ttl_seconds: Seconds,
        id: int,
        on_lost: Callable[[], object] | None,
        timeout_seconds: Seconds | None,
    ) -> Any: ...

    @abstractmethod
    def _under(self, path: str | bytes) -> AnyClient: ...

    def _alone(self) -> AbstractContextManager[object]:
        """Returns a block in which no other thread is in the engine. An event loop has no other thread."""
        return nullcontext()

    def _prepare_for_listener(self) -> None:
        """Sees to it that somebody notices a new state while no call is running. An event loop does."""

    def _timeout_or_default(self, timeout_seconds: Seconds | None) -> Seconds:
        return self._timeout_seconds if timeout_seconds is None else timeout_seconds

    def __repr__(self) -> str:
        core = self._engine.core
        state = "closed" if self._is_closed else core.state.value
        return f"<{type(self).__name__} {','.join(core.links.configured)} {state}>"

    def __reduce__(self) -> tuple[Callable[..., Self], tuple[Any, ...]]:
        """A copy, in this process or another, has its own connection and session."""
        make = partial(
            _make_copy,
            type(self),
            self._guard,
            timeout_seconds=self._timeout_seconds,
            max_outstanding=self._max_outstanding,
            reads=self._reads,
            name=self._name,
            **keys_of_copy(self._keys),
        )
        return make, (self._engine.core.links.configured,)

    # -- watches ---------------------------------------------------------------------------------------

    @both.twin
    def watch(
        self,
        key: str | bytes,
        *,
        prefix: bool = False,
        end: str | bytes = b"",
        start_revision: int = 0,
        progress: bool = False,
        previous: bool = False,
        puts: bool = True,
        deletes: bool = True,
        stamps: bool = False,
        on_batch: Callable[[WatchBatch], object] | None = None,
        on_end: Callable[[AssentError], object] | None = None,
        timeout_seconds: Seconds | None = None,
    ) -> on_demand.BlockingWatch:
        """Follows the changes of a key, of a prefix, or of the range from `key` up to but excluding `end`.

        Nothing that changes after this method returns is missed. The watch begins with `start_revision`
        itself, or with the next change. With `previous`, an event includes the previous KeyValue. Without
        `puts` or `deletes`, these events are omitted. With `progress`, a batch without events comes now and
        then: all changes up to its revision have been seen. Up to 16 MiB of changes wait until somebody takes
        them; the rest is fetched then. With `stamps`, the `stamp` of an event tells its time and author.

        With `on_batch`, nobody iterates: a thread of the client calls this function with each batch, one
        after the other. Its exceptions are logged, and the watch goes on. If the watch ends by itself, the
        reason is logged, and `on_end` is called with it.

        If the cluster has no leader for 2 s, a watch without `start_revision` begins at the revision of one
        node, which may lag. After a pause, one watch of a common prefix catches up sooner than thousands of
        small ones. It raises PermissionDenied if the user lacks or loses the right to read all watched keys.

        AsyncClient returns an AsyncWatch, which can be awaited, entered or iterated. It misses nothing
        either, because the client's next requests wait until the watch is established. Its `on_batch` and
        `on_end` are called in the event loop, and may be coroutine functions.
        """
        span = kv.watch_span(key, end, is_prefix=prefix, start_revision=start_revision)
        watch = Watch(
            *span,
            start_revision,
            progress=progress,
            previous=previous,
            puts=puts,
            deletes=deletes,
            stamps=stamps,
        )
        following: on_demand.BlockingWatch = self._follow(watch, timeout_seconds, on_batch, on_end, b"")
        return following

    @both.twin
    def watch_tree(
        self,
        path: str | bytes,
        *,
        start_revision: int = 0,
        progress: bool = False,
        previous: bool = False,
        puts: bool = True,
        deletes: bool = True,
        stamps: bool = False,
        on_batch: Callable[[WatchBatch], object] | None = None,
        on_end: Callable[[AssentError], object] | None = None,
        timeout_seconds: Seconds | None = None,
    ) -> on_demand.BlockingWatch:
        """Follows the key of the path and all keys below it. The options are those of watch()."""
        watch = TreeWatch(
            path,
            start_revision,
            progress=progress,
            previous=previous,
            puts=puts,
            deletes=deletes,
            stamps=stamps,
        )
        following: on_demand.BlockingWatch = self._follow(
            watch, timeout_seconds, on_batch, on_end, self._bare(path)
        )
        return following

    @both.twin
    def watch_cluster(
        self,
        *,
        on_event: Callable[[ClusterEvent], object] | None = None,
        timeout_seconds: Seconds | None = None,
    ) -> on_demand.BlockingClusterWatch:
        """Follows changes of the leader, the members and their health.

        The events are leader_elected, leader_lost, member_added, member_promoted, member_demoted,
        member_removed, member_unhealthy and member_healthy. After a move to another node, the watch reports
        what has changed since its last event. `on_event` is called with each event, as `on_batch` of watch().
        """
        check_function("on_event", on_event, may_be_awaited=self._is_awaited)
        watch: on_demand.BlockingClusterWatch = self._follow_cluster(
            self._timeout_or_default(timeout_seconds), on_event
        )
        return watch

    # -- leases, locks and elections -------------------------------------------------------------------

    @both.twin
    def lease(
        self,
        ttl_seconds: Seconds,
        *,
        id: int = 0,
        on_lost: Callable[[], object] | None = None,
        timeout_seconds: Seconds | None = None,
    ) -> on_demand.Lease:
        """Grants a lease, and renews it in the background until it is revoked, released or lost.

        Keys that are put with it are deleted when it ends. `on_lost` is called when it is lost, by a thread
        of the client, and must not block. Without an `id`, the cluster chooses a free one.

        AsyncClient returns an AsyncLease, which is granted once it is awaited or entered. Its `on_lost` is
        called in the event loop, and may be a coroutine function.
        """
        lease: on_demand.Lease = self._keep_lease(ttl_seconds, id, on_lost, timeout_seconds)
        lease._is_named = bool(id)
        return lease

    @both.twin
    def lock(
        self,
        name: str | bytes,
        *,
        ttl_seconds: Seconds = 10.0,
        wait_seconds: Seconds = float("inf"),
        on_lost: Callable[[], object] | None = None,
        reentrant: bool | None = None,
    ) -> on_demand.Lock:
        """Returns a lock, to be acquired by `with` or by acquire(). Clients get it in the order of asking.

        If its holder goes silent, the lock is free after `ttl_seconds`. The holder learns of the
        loss before that: `on_lost` is called by a thread of the client, and must not block. Outside
        the store, only the lock's token protects anything.

        Threads that share the object exclude each other. The holder's own thread or task gets RuntimeError
        if it enters again. With `reentrant=True` it nests, and with False it waits, as with threading.Lock.

        AsyncClient returns an AsyncLock, for `async with`. If that lock is lost, the body is cancelled, and
        `on_lost` is called in the event loop.
        """
        make: Any = on_demand.AsyncLock if self._is_awaited else on_demand.Lock
        lock: on_demand.Lock = make(
            self,
            name,
            ttl_seconds=ttl_seconds,
            wait_seconds=wait_seconds,
            on_lost=on_lost,
            reentrant=reentrant,
        )
        return lock

    @both.twin
    def election(self, name: str | bytes, *, ttl_seconds: Seconds = 10.0) -> on_demand.Election:
        """Returns an election: a lock whose holder, the leader, has a value that everybody can read."""
        make: Any = on_demand.AsyncElection if self._is_awaited else on_demand.Election
        election: on_demand.Election = make(self, name, ttl_seconds)
        return election

    # -- a part of the store ---------------------------------------------------------------------------

    def under(self, path: str | bytes) -> AnyClient:
        """Returns a client for the keys below a path, which takes and returns them without that path.

        Under "/app", the key "/app/config" is "/config". This holds for all methods, and for what they
        return. Only PermissionDenied names whole keys, as the rights do. Both clients have one connection, so
        closing one closes both.

        Keys must begin with a slash. Calls that affect the whole store, such as compact() or undo(), raise
        BadRequest. Leases are global: revoking one also deletes its keys outside the path.

        Raises EmptyKey if the path is empty or ends with a slash.
        """
        named_path(path)
        return self._under(path)

    # -- groups of commands ----------------------------------------------------------------------------

    @property
    def users(self) -> on_demand.Users[AnyClient]:
        """The commands for users, their rights and their keys."""
        return on_demand.Users(self._lowlevel_run)

    @property
    def history(self) -> on_demand.History[AnyClient]:
        """Who changed what and when, the keys as they were, and undo."""
        return on_demand.History(self._lowlevel_run, self._bare)

    @property
    def quotas(self) -> on_demand.Quotas[AnyClient]:
        """The commands that limit how much a path may hold."""
        return on_demand.Quotas(self._lowlevel_run)

    @property
    def cluster(self) -> on_demand.Cluster[AnyClient]:
        """The commands for operators: members, the leader and snapshots."""
        make: Any = AsyncCluster if self._is_awaited else Cluster
        cluster: Cluster[AnyClient] = make(self._ask, self._lowlevel_run, self._engine.core.links.configured)
        return cluster

    # -- this client -----------------------------------------------------------------------------------

    @property
    def counters(self) -> Counter[str]:
        """Counts of this client's events so far, for operators and tests."""
        with self._alone():
            return self._engine.core.counters.copy()

    def add_listener(self, listener: StateListener) -> None:
        """Registers `listener` to be called with each new state.

        It runs on any thread, and must not block for long. It may call the client. AsyncClient calls it in
        the event loop, and there it may be `async def`.
        """
        check_function("listener", listener, may_be_awaited=self._is_awaited)
        with self._alone():
            self._prepare_for_listener()
            self._listeners.append(listener)

    def remove_listener(self, listener: StateListener) -> None:
        """Undoes add_listener()."""
        with self._alone():
            self._listeners.remove(listener)


def _make_copy[Copy: BaseClient[Any]](
    kind: type[Copy], guard: WriteGuard | None, endpoints: Sequence[str], **options: Any
) -> Copy:
    client = kind(endpoints, **options)
    client._guard = guard
    return client
