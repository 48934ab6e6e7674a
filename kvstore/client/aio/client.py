"""`AsyncClient`: the client for asyncio.

It has the methods of `Client`, with the same arguments. Those that both share, such as put() and get(), are
written in `ops/methods.py`. How a call is sent and its answer received is in `requester.py`.
"""

from __future__ import annotations

import asyncio
import inspect
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, Final, Self, TypeAlias, TypeVar

from kvstore import errors
from kvstore.client.aio.borrowing import as_async_iterator, as_coroutine, as_future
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
from kvstore.client.ops.kv import Consistency
from kvstore.client.ops.messages import noted, noted_steps, noting
from kvstore.client.ops.methods import SharedMethods
from kvstore.client.ops.paths import bare_name, check
from kvstore.client.ops.quotas import Quota, Quotas
from kvstore.client.ops.txn import Txn, TxnResult
from kvstore.client.results import (
    KeyValue,
    NodeStatus,
    State,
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
    `timeout_seconds`, with a result or with an `AssentError`. Cancelling a write gives it up, and the
    client's next read shows whether it was applied. Use `asyncio.shield()` for one that should go on.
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
            reads=self._reads,
            name=self._name,
            **keys_of_copy(self._keys),
        )
        return make, (self._engine.core.links.configured,)

    async def __aenter__(self) -> Self:
        self._running_loop()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    # -- keys ------------------------------------------------------------------------------------------

    put = as_future(SharedMethods.put)
    get = as_future(SharedMethods.get)
    range = as_future(SharedMethods.range)
    prefix = as_future(SharedMethods.prefix)
    pages = as_async_iterator(SharedMethods.pages)
    delete = as_future(SharedMethods.delete)
    delete_prefix = as_future(SharedMethods.delete_prefix)
    delete_all = as_coroutine(SharedMethods.delete_all)
    compact = as_future(SharedMethods.compact)

    def _write(self, call: Call, message: str, timeout_seconds: Seconds | None) -> asyncio.Future[Any]:
        if not message:
            return self._ask(call, timeout_seconds)
        return self._go_on(noted(call, message), partial(noted_steps, call, message), timeout_seconds)

    def _go_on(
        self, first: Call, steps_after: Callable[[Any], Steps[Result]], timeout_seconds: Seconds | None
    ) -> asyncio.Future[Result]:
        begun = self._ask(first, timeout_seconds)  # now, so that writes stay in their order
        writing = self._carry_out(steps_after(begun), timeout_seconds)
        writing.add_done_callback(lambda _: begun.cancel())  # the task may be cancelled before it awaits that
        return writing

    def _carry_out(self, steps: Steps[Result], timeout_seconds: Seconds | None) -> asyncio.Future[Result]:
        return self._running_loop().create_task(self.lowlevel.run(steps, timeout_seconds))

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
        written: asyncio.Future[None] = self._running_loop().create_future()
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

    children = as_future(SharedMethods.children)
    usage = as_future(SharedMethods.usage)
    delete_tree = as_coroutine(SharedMethods.delete_tree)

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
        lease = AsyncLease(self, self._keeper(), make_call, timeout_seconds, on_lost)
        lease._is_named = bool(id)
        return lease

    def _keeper(self) -> AsyncLeaseKeeper:
        keeper = self._lease_keeper = self._lease_keeper or AsyncLeaseKeeper(self)
        return keeper

    grant_lease = as_future(SharedMethods.grant_lease)
    revoke_lease = as_future(SharedMethods.revoke_lease)
    keep_alive = as_future(SharedMethods.keep_alive)
    lease_info = as_future(SharedMethods.lease_info)
    leases = as_future(SharedMethods.leases)
    lease_owners = as_future(SharedMethods.lease_owners)

    def lock(
        self,
        name: str | bytes,
        *,
        ttl_seconds: Seconds = 10.0,
        wait_seconds: Seconds = float("inf"),
        on_lost: Callable[[], object] | None = None,
        reentrant: bool | None = None,
    ) -> AsyncLock:
        """Returns a lock, to be acquired by `async with` or by acquire().

        If the lock is lost, the body of the `async with` is cancelled. `on_lost` is called in the event loop.
        See Client.lock().
        """
        from kvstore.client.aio.locks import AsyncLock

        return AsyncLock(
            self,
            name,
            ttl_seconds=ttl_seconds,
            wait_seconds=wait_seconds,
            on_lost=on_lost,
            reentrant=reentrant,
        )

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

    status = as_future(SharedMethods.status)
    metrics = as_future(SharedMethods.metrics)
    initialise = as_future(SharedMethods.initialise)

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
                if self._engine.core.opener.is_far:
                    self._engine.send(time.monotonic())
                else:
                    await answers
        finally:  # also when the task that closes is cancelled
            self._is_closed = True
            self._lingering.discard(self)
            if self._timer is not None:
                self._timer.cancel()
            self._engine.close()


class AsyncCluster(Cluster[asyncio.Future[Membership]]):
    """`AsyncClient.cluster`."""

    def __init__(self, client: AsyncClient) -> None:
        super().__init__(client._ask)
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
