"""Says why a time names no revision, and which revisions there are to choose from.

May know: the history, and the calendar; no clock. Reads of nodes and restores of archives refuse alike.
"""

from datetime import UTC, datetime
from typing import Final, NamedTuple

from kvstore.base.codes import MAX_INTEGER
from kvstore.protocol.history import LOST_TEXT
from kvstore.state_machine.history.history import History

_LAST_SECOND: Final = 253_402_300_799  # of the year 9999


class Doubt(NamedTuple):
    """Why a time names no revision. The state of that time is one of `first_revision` to `last_revision`."""

    text: str
    first_revision: int
    last_revision: int


def doubt_about(history: History, time_ms: int, now_ms: int = 0) -> Doubt | None:
    period = history.doubts.covering(history.stamps, time_ms, now_ms)
    if period is None:
        return None
    last = period.revision
    if not period.reaches_back:  # a clock that has stepped forward may still be ahead by that much
        last = max(last, history.stamps.last_until(2 * period.to_ms - period.from_ms))
    first = min(history.stamps.last_until(period.from_ms - 1), last)
    end = "on" if period.to_ms == MAX_INTEGER else f"to {time_in_words(period.to_ms)}"
    choice = f"revision {first}" if first == last else f"a revision from {first} to {last}"
    text = (
        f"a clock of the cluster was wrong, so times from about {time_in_words(period.from_ms)} {end} may "
        f"name the wrong state. Name {choice} instead; `assent log` shows what each changed"
    )
    return Doubt(text, first, last)


def loss_of(history: History, time_ms: int) -> Doubt | None:
    """Between the last change of a backup and its restore, the former cluster may have had other keys."""
    stamps = history.stamps
    for before, after in history.gaps:
        if before <= stamps.last_until(time_ms) < after and time_ms > stamps.time_of(before):
            text = (
                f"{LOST_TEXT} what was written from {time_in_words(stamps.time_of(before))} to "
                f"{time_in_words(stamps.time_of(after))}. Name revision {before} for the keys of the backup, "
                "or take that time from an archive with `assent revert PATH --from ARCHIVE --to TIME`"
            )
            return Doubt(text, before, after)
    return None


def time_in_words(time_ms: int) -> str:
    return f"{datetime.fromtimestamp(min(time_ms // 1000, _LAST_SECOND), UTC):%Y-%m-%d %H:%M:%S} UTC"
