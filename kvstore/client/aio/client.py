"""`AsyncClient`: the client for asyncio. Here is what it awaits in its own way.

The methods that it shares with `Client` are in `ops/methods.py` and `common/client.py`. How a call is sent
and its answer received is in `requester.py`.
"""

import asyncio
import inspect
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from typing import Any, Self

from kvstore import errors
from kvstore.client.aio.leases import AsyncLease, AsyncLeaseKeeper
from kvstore.client.aio.lowlevel import AsyncLowLevel
from kvstore.client.aio.requester import AsyncRequester
from kvstore.client.aio.watch import AsyncClusterWatch, AsyncStampedWatch, AsyncWatch
from kvstore.client.arguments import Seconds, check_function
from kvstore.client.common.client import CLOSE_SECONDS, STATUS_ALL_SECONDS, OnBatch, OnEnd
from kvstore.client.engine.watching.manager import Watch
from kvstore.client.fork import notice_fork
from kvstore.client.ops import kv, tree
from kvstore.client.ops import leases as lease_calls
from kvstore.client.ops.atomic import Attempt, Attempts
from kvstore.client.ops.call import Call
from kvstore.client.ops.kv import Consistency
from kvstore.client.ops.messages import noted, noted_steps, noting
from kvstore.client.ops.paths import check
from kvstore.client.results import (
    KeyValue,
    NodeStatus,
    State,
)
from kvstore.client.steps import Steps
from kvstore.protocol.watch import ClusterEvent
lazy from kvstore.client.aio.namespace import AsyncClientOfPart

type Function[Result] = Callable[[Attempt["AsyncClient"]], Awaitable[Result]]


class AsyncClient(AsyncRequester):
    """A client of one cluster, for one event loop at a time. In a forked child it has its own connection.

    The arguments are those of `Client`. Most methods return a future to be awaited. It ends within
    `timeout_seconds`, with a result or with an `AssentError`. Cancelling a write gives it up, and the
    client's next read shows whether it was applied. Use `asyncio.shield()` for one that should go on.
    """

    _is_awaited = True

    def _set_up(self) -> None:
        super()._set_up()
        self._lease_keeper: AsyncLeaseKeeper | None = None  # made with the first lease

    def _on_fork(self) -> None:
        super()._on_fork()
        self._lease_keeper = None  # the parent renews its leases

    def _move_to(self, loop: asyncio.AbstractEventLoop) -> None:
        super()._move_to(loop)
        if self._lease_keeper is not None:
            self._lease_keeper.go_on()

    async def __aenter__(self) -> Self:
        self._running_loop()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    # -- keys ------------------------------------------------------------------------------------------

    def _write(self, call: Call, message: str, timeout_seconds: Seconds | None) -> Any:
        if not message:
            return self._ask(call, timeout_seconds)
        return self._go_on(noted(call, message), partial(noted_steps, call, message), timeout_seconds)

    def _go_on[Result](
        self, first: Call, steps_after: Callable[[Any], Steps[Result]], timeout_seconds: Seconds | None
    ) -> Any:
        begun = self._ask(first, timeout_seconds)  # now, so that writes stay in their order
        writing: asyncio.Future[Result] = self._carry_out(steps_after(begun), timeout_seconds)
        writing.add_done_callback(lambda _: begun.cancel())  # the task may be cancelled before it awaits that
        return writing

    def _carry_out[Result](self, steps: Steps[Result], timeout_seconds: Seconds | None) -> Any:
        return self._running_loop().create_task(self.lowlevel.run(steps, timeout_seconds))

    async def atomically[Result](
        self, function: Function[Result], *, message: str = "", timeout_seconds: Seconds | None = None
    ) -> Result:
        """Runs a coroutine function, and commits all its writes in one transaction.

        The function must await its reads, and may await its writes. See Client.atomically().
        """
        attempts = Attempts(function, self._timeout_or_default(timeout_seconds))
        written: asyncio.Future[None] = self._running_loop().create_future()
        written.set_result(None)
        while True:
            attempt: Attempt[AsyncClient] = Attempt(self.lowlevel.run, timeout_seconds, written)
            try:
                result = await _begin(function, attempt)
                if await self.lowlevel.run(noting(attempt._commit(), message), timeout_seconds):
                    return result
            except errors.Compacted:
                if not attempt._is_outdated:
                    raise
            await asyncio.sleep(attempts.pause_seconds())

    # -- paths -----------------------------------------------------------------------------------------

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
        """Yields the keys of a tree. Nothing is checked or asked before the first one. See Client.walk()."""
        pager = tree.tree_pager(path, consistency, limit=limit, revision=revision, keys_only=keys_only)
        await self.lowlevel.run(check(self._bare(path), consistency, revision), timeout_seconds)
        async for page in self._pages_of(pager, timeout_seconds):
            for item in page.items:
                yield item

    # -- watches ---------------------------------------------------------------------------------------

    def _follow(
        self, watch: Watch, timeout_seconds: Seconds | None, on_batch: OnBatch, on_end: OnEnd, bare: bytes
    ) -> AsyncWatch:
        check_function("on_batch", on_batch)
        check_function("on_end", on_end)
        make = AsyncStampedWatch if watch.wants_stamps else AsyncWatch
        following = make(self, watch, self._timeout_or_default(timeout_seconds), on_batch, on_end)
        if bare:
            following._check = lambda: self.lowlevel.run(check(bare), timeout_seconds)
        return following

    def _follow_cluster(
        self, timeout_seconds: Seconds, on_event: Callable[[ClusterEvent], object] | None
    ) -> AsyncClusterWatch:
        return AsyncClusterWatch(self, timeout_seconds, on_event)

    # -- leases ----------------------------------------------------------------------------------------

    def _keep_lease(
        self,
        ttl_seconds: Seconds,
        id: int,
        on_lost: Callable[[], object] | None,
        timeout_seconds: Seconds | None,
    ) -> AsyncLease:
        make_call = partial(lease_calls.grant_call, ttl_seconds, id)
        make_call()  # raises at once if an argument is wrong
        return AsyncLease(self, self._keeper(), make_call, timeout_seconds, on_lost)

    def _keeper(self) -> AsyncLeaseKeeper:
        keeper = self._lease_keeper = self._lease_keeper or AsyncLeaseKeeper(self)
        return keeper

    # -- a part of the store ---------------------------------------------------------------------------

    def _under(self, path: str | bytes) -> AsyncClient:

        return AsyncClientOfPart(self, path)

    # -- nodes -----------------------------------------------------------------------------------------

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


def _begin[Result](function: Function[Result], attempt: Attempt[AsyncClient]) -> Awaitable[Result]:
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
