"""Which backups are kept, and which pieces are merged. Pure: it is given a catalog and the time."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from datetime import datetime
from typing import Final, NamedTuple

from kvstore.archive.catalog import Catalog, Gap, Piece, time_of

MERGED_BYTES: Final = 4 << 20
LEAST_MERGED: Final = 16
MOST_MERGED: Final = 1000
SPAN_PARTS: Final = 7  # the last base of each part stays: for a span of a week, that of each day


class Rotation(NamedTuple):
    """How many snapshots are kept: the newest, and the last one of each of the latest days and weeks."""

    newest: int
    days: int
    weeks: int

    def kept(self, times: Collection[datetime]) -> set[datetime]:
        newest_first = sorted(times, reverse=True)
        last_of_day = {time.date(): time for time in reversed(newest_first)}
        last_of_week = {time.isocalendar()[:2]: time for time in reversed(newest_first)}
        return {
            *newest_first[: self.newest],
            *sorted(last_of_day.values(), reverse=True)[: self.days],
            *sorted(last_of_week.values(), reverse=True)[: self.weeks],
        }


def surplus(catalog: Catalog, rotation: Rotation, span_ms: int, now_ms: int) -> list[str]:
    """Returns the files that neither `rotation` needs, nor a restore of a moment in the last `span_ms`.

    The span ends at the archive's last change, if that is earlier than now. So a clock that jumps ahead
    deletes no change, unless the leader's clock jumps, too.
    """
    last_ms = catalog.pieces[-1].mark.time_ms if catalog.pieces else 0
    begins_ms = min(now_ms, last_ms or now_ms) - span_ms
    floor = max((base for base in catalog.bases if base.mark.time_ms <= begins_ms), default=None)
    floor_index = floor.log_index if floor else 0
    needed = {floor, *catalog.bases[-1:]}
    needed |= {span.bases[0] for span in catalog.spans if span.bases[0].log_index > floor_index}
    # Changes can go only up to a base, so some bases must grow old within the span, whatever `rotation` says.
    later = [base for base in catalog.bases if base.log_index > floor_index]
    needed |= {*{base.mark.time_ms * SPAN_PARTS // span_ms: base for base in later}.values()}
    past = [base for base in catalog.bases if base.mark.time_ms <= now_ms]
    times = rotation.kept({time_of(base.mark.time_ms) for base in past})
    names = [base.name for base in past if base not in needed and time_of(base.mark.time_ms) not in times]
    # The oldest first, so that an interruption leaves no hole.
    old: list[Piece | Gap] = [*catalog.pieces, *catalog.spare, *catalog.gaps]
    old.sort(key=lambda each: each.first_index)
    return names + [each.name for each in old if each.last_index <= floor_index]


def merges(catalog: Catalog) -> Iterator[list[Piece]]:
    """Yields runs of small pieces that are worth one file. No entry is missing within a run."""
    run: list[Piece] = []
    size_bytes = 0
    for piece in catalog.pieces:
        size_bytes += catalog.sizes[piece.name]
        is_full = size_bytes > MERGED_BYTES or len(run) == MOST_MERGED
        if run and (is_full or piece.first_index > run[-1].last_index + 1):
            yield from _worth_merging(run, catalog)
            run, size_bytes = [], catalog.sizes[piece.name]
        run.append(piece)
    yield from _worth_merging(run, catalog)


def _worth_merging(run: list[Piece], catalog: Catalog) -> Iterator[list[Piece]]:
    """A piece is written again only if that at least doubles it, so each entry is written a few times."""
    rest_bytes = sum(catalog.sizes[piece.name] for piece in run)
    for place, piece in enumerate(run[: max(0, len(run) - LEAST_MERGED + 1)]):
        rest_bytes -= catalog.sizes[piece.name]
        if catalog.sizes[piece.name] <= rest_bytes:
            yield run[place:]
            return
