"""Lets a serializable read see the writes that this proxy has acknowledged, as a member of etcd does.

The leader answers a write, and the proxy's own node may apply it a moment later. So the revision of each
local answer is checked. If it is too old, the read is repeated: at that node if it has caught up, which needs
no leader, and otherwise as a linearizable one.
"""

import asyncio
from contextlib import suppress
from functools import partial
from time import monotonic
from typing import Any, Final

from kvstore import client as assent
from kvstore.base.codes import READ, STALE_READ
from kvstore.client.ops.call import Call
from kvstore.etcd.contact import revision_call
from kvstore.etcd.counters import WRITTEN_REVISION, CallCounters
from kvstore.etcd.errors import NO_LEADER, Refusal
from kvstore.etcd.method import Caller
from kvstore.etcd.shares import Callback, Share, resolve

# For a linearizable read, after which the node is asked again. It doubles, since a large read needs longer.
FIRST_TRY_SECONDS: Final = 0.5
PAUSE_SECONDS: Final = 0.02
_TOO_OLD = sentinel("_TOO_OLD")  # in place of the value of a call


class OwnWrites:
    """Owned by the proxy. All processes of a port know of each other's writes, through `traffic`."""

    def __init__(self, traffic: CallCounters, timeout_seconds: float) -> None:
        self._traffic = traffic
        self._timeout_seconds = timeout_seconds  # of a read that has none
        self._repeating: set[asyncio.Task[None]] = set()

    def note(self, revision: int) -> None:
        """Takes the revision of a write, before the write is acknowledged."""
        row = self._traffic.row
        if revision > row[WRITTEN_REVISION]:
            row[WRITTEN_REVISION] = revision

    def forget_above(self, revision: int) -> None:
        """After a restore to a lower revision, no node would ever seem to have the lost writes."""
        row = self._traffic.row
        row[WRITTEN_REVISION] = min(row[WRITTEN_REVISION], revision)

    async def close(self) -> None:
        for task in self._repeating:
            task.cancel()
        await asyncio.gather(*self._repeating, return_exceptions=True)

    def ask(self, share: Share, call: Call, caller: Caller, answer_bytes: int = 0) -> asyncio.Future[Any]:
        """As ask() of the share, for a call of any kind."""
        if call.kind != STALE_READ:
            return share.ask(call, caller.wait_seconds, answer_bytes)
        future = call.token = asyncio.get_running_loop().create_future()
        try:
            self.submit(share, call, resolve, caller, answer_bytes)
        except assent.AssentError as error:
            future.set_exception(error)
        return future

    def submit(self, share: Share, call: Call, done: Callback, caller: Caller, answer_bytes: int = 0) -> None:
        """As submit() of the share, for a local read. Notes the revision of its answer in the caller."""
        seconds = self._timeout_seconds if caller.wait_seconds is None else caller.wait_seconds
        read = _Read(share, call, caller, self._traffic.highest(WRITTEN_REVISION), seconds, answer_bytes)
        share.submit(read.attempt(STALE_READ), partial(self._on_end, read, done), seconds, answer_bytes)

    def _on_end(self, read: _Read, done: Callback, attempt: Call) -> None:
        # A revision that a client has just been told is in the future for a node that lags.
        if attempt.value is _TOO_OLD or isinstance(attempt.error, assent.FutureRevision):
            task = asyncio.create_task(read.repeat(done))
            self._repeating.add(task)
            task.add_done_callback(self._repeating.discard)
        else:
            read.call.value, read.call.error = attempt.value, attempt.error
            done(read.call)


class _Read:
    """A local read whose answer must have at least `revision`. Its call is never sent: copies are."""

    def __init__(
        self, share: Share, call: Call, caller: Caller, revision: int, seconds: float, answer_bytes: int
    ) -> None:
        self.call = call
        self._caller = caller
        self._share = share
        self._revision = revision
        self._deadline = monotonic() + seconds
        self._answer_bytes = answer_bytes

    def attempt(self, kind: int) -> Call:
        attempt = Call(kind, partial(self._decode, kind), self.call.size_bytes)
        attempt.body = self.call.body
        return attempt

    def _decode(self, kind: int, result: list[Any]) -> Any:
        if len(result) > 1 and type(result[1]) is int:
            if result[1] < self._revision and kind != READ:
                return _TOO_OLD
            self._caller.local_revision = max(self._caller.local_revision, result[1])
        return self.call.decode(result)

    async def repeat(self, done: Callback) -> None:
        try:
            self.call.value = await self._fresh_value()
        except (assent.AssentError, Refusal) as error:
            self.call.error = error
        done(self.call)

    async def _fresh_value(self) -> Any:
        try_seconds = FIRST_TRY_SECONDS
        while monotonic() < self._deadline:
            if (await self._ask(revision_call("local"))).revision >= self._revision:
                value = await self._ask(self.attempt(STALE_READ))
                if value is not _TOO_OLD:  # else another node has answered than a moment ago
                    return value
            with suppress(assent.RequestRefused, assent.Unreachable):
                return await self._ask(self.attempt(READ), try_seconds)
            try_seconds *= 2
            await asyncio.sleep(PAUSE_SECONDS)
        raise Refusal(*NO_LEADER)

    def _ask(self, call: Call, most_seconds: float = float("inf")) -> asyncio.Future[Any]:
        seconds = min(most_seconds, max(self._deadline - monotonic(), PAUSE_SECONDS))
        return self._share.ask(call, seconds, self._answer_bytes)
