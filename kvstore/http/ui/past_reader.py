"""Reads of the past for one answer of the web UI: keys as they were, and the times and authors of revisions.

May know: the client and its steps. Without a leader, any node answers these reads, as it does all others.
"""

from collections.abc import Coroutine, Sequence
from contextlib import suppress
from datetime import datetime
from typing import Any, NamedTuple, Unpack

from kvstore.base.codes import READ
from kvstore.client import AsyncClient, Compacted, PermissionDenied, RangeResult
from kvstore.client.history.log import revision_rows_steps
from kvstore.client.history.methods import History
from kvstore.client.history.past import moment_steps, read_past, revision_steps
from kvstore.client.history.spans import Keys, Match, When, keys_of
from kvstore.client.history.stamps import Version, stamps_steps
from kvstore.client.history_results import Stamp
from kvstore.client.ops import kv
from kvstore.client.ops.call import Call, each_call
from kvstore.client.steps import Steps
from kvstore.http.ui.lease_listing import Reading


class Moment(NamedTuple):
    """The time of a revision. If `is_exact` is false, the revision was reached before `at`."""

    at: float  # Unix time
    is_exact: bool


def when_of(text: bytes, name: str) -> When:
    """Parses the parameter with this name. Raises ValueError."""
    if text.isdigit() and len(text) < 19:
        return int(text)
    with suppress(ValueError):
        if (time := datetime.fromisoformat(text.decode())).tzinfo is not None:
            return time
    raise ValueError(f"{name}: expected a revision, or a time with its zone such as 2030-01-31T14:05Z")


class PastReader:
    def __init__(self, client: AsyncClient, reading: Reading) -> None:
        self._client = client
        self._reading = reading
        self.history: History[AsyncClient] = History(lambda steps, _: self.run(steps), lambda _: b"")

    def run[Result](self, steps: Steps[Result]) -> Coroutine[Any, Any, Result]:
        return self._client.lowlevel.run(each_call(steps, self._ask), self._reading["timeout_seconds"])

    def _ask(self, call: Call) -> Steps[Any]:
        if call.kind == READ:
            call.kind = kv.read_kind(self._reading["consistency"])
        return (yield call)

    async def revision(self, at: bytes, name: bytes, match: Match) -> int:
        """Returns the revision that `at` names for these keys, or 0 if it is empty. Raises ValueError."""
        when = when_of(at or b"0", "at")
        return when if isinstance(when, int) else await self.run(revision_steps(keys_of(name, match), when))

    async def range(self, span: tuple[bytes, bytes], **options: Unpack[kv.RangeOptions]) -> RangeResult:
        """Reads a range, also from a kept path."""
        page: RangeResult = await self.run(read_past(kv.range_call(span, "linearizable", **options)))
        return page

    async def stamps(self, versions: Sequence[Version]) -> dict[int, Stamp]:
        """Returns those that are known, by revision."""
        return {stamp.revision: stamp for stamp in await self.run(stamps_steps(versions)) if stamp}

    async def moment(self, revision: int) -> Moment | None:
        """Returns the time of a revision, whichever keys it changed."""
        with suppress(Compacted, PermissionDenied):
            if stamp := (await self.run(revision_rows_steps(revision))).stamp:
                return Moment(stamp.time.timestamp(), True)
        return await self.long_ago()

    async def long_ago(self) -> Moment | None:
        """Returns a time that is after all revisions which are compacted, or were never recorded."""
        if oldest := (await self.run(moment_steps(Keys(b"", "tree"), 0))).oldest:
            return Moment(oldest.timestamp(), False)
        return None
