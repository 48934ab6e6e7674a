"""The archives that the cluster expects, so that one that has stopped is missed.

May know: the protocol; the time is passed in. An archive is expected from its archiver's first note until an
operator ends that. How far it lags is not stored here, because the archiver tells each node all the time.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

import msgpack

from kvstore.base.codes import MAX_ARCHIVES, OK, TOO_LARGE
from kvstore.protocol.archives import BASE, ExpectedArchive
from kvstore.protocol.snapshot_requests import digest_of
from kvstore.protocol.unpacking import error_result

TOO_MANY: Final = error_result(
    TOO_LARGE, f"the cluster expects {MAX_ARCHIVES} archives already: forget those that have ended"
)
_OF_LOST_CLUSTER: Final = ""  # no note has this name

_pack: Callable[[Any], bytes] = msgpack.Packer().pack


class Notes(NamedTuple):
    """Times are those of the leaders' clocks."""

    every_ms: int
    began_ms: int
    base_ms: int  # 0: only the cluster that this one replaces has written the archive
    verified_ms: int = 0  # 0: never


class Archives:
    """A part of the replicated state."""

    def __init__(self) -> None:
        self.by_name: dict[str, Notes] = {}
        self.forgotten_ms = 0  # when an operator last ended an expectation

    def note(self, revision: int, now_ms: int, name: str, what: int, age_ms: int, every_ms: int) -> bytes:
        known, then_ms = self.by_name.get(name), max(1, now_ms - age_ms)
        if what == BASE:
            if known is None and len(self.by_name) >= MAX_ARCHIVES:
                return TOO_MANY
            self.by_name.pop(_OF_LOST_CLUSTER, None)
            known = known or Notes(every_ms, now_ms, then_ms)
            self.by_name[name] = known._replace(every_ms=every_ms, base_ms=then_ms)
        elif known is not None:
            self.by_name[name] = known._replace(verified_ms=then_ms)
        return _pack((OK, revision, int(name in self.by_name)))

    def forget(self, revision: int, now_ms: int, name: str) -> bytes:
        names = [each for each in self.by_name if each == name or not name]
        for each in names:
            del self.by_name[each]
        if names or not name:
            self.forgotten_ms = now_ms
        return _pack((OK, revision, len(names)))

    def await_new(self) -> None:
        """A restored cluster misses each archive until it has written it. In place of one, any will do."""
        if len(self.by_name) == 1:
            self.by_name = {_OF_LOST_CLUSTER: next(iter(self.by_name.values()))}
        else:
            self.by_name = {name: notes._replace(base_ms=0) for name, notes in self.by_name.items()}

    def status(self, now_ms: int, lags_ms: Mapping[str, int]) -> dict[str, object]:
        """`lags_ms` has the age of each archive that this node has heard of, by the nonce of its archiver.

        A note from the future is as bad as an old one: it would hide a failure until its time has come.
        """
        rows = [
            ExpectedArchive(
                name,
                notes.every_ms,
                abs(now_ms - (notes.base_ms or notes.began_ms)),
                abs(now_ms - (notes.verified_ms or notes.began_ms)),
                notes.verified_ms > 0,
                is_lost := name == _OF_LOST_CLUSTER or not notes.base_ms,
                0 if is_lost else lags_ms.get(digest_of(name).hex(), 0),
            )
            for name, notes in sorted(self.by_name.items())
        ]
        # An archiver tells its lag before the cluster expects its archive, and after that was forgotten.
        best_ms = min(lags_ms.values(), default=0)
        is_forgotten = self.forgotten_ms and now_ms - best_ms <= self.forgotten_ms
        lags = [row.lag_ms for row in rows] or [0 if is_forgotten else best_ms]
        return {"archives": rows, "archive_lag_ms": max(lags) if all(lags) else 0}
