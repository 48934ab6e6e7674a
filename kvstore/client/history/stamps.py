"""The stamps of versions that a program already has: records, and the events of a watch.

May know: calls, steps and batches of events. Streams carry no stamps, so only a watch that wants them pays.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from itertools import islice
from typing import Any, Final

from kvstore import errors
from kvstore.base.codes import MAX_STAMPS
from kvstore.client.history_results import Stamp, decode_stamp, fields
from kvstore.client.ops.call import Call, only, read_call
from kvstore.client.results import WatchBatch
from kvstore.client.steps import Sleep, Steps
from kvstore.protocol import MalformedFrame, history

_KEY_BYTES: Final = 512 << 10  # of one request
_PAUSE_SECONDS: Final = 0.1

Version = tuple[bytes, int]


def read_steps(body: bytes, decode: Callable[[list[Any]], Any]) -> Steps[Any]:
    return only(read_call(body, decode))


def stamps_call(versions: Sequence[Version]) -> Call:
    return read_call(history.stamps_body(versions), partial(_decode, len(versions)))


def stamp_and_restore_call(version: Version) -> Call:
    """Gives the stamp, and the time at which the cluster was restored, in milliseconds, or 0."""

    def decode(result: list[Any]) -> tuple[Stamp | None, int]:
        return _decode(1, result)[0], fields([*result, 0], int, int, list, int)[3]

    return read_call(history.stamps_body([version]), decode)


def stamps_steps(versions: Sequence[Version]) -> Steps[list[Stamp | None]]:
    found: list[Stamp | None] = []
    while len(found) < len(versions):
        some = _first(versions[len(found) : len(found) + MAX_STAMPS])
        found += yield stamps_call(some)
    return found


def _first(versions: Iterable[Version]) -> list[Version]:
    """Returns as many as one request takes."""
    some, size_bytes = [], 0
    for version in islice(versions, MAX_STAMPS):
        some.append(version)
        size_bytes += len(version[0])
        if size_bytes >= _KEY_BYTES:
            break
    return some


def _decode(count: int, result: list[Any]) -> list[Stamp | None]:
    items = fields(result, int, int, list)[2]
    if len(items) != count:
        raise MalformedFrame(f"{len(items)} stamps of {count} versions")
    return [None if item is None else decode_stamp(item) for item in items]


class Stamper:
    """The stamps of the batches that wait in the queue of one watch. Owned by its consumer."""

    def __init__(self) -> None:
        self._known: dict[int, Stamp | None] = {}  # by revision: the last answer

    def wanted(self, queue: Sequence[WatchBatch]) -> list[Version]:
        """Returns what to fetch before the first batch can be taken: nothing, or as much as possible."""
        if not queue or not queue[0].events or queue[0].revision in self._known:
            return []
        return _first((batch.events[0].key, batch.revision) for batch in queue if batch.events)

    def fetch(self, versions: list[Version]) -> Steps[None]:
        """Fetches nothing while the cluster does not serve, because a watch outlasts that."""
        if not versions:
            return
        try:
            stamps = yield stamps_call(versions)
        except errors.AssentError as error:
            if not (error.retry_helps or isinstance(error, _OUTAGES)):
                raise
            yield Sleep(_PAUSE_SECONDS)
            return
        self._known = {revision: stamp for (_, revision), stamp in zip(versions, stamps, strict=True)}

    def stamped(self, batch: WatchBatch) -> WatchBatch:
        events = [event._replace(stamp=self._known[batch.revision]) for event in batch.events]
        return WatchBatch(batch.revision, events)


_OUTAGES: Final = (errors.DeadlineExceeded, errors.Unreachable, errors.Expired, errors.ConflictWithLeader)
