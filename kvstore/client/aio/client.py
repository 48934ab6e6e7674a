"""`AsyncClient`: the client for asyncio. Each of its methods is here.

`Client`, in `blocking/client.py`, has the same methods with the same arguments, and the complete
documentation. How a call is sent and its answer received is in `requester.py`.
"""

from __future__ import annotations

import asyncio
import inspect
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, Final, Self, TypeAlias, TypeVar, Unpack

from kvstore import errors
from kvstore.client.aio.leases import AsyncLease, AsyncLeaseKeeper
from kvstore.client.aio.lowlevel import AsyncLowLevel
from kvstore.client.aio.requester import AsyncRequester, StateListener
from kvstore.client.aio.watch import AsyncClusterWatch, AsyncStampedWatch, AsyncWatch
from kvstore.client.arguments import Seconds, check_function
from kvstore.client.callbacks import await_later
from kvstore.client.engine.core import DEFAULT_MAX_OUTSTANDING
from kvstore.client.engine.credentials import Keys, keys_of_copy
from kvstore.client.engine.watch import TreeWatch
from kvstore.client.engine.watches import Watch
from kvstore.client.fork import notice_fork
from kvstore.client.ops import kv, tree
from kvstore.client.ops import leases as lease_calls
from kvstore.client.ops.atomic import Attempt, Attempts
from kvstore.client.ops.call import Call
from kvstore.client.ops.cluster import Cluster, clients_steps, paths_steps
from kvstore.client.ops.expiring import expiring_put
from kvstore.client.ops.kv import AnyLease, Consistency, Selection
from kvstore.client.ops.messages import noted, noted_steps, noting
from kvstore.client.ops.paging import Pager
from kvstore.client.ops.paths import bare_name, check, checked
from kvstore.client.ops.quotas import Quota, Quotas, Usage, owners_steps, usage_steps
from kvstore.client.ops.txn import Txn, TxnResult
from kvstore.client.results import (
    ChildrenResult,
    CompactResult,
    DeleteResult,
    KeyValue,
    LeaseGranted,
    LeaseInfo,
    LeaseList,
    LeaseRevoked,
    LeasesRenewed,
    NodeStatus,
    PutResult,
    RangeResult,
    State,
    TreeDeleted,
    WatchBatch,
)
from kvstore.client.steps import Steps
from kvstore.protocol.admin import Membership
from kvstore.protocol.clients import NodeClients, PathLoad
from kvstore.protocol.watch import ClusterEvent

if TYPE_CHECKING:
    from kvstore.client.aio.locks import AsyncElection, AsyncLock
    from kvstore.client.history.methods import AsyncHistory
    from kvstore.client.ops.snapshot import Progress, SavedSnapshot, TakenSnapshot
    from kvstore.client.ops.users import UserChange, UserList, Users
    from kvstore.protocol.users import User

    AsyncUsers = Users[
        Coroutine[Any, Any, UserChange], Coroutine[Any, Any, User], Coroutine[Any, Any, UserList]
    ]

CLOSE_SECONDS: Final = 0.25
STATUS_ALL_SECONDS: Final = 1.0

Result = TypeVar("Result")
AsyncAttempt: TypeAlias = Attempt[
    Coroutine[Any, Any, KeyValue | None], Coroutine[Any, Any, list[KeyValue]], asyncio.Future[None]
]
Function: TypeAlias = Callable[[AsyncAttempt], Awaitable[Result]]


class AsyncClient(AsyncRequester):
    """A client of one cluster, for one event loop at a time. In a forked child it has its own connection.

    The arguments are those of `Client`. Most methods return a future to be awaited. It ends within
    `timeout_seconds`, with a result or with an error of kvstore.errors. Cancelling a future gives up the
    wait, not the request.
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
        self._lease_keeper: AsyncLeaseKeeper | None = None  # made with the first lease

    def _on_fork(self) -> None:
        super()._on_fork()
        self._lease_keeper = None  # the parent renews its leases

    def _move_to(self, loop: asyncio.AbstractEventLoop) -> None:
        super()._move_to(loop)
        if self._lease_keeper is not None:
            self._lease_keeper.go_on()

    def __reduce__(self) -> tuple[Callable[..., Self], tuple[Any, ...]]:
        """A copy, in this process or another, has its own connection and session."""
        make = partial(
            type(self),
            timeout_seconds=self._timeout_seconds,
            max_outstanding=self._max_outstanding,
            **keys_of_copy(self._keys),
            **({} if self._reads == "leader" else {"reads": self._reads}),  # a subclass may not know it
        )
        if self._name is not None:  # a subclass written for an earlier version takes no name
            make = partial(make, name=self._name)
        return make, (self._engine.core.links.configured,)

    async def __aenter__(self) -> Self:
        self._running_loop()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    # -- keys ------------------------------------------------------------------------------------------

    def put(
        self,
        key: str | bytes,
        value: str | bytes,
        *,
        previous: bool = False,
        lease: int | AnyLease = 0,
        ttl_seconds: Seconds | None = None,
        ignore_value: bool = False,
        ignore_lease: bool = False,
        message: str = "",
        timeout_seconds: Seconds | None = None,
    ) -> asyncio.Future[PutResult]:
        """Stores a value. With `previous`, the result includes the previous KeyValue. See Client.put()."""
        if ttl_seconds is not None:
            steps = expiring_put(
                key,
                value,
                ttl_seconds,
                previous=previous,
                ignore_value=ignore_value,
                names_lease=bool(lease or ignore_lease),
                message=message,
            )
            return self._running_loop().create_task(self.lowlevel.run(steps, timeout_seconds))
        call = kv.put_call(
            key, value, previous, lease=lease, ignore_value=ignore_value, ignore_lease=ignore_lease
        )
        if message:
            return self._write(call, message, timeout_seconds)
        return self._ask(call, timeout_seconds)

    def _write(self, call: Call, message: str, timeout_seconds: Seconds | None) -> asyncio.Future[Any]:
        if not message:
            return self._ask(call, timeout_seconds)
        begun = self._ask(noted(call, message), timeout_seconds)  # now, so that writes stay in their order
        steps = noted_steps(call, message, begun)
        return self._running_loop().create_task(self.lowlevel.run(steps, timeout_seconds))

    def get(
        self,
        key: str | bytes,
        *,
        revision: int = 0,
        consistency: Consistency = "linearizable",
        timeout_seconds: Seconds | None = None,
    ) -> asyncio.Future[KeyValue | None]:
        """Returns the key, or None if it does not exist. See Client.get()."""
        return self._ask(kv.get_call(key, consistency, revision), timeout_seconds)

    def range(
        self,
        key: str | bytes,
        end: str | bytes,
        *,
        limit: int = 0,
        revision: int = 0,
        keys_only: bool = False,
        count_only: bool = False,
        consistency: Consistency = "linearizable",
        timeout_seconds: Seconds | None = None,
        **selection: Unpack[Selection],
    ) -> asyncio.Future[RangeResult]:
        """Returns all keys from `key` up to but excluding `end`, in order. An `end` of one zero byte means no
        end.

        See Client.range().
        """
        call = kv.range_call(
            kv.key_range(key, end),
            consistency,
            limit=limit,
            revision=revision,
            keys_only=keys_only,
            count_only=count_only,
            **selection,
        )
        return self._ask(call, timeout_seconds)

    def prefix(
        self,
        prefix: str | bytes,
        *,
        limit: int = 0,
        revision: int = 0,
        keys_only: bool = False,
        count_only: bool = False,
        consistency: Consistency = "linearizable",
        timeout_seconds: Seconds | None = None,
        **selection: Unpack[Selection],
    ) -> asyncio.Future[RangeResult]:
        """Returns all keys that begin with `prefix`, in order. The options are those of range()."""
        call = kv.range_call(
            kv.key_prefix(prefix),
            consistency,
            limit=limit,
            revision=revision,
            keys_only=keys_only,
            count_only=count_only,
            **selection,
        )
        return self._ask(call, timeout_seconds)

    def pages(
        self,
        prefix: str | bytes,
        *,
        limit: int = 0,
        revision: int = 0,
        keys_only: bool = False,
        consistency: Consistency = "linearizable",
        timeout_seconds: Seconds | None = None,
        **selection: Unpack[Selection],
    ) -> AsyncIterator[RangeResult]:
        """Yields all keys that begin with `prefix`, page by page, as of the first page's revision.

        See Client.pages().
        """
        pager = Pager(
            [kv.key_prefix(prefix)],
            consistency,
            limit=limit,
            revision=revision,
            keys_only=keys_only,
            **selection,
        )
        return self._pages_of(pager, timeout_seconds)

    def delete(
        self,
        key: str | bytes,
        *,
        previous: bool = False,
        message: str = "",
        timeout_seconds: Seconds | None = None,
    ) -> asyncio.Future[DeleteResult]:
        """Deletes a key, if it exists. With `previous`, the result includes the deleted KeyValue."""
        call = kv.delete_call(*kv.one_key(key), previous)
        return self._write(call, message, timeout_seconds)

    def delete_prefix(
        self,
        prefix: str | bytes,
        *,
        previous: bool = False,
        message: str = "",
        timeout_seconds: Seconds | None = None,
    ) -> asyncio.Future[DeleteResult]:
        """Deletes all keys that begin with `prefix`, in one revision. See Client.delete_prefix()."""
        call = kv.delete_call(*kv.key_prefix(prefix), previous)
        return self._write(call, message, timeout_seconds)

    def delete_all(
        self, prefix: str | bytes, *, message: str = "", timeout_seconds: Seconds | None = None
    ) -> Coroutine[Any, Any, TreeDeleted]:
        """Deletes all keys that begin with `prefix`, however many: in pieces, like delete_tree()."""
        return self.lowlevel.run(noting(tree.delete_steps([kv.key_prefix(prefix)]), message), timeout_seconds)

    def compact(
        self, revision: int, *, timeout_seconds: Seconds | None = None
    ) -> asyncio.Future[CompactResult]:
        """Removes the history before a revision. Reads and watches of older revisions fail from then on."""
        return self._ask(kv.compact_call(revision), timeout_seconds)

    def txn(self) -> Txn[asyncio.Future[TxnResult]]:
        """Returns an empty transaction: `txn().when(…).then(…).otherwise(…).commit()`."""
        return Txn(self._ask, write=self._write)

    async def atomically(
        self, function: Function[Result], *, message: str = "", timeout_seconds: Seconds | None = None
    ) -> Result:
        """Runs a coroutine function, and commits all its writes in one transaction.

        The function must await its reads, and may await its writes. See Client.atomically().
        """
        seconds = self._timeout_seconds if timeout_seconds is None else timeout_seconds
        attempts = Attempts(function, seconds)
        written: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        written.set_result(None)
        while True:
            attempt: AsyncAttempt = Attempt(self.lowlevel.run, timeout_seconds, written)
            try:
                result = await _begin(function, attempt)
                if await self.lowlevel.run(noting(attempt._commit(), message), timeout_seconds):
                    return result
            except errors.Compacted:
                if not attempt._is_outdated:
                    raise
            await asyncio.sleep(attempts.pause_seconds())

    # -- paths -----------------------------------------------------------------------------------------

    def _bare(self, path: str | bytes) -> bytes:
        """Returns the path if it has to be checked before it is used, and otherwise nothing."""
        return bare_name(path)

    def children(
        self,
        path: str | bytes,
        *,
        limit: int = 0,
        start_after: str | bytes = b"",
        revision: int = 0,
        consistency: Consistency = "linearizable",
        timeout_seconds: Seconds | None = None,
    ) -> asyncio.Future[ChildrenResult]:
        """Returns the names directly below a path, in order, with or without a value of their own.

        See Client.children().
        """
        call = tree.children_call(path, consistency, limit, start_after, revision)
        if bare := self._bare(path):
            steps = checked(check(bare, consistency, revision), call)
            return self._running_loop().create_task(self.lowlevel.run(steps, timeout_seconds))
        return self._ask(call, timeout_seconds)

    def usage(
        self,
        path: str | bytes = "/",
        *,
        limit: int = 100,
        consistency: Consistency = "linearizable",
        timeout_seconds: Seconds | None = None,
    ) -> asyncio.Future[Usage]:
        """Returns how many keys and bytes a path holds, and its `limit` largest children: 1000 at most."""
        return self._running_loop().create_task(
            self.lowlevel.run(usage_steps(path, self._bare(path), limit, consistency), timeout_seconds)
        )

    async def walk(
        self,
        path: str | bytes,
        *,
        limit: int = 0,
        revision: int = 0,
        keys_only: bool = False,
        consistency: Consistency = "linearizable",
        timeout_seconds: Seconds | None = None,
    ) -> AsyncIterator[KeyValue]:
        """Yields the key of the path, if it exists, and all keys below it, as of one revision."""
        pager = tree.tree_pager(path, consistency, limit=limit, revision=revision, keys_only=keys_only)
        await self.lowlevel.run(check(self._bare(path), consistency, revision), timeout_seconds)
        async for page in self._pages_of(pager, timeout_seconds):
            for item in page.items:
                yield item

    def delete_tree(
        self, path: str | bytes, *, message: str = "", timeout_seconds: Seconds | None = None
    ) -> Coroutine[Any, Any, TreeDeleted]:
        """Deletes the key of the path and all keys below it, in one revision. See Client.delete_tree()."""
        deleting = noting(tree.delete_steps(tree.spans_of(tree.tree_path(path))), message)
        return self.lowlevel.run(checked(check(self._bare(path)), deleting), timeout_seconds)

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
    ) -> AsyncWatch:
        """Follows the changes of a key, of a prefix, or of the range from `key` up to but excluding `end`.

        The watch can be awaited, entered or iterated. Nothing that changes after this call is missed, because
        the client's next requests wait until the watch is established. `on_batch` and `on_end` may also be
        coroutine functions. See Client.watch().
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
    ) -> AsyncWatch:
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
        following = self._follow(watch, timeout_seconds, on_batch, on_end)
        if bare := self._bare(path):
            following._check = lambda: self.lowlevel.run(check(bare), timeout_seconds)
        return following

    def _follow(
        self,
        watch: Watch,
        timeout_seconds: Seconds | None,
        on_batch: Callable[[WatchBatch], object] | None,
        on_end: Callable[[errors.AssentError], object] | None,
    ) -> AsyncWatch:
        check_function("on_batch", on_batch)
        check_function("on_end", on_end)
        seconds = self._timeout_seconds if timeout_seconds is None else timeout_seconds
        return (AsyncStampedWatch if watch.wants_stamps else AsyncWatch)(
            self, watch, seconds, on_batch, on_end
        )

    def watch_cluster(
        self,
        *,
        on_event: Callable[[ClusterEvent], object] | None = None,
        timeout_seconds: Seconds | None = None,
    ) -> AsyncClusterWatch:
        """Follows changes of the leader, the members and their health. See Client.watch_cluster()."""
        check_function("on_event", on_event)
        seconds = self._timeout_seconds if timeout_seconds is None else timeout_seconds
        return AsyncClusterWatch(self, seconds, on_event)

    # -- leases, locks and elections -------------------------------------------------------------------

    def lease(
        self,
        ttl_seconds: Seconds,
        *,
        id: int = 0,
        on_lost: Callable[[], object] | None = None,
        timeout_seconds: Seconds | None = None,
    ) -> AsyncLease:
        """Returns a lease, which is granted once it is awaited or entered, and renewed in the background.

        `on_lost` is called in the event loop, and may be a coroutine function. See Client.lease().
        """
        make_call = partial(lease_calls.grant_call, ttl_seconds, id)
        make_call()  # raises at once if an argument is wrong
        keeper = self._lease_keeper = self._lease_keeper or AsyncLeaseKeeper(self)
        return AsyncLease(self, keeper, make_call, timeout_seconds, on_lost)

    def grant_lease(
        self, ttl_seconds: Seconds, *, id: int = 0, timeout_seconds: Seconds | None = None
    ) -> asyncio.Future[LeaseGranted]:
        """Grants a lease that only keep_alive() renews."""
        return self._ask(lease_calls.grant_call(ttl_seconds, id), timeout_seconds)

    def revoke_lease(
        self, lease: int | AnyLease, *, timeout_seconds: Seconds | None = None
    ) -> asyncio.Future[LeaseRevoked]:
        """Ends a lease, whoever holds it, and deletes all its keys."""
        return self._ask(lease_calls.revoke_call(lease), timeout_seconds)

    def keep_alive(
        self, *leases: int | AnyLease, timeout_seconds: Seconds | None = None
    ) -> asyncio.Future[LeasesRenewed]:
        """Renews leases, once. The result has 0 for a lease that does not exist."""
        call = lease_calls.keep_alive_call([kv.lease_id(lease) for lease in leases])
        return self._ask(call, timeout_seconds)

    def lease_info(
        self,
        lease: int | AnyLease,
        *,
        keys: bool = False,
        consistency: Consistency = "linearizable",
        timeout_seconds: Seconds | None = None,
    ) -> asyncio.Future[LeaseInfo]:
        """Returns how long a lease still lasts and how many keys it has, or with `keys` which ones."""
        call = lease_calls.lease_info_call(lease, consistency, keys=keys)
        return self._ask(call, timeout_seconds)

    def leases(
        self, *, consistency: Consistency = "linearizable", timeout_seconds: Seconds | None = None
    ) -> asyncio.Future[LeaseList]:
        """Returns the ids of all leases of the cluster."""
        return self._ask(lease_calls.leases_call(consistency), timeout_seconds)

    def lease_owners(
        self,
        leases: Iterable[int] | None = None,
        *,
        consistency: Consistency = "linearizable",
        timeout_seconds: Seconds | None = None,
    ) -> asyncio.Future[dict[int, str]]:
        """Returns the name of the user that holds each lease, or "root". None asks for all, as operators may.

        A lease is left out if it does not exist, or is another user's and has no key that this one may read.
        """
        return self._running_loop().create_task(
            self.lowlevel.run(owners_steps(leases, consistency), timeout_seconds)
        )

    def lock(
        self,
        name: str | bytes,
        *,
        ttl_seconds: Seconds = 10.0,
        wait_seconds: Seconds = float("inf"),
        on_lost: Callable[[], object] | None = None,
    ) -> AsyncLock:
        """Returns a lock, to be acquired by `async with` or by acquire().

        If the lock is lost, the body of the `async with` is cancelled. `on_lost` is called in the event loop.
        See Client.lock().
        """
        from kvstore.client.aio.locks import AsyncLock

        return AsyncLock(self, name, ttl_seconds=ttl_seconds, wait_seconds=wait_seconds, on_lost=on_lost)

    def election(self, name: str | bytes, *, ttl_seconds: Seconds = 10.0) -> AsyncElection:
        """Returns an election: a lock whose holder, the leader, has a value that everybody can read."""
        from kvstore.client.aio.locks import AsyncElection

        return AsyncElection(self, name, ttl_seconds)

    # -- a part of the store ---------------------------------------------------------------------------

    def under(self, path: str | bytes) -> AsyncClient:
        """Returns a client for the keys below a path, which takes and returns them without that path.

        See Client.under().
        """
        from kvstore.client.aio.namespace import AsyncClientOfPart

        return AsyncClientOfPart(self, path)

    # -- nodes -----------------------------------------------------------------------------------------

    def status(
        self, endpoint: str | None = None, *, timeout_seconds: Seconds | None = None
    ) -> asyncio.Future[NodeStatus]:
        """Returns the status of the node at `endpoint`, or by default of the first node that answers."""
        call = kv.status_call()
        if endpoint is None:
            return self._ask(call, timeout_seconds)
        return self._ask_node(endpoint, call, timeout_seconds)

    def metrics(
        self, endpoint: str | None = None, *, timeout_seconds: Seconds | None = None
    ) -> asyncio.Future[dict[str, Any]]:
        """Returns the metrics of the node at `endpoint`, or by default of the first node that answers.

        See Client.metrics().
        """
        call = kv.metrics_call()
        if endpoint is None:
            return self._ask(call, timeout_seconds)
        return self._ask_node(endpoint, call, timeout_seconds)

    async def status_all(
        self, *, timeout_seconds: Seconds = STATUS_ALL_SECONDS
    ) -> dict[str, NodeStatus | None]:
        """Returns the status of the node at each endpoint of this client, or None where no node answers.

        See Client.status_all().
        """
        endpoints = self._engine.core.links.configured
        asked = [self.status(endpoint, timeout_seconds=timeout_seconds) for endpoint in endpoints]
        answers = await asyncio.gather(*asked, return_exceptions=True)
        return kv.all_statuses(endpoints, answers)

    def initialise(
        self, endpoint: str, nonce: bytes | None = None, *, timeout_seconds: Seconds | None = None
    ) -> asyncio.Future[Membership]:
        """Makes the waiting node at `endpoint` the first and only member of a new cluster.

        See Client.initialise().
        """
        return self._ask_node(endpoint, kv.initialise_call(nonce), timeout_seconds)

    @property
    def users(self) -> AsyncUsers:
        """The commands for users, their rights and their keys."""
        from kvstore.client.ops.users import Users

        return Users(self.lowlevel.run)

    @property
    def history(self) -> AsyncHistory:
        """Who changed what and when, the keys as they were, and undo."""
        from kvstore.client.history.methods import History

        return History(self.lowlevel.run, self._bare)

    @property
    def quotas(self) -> Quotas[Coroutine[Any, Any, bool], Coroutine[Any, Any, list[Quota]]]:
        """The commands that limit how much a path may hold."""
        return Quotas(self.lowlevel.run)

    @property
    def cluster(self) -> AsyncCluster:
        """The commands for operators."""
        return AsyncCluster(self)

    # -- this client -----------------------------------------------------------------------------------

    @property
    def lowlevel(self) -> AsyncLowLevel:
        """For Assent's own recipes and servers. It may change in any release."""
        return AsyncLowLevel(self)

    @property
    def state(self) -> State:
        """Whether this client is connected to the cluster's leader."""
        notice_fork()
        return State.SUSPENDED if self._is_inherited else self._engine.core.state

    @property
    def counters(self) -> Counter[str]:
        """Counts of this client's events so far, for operators and tests."""
        return self._engine.core.counters.copy()

    def add_listener(self, listener: StateListener) -> None:
        """Registers `listener` to be called in the event loop with each new state. It may be `async def`."""
        check_function("listener", listener)
        self._listeners.append(listener)

    def remove_listener(self, listener: StateListener) -> None:
        self._listeners.remove(listener)

    async def close(self) -> None:
        """Closes the client and ends all outstanding requests. See Client.close()."""
        notice_fork()
        if self._is_inherited:
            self._is_closed = True  # the rest is the parent's
        if self._is_closed:
            return
        self._running_loop()
        last_calls = [] if self._lease_keeper is None else self._lease_keeper.close()
        call = self._engine.core.begin_close(time.monotonic())
        try:
            if call is not None:
                asked = [self._ask(last, CLOSE_SECONDS) for last in (*last_calls, call)]
                answers = asyncio.gather(*asked, return_exceptions=True)
                if self._engine.core.is_far:
                    self._engine.send(time.monotonic())
                else:
                    await answers
        finally:  # also when the task that closes is cancelled
            self._is_closed = True
            if self._timer is not None:
                self._timer.cancel()
            self._engine.close()


class AsyncCluster(Cluster[asyncio.Future[Membership]]):
    """`AsyncClient.cluster`."""

    def __init__(self, client: AsyncClient) -> None:
        def carry_out(
            steps: Steps[Membership], timeout_seconds: Seconds | None
        ) -> asyncio.Future[Membership]:
            return asyncio.ensure_future(client.lowlevel.run(steps, timeout_seconds))

        super().__init__(client._ask, carry_out)
        self._client = client

    async def clients(self, endpoint: str, *, timeout_seconds: Seconds | None = None) -> NodeClients:
        """Returns who uses the node at `endpoint`. See Client.cluster.clients()."""
        return await self._client.lowlevel.run(clients_steps(endpoint), timeout_seconds)

    async def busiest_paths(self, endpoint: str, *, timeout_seconds: Seconds | None = None) -> list[PathLoad]:
        """Returns the busiest paths of the node at `endpoint`. See Client.cluster.busiest_paths()."""
        return await self._client.lowlevel.run(paths_steps(endpoint), timeout_seconds)

    async def save_snapshot(
        self,
        target: str | Path | BinaryIO,
        *,
        endpoint: str | None = None,
        overwrite: bool = False,
        on_progress: Progress | None = None,
        timeout_seconds: Seconds = 5.0,
    ) -> SavedSnapshot:
        """Writes all keys to a file. The event loop does the writing. See BlockingCluster.save_snapshot()."""
        from kvstore.client.ops.snapshot import save_steps, saving_to

        client = self._client
        endpoints = client._engine.core.links.configured if endpoint is None else (endpoint,)
        tell = on_progress and (lambda *sizes: await_later("event=callback_failed", on_progress(*sizes)))
        with saving_to(target, overwrite=overwrite) as sink:
            steps = save_steps(
                endpoints,
                sink,
                timeout_seconds=timeout_seconds,
                now=time.monotonic,
                on_progress=tell,
            )
            return await client.lowlevel.run(steps)

    async def take_snapshot(
        self, endpoint: str, *, purge: bool = False, timeout_seconds: Seconds = 5.0
    ) -> TakenSnapshot:
        """Makes the node at `endpoint` take a snapshot now. See BlockingCluster.take_snapshot()."""
        from kvstore.client.ops.snapshot import take_steps

        steps = take_steps(endpoint, timeout_seconds=timeout_seconds, now=time.monotonic, purge=purge)
        return await self._client.lowlevel.run(steps)


def _begin(function: Function[Result], attempt: AsyncAttempt) -> Awaitable[Result]:
    """Calls a coroutine function. Raises TypeError if the result cannot be awaited."""
    needed = "function: AsyncClient.atomically() needs `async def`, and `await` before each read"
    try:
        result = function(attempt)
    except (AttributeError, TypeError) as error:
        if "coroutine" in str(error):  # as in "'coroutine' object has no attribute 'value'"
            raise TypeError(needed) from error
        raise
    if not inspect.isawaitable(result):
        raise TypeError(needed)
    return result
