"""Which backups are kept, and which log files are merged. Pure: it is given a catalog and the time."""

from collections.abc import Collection, Iterator
from datetime import datetime
from typing import Final, NamedTuple

from kvstore.archive.catalog import Base, Catalog, Gap, LogFile, time_of
from kvstore.archive.policy import Policy

MERGED_BYTES: Final = 4 << 20
MIN_MERGED: Final = 16
MAX_MERGED: Final = 1000
SPAN_PARTS: Final = 7  # the last base of each part stays: for a span of a week, that of each day
LONG_STEP_MS: Final = 3_600_000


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


def surplus(catalog: Catalog, policy: Policy, now_ms: int) -> list[str]:
    """Returns the files that `policy` does not keep.

    Only the order of the log and the archivers' clocks count, and never the history's time.
    """
    span_ms, times = 1000 * policy.keep_changes, _times(catalog.bases, now_ms)
    floor = _floor(times, policy, now_ms)
    floor_index = floor.log_index if floor else 0
    needed = {floor, *catalog.bases[-policy.keep :]}
    needed |= {span.bases[0] for span in catalog.spans if span.bases[0].log_index > floor_index}
    # Changes can go only up to a base, so some bases must grow old within the span, whatever else is kept.
    later = [base for base in catalog.bases if base.log_index > floor_index]
    needed |= {*{times[base] * SPAN_PARTS // span_ms: base for base in later}.values()}
    # Either the names from the future are wrong or the clock is. So they get days and weeks of their own.
    for is_past in (True, False):
        named = {
            time_of(each.mark.time_ms): each for each in times if (each.mark.time_ms <= now_ms) == is_past
        }
        needed |= {named[time] for time in Rotation(0, policy.keep_daily, policy.keep_weekly).kept(named)}
    names = [base.name for base in catalog.bases if base not in needed]
    # The oldest first, so that an interruption leaves no hole.
    old: list[LogFile | Gap] = [*catalog.log_files, *catalog.spare, *catalog.gaps]
    old.sort(key=lambda each: each.first_index)
    return names + [each.name for each in old if each.last_index <= floor_index]


def _times(bases: list[Base], now_ms: int) -> dict[Base, int]:
    """Returns when each base was taken at the latest, in the order of the log, in which no time goes back.

    A base with a name from the future is as old as the next one.
    """
    past, latest_ms = {}, 0
    for base in bases:
        if base.mark.time_ms <= now_ms:
            past[base] = latest_ms = max(latest_ms, base.mark.time_ms)
    times, next_ms = {}, now_ms
    for base in reversed(bases):
        times[base] = next_ms = past.get(base, next_ms)
    return dict(reversed(times.items()))


def _floor(times: dict[Base, int], policy: Policy, now_ms: int) -> Base | None:
    """Returns the last base from before the span of time whose changes are kept.

    A step from one base to the next counts only for as long as it can be while an archiver works. So a clock
    that jumps ahead costs a part of the changes at most.
    """
    span_ms = 1000 * policy.keep_changes
    longest_ms = max(2 * span_ms // SPAN_PARTS, 2000 * policy.every, LONG_STEP_MS)
    age_ms, next_ms = 0, now_ms
    for base, time_ms in reversed(times.items()):
        age_ms, next_ms = age_ms + min(next_ms - time_ms, longest_ms), time_ms
        if age_ms >= span_ms:
            return base
    return None


def merges(catalog: Catalog) -> Iterator[list[LogFile]]:
    """Yields runs of small log files that are worth one file. No entry is missing within a run."""
    run: list[LogFile] = []
    size_bytes = 0
    for log_file in catalog.log_files:
        size_bytes += catalog.sizes[log_file.name]
        is_full = size_bytes > MERGED_BYTES or len(run) == MAX_MERGED
        if run and (is_full or log_file.first_index > run[-1].last_index + 1):
            yield from _worth_merging(run, catalog)
            run, size_bytes = [], catalog.sizes[log_file.name]
        run.append(log_file)
    yield from _worth_merging(run, catalog)


def _worth_merging(run: list[LogFile], catalog: Catalog) -> Iterator[list[LogFile]]:
    """A log file is written again only if that at least doubles it, so each entry is written a few times."""
    rest_bytes = sum(catalog.sizes[log_file.name] for log_file in run)
    for storage, log_file in enumerate(run[: max(0, len(run) - MIN_MERGED + 1)]):
        rest_bytes -= catalog.sizes[log_file.name]
        if catalog.sizes[log_file.name] <= rest_bytes:
            yield run[storage:]
            return
