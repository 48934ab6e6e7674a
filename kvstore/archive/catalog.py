"""What an archive has, as the names of its files tell. Pure: it is given the names, and reads no file.

    base-INDEX-rREVISION-TIME           a backup file with the state after the log entry INDEX
    changes-FIRST-LAST-rREVISION-TIME   a *log file*: the log entries from FIRST to LAST (`log_file.py`)
    gap-FIRST-LAST                      empty; no node had these entries any more when the archiver asked
    forked                              empty; an archiver has met nodes with another log (`fork.py`)
    disputed                            a sentence; archivers of two different logs have written here
    heartbeat                           changes while the cluster is alive (`heartbeat.py`)

Log files may overlap, because two archivers may run, and small log files are merged. They must agree where
they do (`overlaps.py`). A *span* is a base and all that follows it without a hole: each revision in it can be
restored.
"""

import re
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime, timedelta
from typing import Final, NamedTuple

FORKED_NAME: Final = "forked"
DISPUTED_NAME: Final = "disputed"
PREFIXES: Final = ("base-", "changes-", "gap-")
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_LATEST_MS: Final = 253_370_764_800_000  # the year 9999: a wrong clock must not make a name unreadable
_NUMBER: Final = "([0-9]{1,19})"
_MARK: Final = rf"r{_NUMBER}-([0-9]{{8}}T[0-9]{{6}}\.[0-9]{{3}}Z)"
_BASE: Final = re.compile(f"base-{_NUMBER}-{_MARK}")
_LOG_FILE: Final = re.compile(f"changes-{_NUMBER}-{_NUMBER}-{_MARK}")
_GAP: Final = re.compile(f"gap-{_NUMBER}-{_NUMBER}")


def time_of(time_ms: int) -> datetime:
    return _EPOCH + timedelta(milliseconds=min(time_ms, _LATEST_MS))


def ms_of(time: datetime) -> int:
    return (time - _EPOCH) // timedelta(milliseconds=1)


class Mark(NamedTuple):
    """A revision and a time that the store had reached."""

    revision: int = 0
    time_ms: int = 0  # 0: the cluster recorded no times

    @property
    def name(self) -> str:
        time = time_of(self.time_ms)
        return f"r{self.revision}-{time:%Y%m%dT%H%M%S}.{time.microsecond // 1000:03d}Z"

    @property
    def rounded_up(self) -> Mark:
        """For the start of a span: times are shown in whole seconds, and each shown one must be in it."""
        return self._replace(time_ms=-(-self.time_ms // 1000) * 1000)

    def __str__(self) -> str:
        time = f"{time_of(self.time_ms).astimezone():%Y-%m-%d %H:%M:%S %z}"
        return f"revision {self.revision}" + (f" as of {time}" if self.time_ms else "")


class Base(NamedTuple):
    log_index: int
    mark: Mark  # its revision, and when it was taken. Release 0.3 wrote the history's time if that was later

    @property
    def name(self) -> str:
        return f"base-{self.log_index:012d}-{self.mark.name}"


class LogFile(NamedTuple):
    first_index: int
    last_index: int
    mark: Mark  # after its last entry. While an archiver catches up, it knows only an earlier one

    @property
    def name(self) -> str:
        return f"changes-{self.first_index:012d}-{self.last_index:012d}-{self.mark.name}"


class Gap(NamedTuple):
    first_index: int
    last_index: int

    @property
    def name(self) -> str:
        return f"gap-{self.first_index:012d}-{self.last_index:012d}"


class Span(NamedTuple):
    bases: list[Base]  # the oldest first
    last_index: int
    end: Mark

    @property
    def start(self) -> Mark:
        return self.bases[0].mark

    @property
    def last_time_ms(self) -> int:
        """Times are shown in whole seconds, so a span that has none, such as a lone base, gets the next."""
        return max(self.end.time_ms, self.start.rounded_up.time_ms)


def parse_name(name: str) -> Base | LogFile | Gap | None:
    """Returns None for a file that is not the archive's."""
    found: Base | LogFile | Gap | None = None
    try:
        if match := _BASE.fullmatch(name):
            found = Base(int(match[1]), _mark(match[2], match[3]))
        elif match := _LOG_FILE.fullmatch(name):
            found = LogFile(int(match[1]), int(match[2]), _mark(match[3], match[4]))
        elif match := _GAP.fullmatch(name):
            found = Gap(int(match[1]), int(match[2]))
    except ValueError:
        return None
    if isinstance(found, LogFile | Gap) and not 0 < found.first_index <= found.last_index:
        return None
    return found if found is not None and found.name == name else None


def _mark(revision: str, time: str) -> Mark:
    return Mark(int(revision), ms_of(datetime.fromisoformat(time)))


class Catalog:
    """The files of an archive at one moment. Never changes."""

    def __init__(self, sizes: Mapping[str, int]) -> None:
        self.sizes = sizes
        found = list(map(parse_name, sizes))
        self.bases = sorted(each for each in found if isinstance(each, Base))
        self.gaps = sorted(each for each in found if isinstance(each, Gap))
        log_files = [each for each in found if isinstance(each, LogFile)]
        self.log_files: list[LogFile] = []  # each begins and ends later than the one before
        self.spare: list[LogFile] = []  # those whose entries are all in one of the others
        # Each file that begins within an earlier one, behind the earlier one that reaches furthest.
        self.overlaps: list[tuple[LogFile, LogFile]] = []
        for log_file in sorted(
            log_files, key=lambda each: (each.first_index, -each.last_index, -each.mark.revision)
        ):
            if self.log_files and log_file.first_index <= self.log_files[-1].last_index:
                self.overlaps.append((self.log_files[-1], log_file))
            is_spare = self.log_files and log_file.last_index <= self.log_files[-1].last_index
            (self.spare if is_spare else self.log_files).append(log_file)
        ends = [base.log_index for base in self.bases] + [log_file.last_index for log_file in log_files]
        self.last_index = max(ends, default=0)
        self.known_index = max([self.last_index, *(gap.last_index for gap in self.gaps)])  # saved or not
        self.spans = list(self._spans())
        self.has_met_fork = FORKED_NAME in sizes

    @property
    def restorable_index(self) -> int:
        """The last entry that can be restored; 0 if there is none. It is `last_index` unless one is
        missing."""
        return self.spans[-1].last_index if self.spans else 0

    def index_before(self, base: Base) -> int:
        """Returns the index of the base before this one, or 0."""
        return max((each.log_index for each in self.bases if each.log_index < base.log_index), default=0)

    def chain(self, index: int) -> list[LogFile]:
        """Returns the log files that have the entries behind `index`, up to the first that is missing."""
        found = []
        for log_file in self.log_files:
            if log_file.first_index > index + 1:
                break
            if log_file.last_index > index:
                found.append(log_file)
                index = log_file.last_index
        return found

    def _spans(self) -> Iterator[Span]:
        storage = 0
        while storage < len(self.bases):
            chain = self.chain(self.bases[storage].log_index)
            last_index = chain[-1].last_index if chain else self.bases[storage].log_index
            bases = [base for base in self.bases[storage:] if base.log_index <= last_index]
            # Only the last ones count: an earlier time may be from a clock that was ahead.
            marks = [bases[-1].mark, *(each.mark for each in chain[-1:])]
            revision = max([each.mark.revision for each in bases] + [each.mark.revision for each in chain])
            yield Span(bases, last_index, Mark(revision, max(mark.time_ms for mark in marks)))
            storage += len(bases)

    def lost(self) -> list[Gap]:
        """Returns the entries that were in the archive, as the log files before and behind them show."""
        known: list[LogFile | Gap] = [*self.log_files, *self.gaps]
        known.sort(key=lambda each: each.first_index)
        found, index = [], 0
        for each in known:
            # Before the first base, two archivers may have begun at different entries.
            if 0 < index < each.first_index - 1 > self.bases[0].log_index:
                found.append(Gap(index + 1, each.first_index - 1))
            index = max(index, each.last_index)
        return found
