"""`Client`: the blocking client. Here is what blocks in its own way.

The methods that it shares with `AsyncClient` are in `ops/methods.py` and `common/client.py`. How a call is
sent and its answer awaited is in `requester.py`.
"""

import threading
import time
from collections.abc import Callable, Coroutine, Iterator, Sequence
from contextlib import AbstractContextManager, suppress
from typing import Any, Self

from kvstore import client as on_demand
from kvstore import errors
from kvstore.client.arguments import Seconds, check_function
from kvstore.client.blocking.lowlevel import LowLevel
from kvstore.client.blocking.requester import Requester
from kvstore.client.blocking.watch import BlockingClusterWatch, BlockingWatch, StampedWatch
from kvstore.client.common.client import CLOSE_SECONDS, STATUS_ALL_SECONDS, OnBatch, OnEnd
from kvstore.client.engine.watching.manager import Watch
from kvstore.client.ops import kv, tree
from kvstore.client.ops import leases as lease_calls
from kvstore.client.ops.call import Call
from kvstore.client.ops.kv import Consistency
from kvstore.client.ops.messages import noted_steps, noting
from kvstore.client.ops.paths import check
from kvstore.client.results import (
    KeyValue,
    LeaseGranted,
    NodeStatus,
    State,
)
from kvstore.client.steps import Steps
from kvstore.protocol.watch import ClusterEvent
from kvstore.system.lease_clock import lease_now
lazy from kvstore.client.blocking.leases import Lease, LeaseKeeper
lazy from kvstore.client.blocking.namespace import ClientOfPart
lazy from kvstore.client.engine.leasing.keepalive import renew_if_late
lazy from kvstore.client.ops.atomic import Attempt, Attempts

type Function[Result] = Callable[[on_demand.Attempt[Client]], Result]


class Client(Requester):
    """A client of one cluster, for any number of threads. In a forked child it has its own connection.

    `endpoints` are one or more client endpoints, as a sequence or separated by commas. By default they are
    those of the environment's ASSENT_ENDPOINTS, of the key file, or else ports 7001 to 7003 of this machine.
    `keys` names the key file for a cluster with encrypted connections, by default the one in ASSENT_KEYS.
    `name` is what `assent clients` calls this client, by default the name of the program.
    With `reads="near"`, linearizable reads go to the first endpoint that serves, and the leader only
    confirms. Each method ends within `timeout_seconds`, with a result or with an `AssentError`.
    """

    _is_awaited = False

    def _begin_anew(self, endpoints: Sequence[str]) -> None:
        super()._begin_anew(endpoints)
        self._lease_keeper: LeaseKeeper | None = None  # made with the first lease

    def _another(self) -> Self:
        make, arguments = self.__reduce__()
        # This process may not be allowed to read the key file any more.
        return make(*arguments) if self._keys is None else make(*arguments, keys=self._keys)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    # -- keys ------------------------------------------------------------------------------------------

    def _write(self, call: Call, message: str, timeout_seconds: Seconds | None) -> Any:
        if not message:
            return self._ask(call, timeout_seconds)
        return self.lowlevel.run(noted_steps(call, message), timeout_seconds)

    def _go_on[Result](
        self, first: Call, steps_after: Callable[[Any], Steps[Result]], timeout_seconds: Seconds | None
    ) -> Result:
        return self.lowlevel.run(steps_after(None), timeout_seconds)

    def _carry_out[Result](self, steps: Steps[Result], timeout_seconds: Seconds | None) -> Result:
        return self.lowlevel.run(steps, timeout_seconds)

    def atomically[Result](
        self,
        function: Function[Result],
        *,
        message: str = "",
        timeout_seconds: Seconds | None = None,
    ) -> Result:
        """Runs a function, and commits all its writes in one transaction. Returns its result.

        The function reads and writes through its argument, with get(), range(), prefix(), put() and delete().
        If others have changed what it read, nothing is written and it runs again. So it may run several
        times, and should have no other effects. Its exceptions propagate, and nothing is written. After
        `timeout_seconds` there is no further attempt, and Contended is raised.

        AsyncClient takes a coroutine function, which must await its reads, and may await its writes.
        """
        attempts = Attempts(function, self._timeout_or_default(timeout_seconds))
        while True:
            attempt: Attempt[Client] = Attempt(self.lowlevel.run, timeout_seconds, None)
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

    def _follow(
        self, watch: Watch, timeout_seconds: Seconds | None, on_batch: OnBatch, on_end: OnEnd, bare: bytes
    ) -> BlockingWatch:
        if bare:
            self.lowlevel.run(check(bare), timeout_seconds)
        check_function("on_batch", on_batch, may_be_awaited=False)
        check_function("on_end", on_end, may_be_awaited=False)
        following = (StampedWatch if watch.wants_stamps else BlockingWatch)(self._usable(), watch)
        following._establish(self._timeout_or_default(timeout_seconds))
        if on_batch is not None:
            following._call_back(on_batch, on_end)
        return following

    def _follow_cluster(
        self, timeout_seconds: Seconds, on_event: Callable[[ClusterEvent], object] | None
    ) -> BlockingClusterWatch:
        watch = BlockingClusterWatch(self._usable())
        watch._establish(timeout_seconds)
        if on_event is not None:
            watch._call_back(on_event, None)
        return watch

    # -- leases ----------------------------------------------------------------------------------------

    def _keep_lease(
        self,
        ttl_seconds: Seconds,
        id: int,
        on_lost: Callable[[], object] | None,
        timeout_seconds: Seconds | None,
    ) -> Lease:

        check_function("on_lost", on_lost, may_be_awaited=False)
        keeper, asked_at = self._keeper(), lease_now()
        granted: LeaseGranted = self._ask(lease_calls.grant_call(ttl_seconds, id), timeout_seconds)
        counts_from = self.lowlevel.run(renew_if_late(granted, asked_at))
        return on_demand.Lease(self, keeper, granted, counts_from, on_lost)

    def _keeper(self) -> LeaseKeeper:
        self._follow_fork()
        if (keeper := self._lease_keeper) is None:
            with self._lock:
                keeper = self._lease_keeper = self._lease_keeper or LeaseKeeper(self)
        keeper.serve(self)
        return keeper

    # -- a part of the store ---------------------------------------------------------------------------

    def _under(self, path: str | bytes) -> Client:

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

    def _alone(self) -> AbstractContextManager[object]:
        self._follow_fork()
        return self._lock

    def _prepare_for_listener(self) -> None:
        self._check_usable()
        if not self._listeners:
            self._engine.take_state_changes()  # of the time before anybody listened
        if self._housekeeper is None:
            self._start_housekeeper()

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
