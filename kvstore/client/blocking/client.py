"""`Client`: the blocking client. Here are its watches, leases and locks, and what else blocks in its own way.

The methods that it shares with `AsyncClient`, such as put() and get(), are in `ops/methods.py`. How a call
is sent and its answer awaited is in `requester.py`.
"""

from __future__ import annotations

import threading
import time
from collections import Counter
from collections.abc import Callable, Coroutine, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Self, TypeAlias, TypeVar

from kvstore import errors
from kvstore.client.arguments import Seconds, check_function
from kvstore.client.blocking.leases import Lease, LeaseKeeper
from kvstore.client.blocking.lowlevel import LowLevel
from kvstore.client.blocking.requester import Requester, StateListener
from kvstore.client.blocking.watch import BlockingClusterWatch, BlockingWatch, StampedWatch
from kvstore.client.engine.core import DEFAULT_MAX_OUTSTANDING
from kvstore.client.engine.credentials import Keys, keys_of_copy
from kvstore.client.engine.keepalive import renew_if_late
from kvstore.client.engine.watch import TreeWatch
from kvstore.client.engine.watches import Watch
from kvstore.client.ops import kv, tree
from kvstore.client.ops import leases as lease_calls
from kvstore.client.ops.call import Call
from kvstore.client.ops.kv import Consistency
from kvstore.client.ops.messages import noted_steps, noting
from kvstore.client.ops.methods import SharedMethods
from kvstore.client.ops.paths import bare_name, check
from kvstore.client.ops.quotas import Quota, Quotas
from kvstore.client.results import (
    KeyValue,
    LeaseGranted,
    NodeStatus,
    State,
    WatchBatch,
)
from kvstore.client.steps import Steps
from kvstore.protocol.watch import ClusterEvent
from kvstore.system.lease_clock import lease_now

if TYPE_CHECKING:
    from kvstore.client.blocking.locks import Election, Lock
    from kvstore.client.history.methods import BlockingHistory
    from kvstore.client.ops.atomic import Attempt
    from kvstore.client.ops.cluster import BlockingCluster
    from kvstore.client.ops.txn import Txn, TxnResult
    from kvstore.client.ops.users import UserChange, UserList, Users
    from kvstore.protocol.users import User

    BlockingAttempt: TypeAlias = Attempt[KeyValue | None, list[KeyValue], None]

CLOSE_SECONDS: Final = 0.25
STATUS_ALL_SECONDS: Final = 1.0

Result = TypeVar("Result")
Function: TypeAlias = "Callable[[BlockingAttempt], Result]"


class Client(Requester, SharedMethods):
    """A client of one cluster, for any number of threads. In a forked child it has its own connection.

    `endpoints` are one or more client endpoints, as a sequence or separated by commas. By default they are
    those of the environment's ASSENT_ENDPOINTS, of the key file, or else ports 7001 to 7003 of this machine.
    `keys` names the key file for a cluster with encrypted connections, by default the one in ASSENT_KEYS.
    `name` is what `assent clients` calls this client, by default the name of the program.
    With `reads="near"`, linearizable reads go to the first endpoint that serves, and the leader only
    confirms. Each method ends within `timeout_seconds`, with a result or with an `AssentError`.
    """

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
        super().__init__(endpoints, timeout_seconds, max_outstanding, keys, reads, name)

    def _begin_anew(self, endpoints: Sequence[str]) -> None:
        super()._begin_anew(endpoints)
        self._lease_keeper: LeaseKeeper | None = None  # made with the first lease

    def _another(self) -> Self:
        make, arguments = self.__reduce__()
        # This process may not be allowed to read the key file any more.
        return make(*arguments) if self._keys is None else make(*arguments, keys=self._keys)

    def __reduce__(self) -> tuple[Callable[..., Self], tuple[Any, ...]]:
        """A copy, in this process or another, has its own connection and session."""
        make = partial(
            type(self),
            timeout_seconds=self._timeout_seconds,
            max_outstanding=self._max_outstanding,
            reads=self._reads,
            name=self._name,
            **keys_of_copy(self._keys),
        )
        return make, (self._engine.core.links.configured,)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    # -- keys ------------------------------------------------------------------------------------------

    def _write(self, call: Call, message: str, timeout_seconds: Seconds | None) -> Any:
        if not message:
            return self._ask(call, timeout_seconds)
        return self.lowlevel.run(noted_steps(call, message), timeout_seconds)

    def _go_on(
        self, first: Call, steps_after: Callable[[Any], Steps[Result]], timeout_seconds: Seconds | None
    ) -> Result:
        return self.lowlevel.run(steps_after(None), timeout_seconds)

    def _carry_out(self, steps: Steps[Result], timeout_seconds: Seconds | None) -> Result:
        return self.lowlevel.run(steps, timeout_seconds)

    def txn(self) -> Txn[TxnResult]:
        """Returns an empty transaction: `txn().when(…).then(…).otherwise(…).commit()`."""
        from kvstore.client.ops.txn import Txn  # slow to load, and many programs need none

        return Txn(self._ask, write=self._write)

    def atomically(
        self, function: Function[Result], *, message: str = "", timeout_seconds: Seconds | None = None
    ) -> Result:
        """Runs a function, and commits all its writes in one transaction. Returns its result.

        The function reads and writes through its argument, with get(), range(), prefix(), put() and delete().
        If others have changed what it read, nothing is written and it runs again. So it may run several
        times, and should have no other effects. Its exceptions propagate, and nothing is written. After
        `timeout_seconds` there is no further attempt, and Contended is raised.
        """
        from kvstore.client.ops.atomic import Attempt, Attempts

        seconds = self._timeout_seconds if timeout_seconds is None else timeout_seconds
        attempts = Attempts(function, seconds)
        while True:
            attempt: BlockingAttempt = Attempt(self.lowlevel.run, timeout_seconds, None)
            try:
                result = function(attempt)
                if isinstance(result, Coroutine):
                    result.close()
                    raise TypeError("function: a coroutine function is for AsyncClient.atomically()")
                if self.lowlevel.run(noting(attempt._commit(), message), timeout_seconds):
                    return result
            except errors.Compacted:
                if not attempt._is_outdated:
                    raise
            time.sleep(attempts.pause_seconds())

    # -- paths -----------------------------------------------------------------------------------------

    def _bare(self, path: str | bytes) -> bytes:
        """Returns the path if it has to be checked before it is used, and otherwise nothing."""
        return bare_name(path)

    def walk(
        self,
        path: str | bytes,
        *,
        limit: int = 0,
        revision: int = 0,
        keys_only: bool = False,
        consistency: Consistency = "linearizable",
        timeout_seconds: Seconds | None = None,
    ) -> Iterator[KeyValue]:
        """Yields the key of the path, if it exists, and all keys below it, as of one revision."""
        pager = tree.tree_pager(path, consistency, limit=limit, revision=revision, keys_only=keys_only)
        self.lowlevel.run(check(self._bare(path), consistency, revision), timeout_seconds)
        return (item for page in self._pages_of(pager, timeout_seconds) for item in page.items)

    # -- watches ---------------------------------------------------------------------------------------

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
        on_end: Callable[[errors.AssentError], object] | None = None,
        timeout_seconds: Seconds | None = None,
    ) -> BlockingWatch:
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
        return self._follow(watch, timeout_seconds, on_batch, on_end)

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
        on_end: Callable[[errors.AssentError], object] | None = None,
        timeout_seconds: Seconds | None = None,
    ) -> BlockingWatch:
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
        self.lowlevel.run(check(self._bare(path)), timeout_seconds)
        return self._follow(watch, timeout_seconds, on_batch, on_end)

    def _follow(
        self,
        watch: Watch,
        timeout_seconds: Seconds | None,
        on_batch: Callable[[WatchBatch], object] | None,
        on_end: Callable[[errors.AssentError], object] | None,
    ) -> BlockingWatch:
        check_function("on_batch", on_batch, may_be_awaited=False)
        check_function("on_end", on_end, may_be_awaited=False)
        following = (StampedWatch if watch.wants_stamps else BlockingWatch)(self._usable(), watch)
        following._establish(self._timeout_seconds if timeout_seconds is None else timeout_seconds)
        if on_batch is not None:
            following._call_back(on_batch, on_end)
        return following

    def watch_cluster(
        self,
        *,
        on_event: Callable[[ClusterEvent], object] | None = None,
        timeout_seconds: Seconds | None = None,
    ) -> BlockingClusterWatch:
        """Follows changes of the leader, the members and their health.

        The events are leader_elected, leader_lost, member_added, member_promoted, member_demoted,
        member_removed, member_unhealthy and member_healthy. After a move to another node, the watch reports
        what has changed since its last event. `on_event` is called with each event, as `on_batch` of watch().
        """
        check_function("on_event", on_event, may_be_awaited=False)
        watch = BlockingClusterWatch(self._usable())
        watch._establish(self._timeout_seconds if timeout_seconds is None else timeout_seconds)
        if on_event is not None:
            watch._call_back(on_event, None)
        return watch

    # -- leases, locks and elections -------------------------------------------------------------------

    def lease(
        self,
        ttl_seconds: Seconds,
        *,
        id: int = 0,
        on_lost: Callable[[], object] | None = None,
        timeout_seconds: Seconds | None = None,
    ) -> Lease:
        """Grants a lease, and renews it in the background until it is revoked, released or lost.

        Keys that are put with it are deleted when it ends. `on_lost` is called when it is lost, by a thread
        of the client, and must not block. Without an `id`, the cluster chooses a free one.
        """
        check_function("on_lost", on_lost, may_be_awaited=False)
        keeper, asked_at = self._keeper(), lease_now()
        granted: LeaseGranted = self._ask(lease_calls.grant_call(ttl_seconds, id), timeout_seconds)
        lease = Lease(self, keeper, granted, self.lowlevel.run(renew_if_late(granted, asked_at)), on_lost)
        lease._is_named = bool(id)
        return lease

    def _keeper(self) -> LeaseKeeper:
        self._follow_fork()
        with self._lock:
            keeper = self._lease_keeper = self._lease_keeper or LeaseKeeper(self)
        keeper.serve(self)
        return keeper

    def lock(
        self,
        name: str | bytes,
        *,
        ttl_seconds: Seconds = 10.0,
        wait_seconds: Seconds = float("inf"),
        on_lost: Callable[[], object] | None = None,
        reentrant: bool | None = None,
    ) -> Lock:
        """Returns a lock, to be acquired by `with` or by acquire(). Clients get it in the order of asking.

        If its holder goes silent, the lock is free after `ttl_seconds`. The holder learns of the
        loss before that: `on_lost` is called by a thread of the client, and must not block. Outside
        the store, only the lock's token protects anything.

        Threads that share the object exclude each other. The holder's own thread or task gets RuntimeError
        if it enters again. With `reentrant=True` it nests, and with False it waits, as with threading.Lock.
        """
        from kvstore.client.blocking.locks import Lock

        return Lock(
            self,
            name,
            ttl_seconds=ttl_seconds,
            wait_seconds=wait_seconds,
            on_lost=on_lost,
            reentrant=reentrant,
        )

    def election(self, name: str | bytes, *, ttl_seconds: Seconds = 10.0) -> Election:
        """Returns an election: a lock whose holder, the leader, has a value that everybody can read."""
        from kvstore.client.blocking.locks import Election

        return Election(self, name, ttl_seconds)

    # -- a part of the store ---------------------------------------------------------------------------

    def under(self, path: str | bytes) -> Client:
        """Returns a client for the keys below a path, which takes and returns them without that path.

        Under "/app", the key "/app/config" is "/config". This holds for all methods, and for what they
        return. Only PermissionDenied names whole keys, as the rights do. Both clients have one connection, so
        closing one closes both.

        Keys must begin with a slash. Calls that affect the whole store, such as compact() or undo(), raise
        BadRequest. Leases are global: revoking one also deletes its keys outside the path.
        """
        from kvstore.client.blocking.namespace import ClientOfPart

        return ClientOfPart(self, path)

    # -- nodes -----------------------------------------------------------------------------------------

    def status_all(self, *, timeout_seconds: Seconds = STATUS_ALL_SECONDS) -> dict[str, NodeStatus | None]:
        """Returns the status of the node at each endpoint of this client, or None where no node answers.

        Raises KeyRefused if no node answers and some refused this client's keys.
        """
        client, endpoints = self._usable(), self._engine.core.links.configured
        asked = [
            client._begin(client._pinned(endpoint, kv.status_call()), timeout_seconds)
            for endpoint in endpoints
        ]
        for _, waiter in asked:
            client._wait(waiter)
        return kv.all_statuses(endpoints, [call.error or call.value for call, _ in asked])

    @property
    def users(self) -> Users[UserChange, User, UserList]:
        """The commands for users, their rights and their keys."""
        from kvstore.client.ops.users import Users  # most programs need none

        return Users(self.lowlevel.run)

    @property
    def history(self) -> BlockingHistory:
        """Who changed what and when, the keys as they were, and undo."""
        from kvstore.client.history.methods import History

        return History(self.lowlevel.run, self._bare)

    @property
    def quotas(self) -> Quotas[bool, list[Quota]]:
        """The commands that limit how much a path may hold."""
        return Quotas(self.lowlevel.run)

    @property
    def cluster(self) -> BlockingCluster:
        """The commands for operators: members, the leader and snapshots."""
        from kvstore.client.ops.cluster import BlockingCluster

        return BlockingCluster(self._ask, self.lowlevel.run, self._engine.core.links.configured)

    # -- this client -----------------------------------------------------------------------------------

    @property
    def lowlevel(self) -> LowLevel:
        """For Assent's own recipes and servers. It may change in any release."""
        return LowLevel(self)

    @property
    def state(self) -> State:
        """Whether this client is connected to the cluster's leader."""
        self._follow_fork()
        return self._engine.core.state

    @property
    def counters(self) -> Counter[str]:
        """Counts of this client's events so far, for operators and tests."""
        self._follow_fork()
        with self._lock:
            return self._engine.core.counters.copy()

    def add_listener(self, listener: StateListener) -> None:
        """Registers `listener` to be called with each new state.

        It runs on any thread, and must not block for long. It may call the client.
        """
        check_function("listener", listener, may_be_awaited=False)
        self._follow_fork()
        with self._lock:
            self._check_usable()
            if not self._listeners:
                self._engine.take_state_changes()  # of the time before anybody listened
            if self._housekeeper is None:
                self._start_housekeeper()
            self._listeners.append(listener)

    def remove_listener(self, listener: StateListener) -> None:
        self._follow_fork()
        with self._lock:
            self._listeners.remove(listener)

    def close(self) -> None:
        """Closes the client and ends all outstanding requests.

        If the cluster answers quickly, it learns that the session is over and that this client waits for no
        lock any more. In a signal handler that interrupted this client, that may happen after the handler.
        """
        self._outlive_threads()
        if self._is_inherited:
            self._is_closed = True  # the rest is the parent's
        if self._is_closed:
            return
        if self._is_barred():
            threading.Thread(target=self.close, name="assent-client-close").start()
            return
        last_calls = [] if self._lease_keeper is None else self._lease_keeper.close()
        with self._lock:
            call = self._engine.core.begin_close(time.monotonic())
        if call is not None:
            with suppress(errors.AssentError):
                for _, waiter in [self._begin(last, CLOSE_SECONDS) for last in (*last_calls, call)]:
                    if not self._engine.core.opener.is_far:
                        self._wait(waiter)
        self._end_of_housekeeping.set()
        with self._lock:
            if self._is_closed:
                return
            self._is_closed = True
            self._engine.close()
            self._driver.end()
        self._driver.await_end()
        if self._beside is not None:
            self._beside.close()
