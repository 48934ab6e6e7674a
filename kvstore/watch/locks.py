"""The lines of the locks for which requests wait at this node, and which request a change wakes.

Nothing here is replicated. A line is a cache of the store: it is read once, follows the changes, and ends
with its last waiter, or a little later if it is long. So a hand-over costs the same for any number of
contenders.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterable
from math import inf
from operator import itemgetter
from typing import Final, Protocol

from kvstore.base.codes import MAX_INTEGER
from kvstore.protocol import KeyValue
from kvstore.protocol.fields import CREATE_REVISION, KEY
from kvstore.protocol.locks import FOLDERS, OF_READERS, is_contender
from kvstore.protocol.recipes import CLAIM
from kvstore.store.versions import Change, change_versions
from kvstore.watch.places import KnownJobs, Places

_LONG_KEYS: Final = 32  # reading more costs more than a request
_IDLE_SWEEPS: Final = 10  # for which a long line stays without waiters, who mostly ask again at once


class Waiter(Protocol):
    name: bytes
    key: bytes
    sources: tuple[bytes, ...]  # the folders of the jobs that it waits for


class Line:
    """The contenders for one name, each with its token, the oldest first."""

    def __init__(self, name: bytes) -> None:
        self.name = name
        self.is_known = False  # False: the next look has to read the store
        self.waiters: dict[bytes, dict[Waiter, None]] = {}  # by key; none is empty
        self.is_long = False  # it is dear to read
        self.places: Places | None = None  # made by the first look for a slot or a job
        self.sources: tuple[bytes, ...] = ()
        self.jobs = KnownJobs()  # follows the changes only if there are sources
        self._readers = name + b"/" + OF_READERS
        self._all: OrderedDict[bytes, int] = OrderedDict()
        self._writers: OrderedDict[bytes, int] = OrderedDict()
        # The writers and the readers whose turn has not come. Each leaves once, so it is woken once.
        self._behind: tuple[OrderedDict[bytes, int], ...] = OrderedDict(), OrderedDict()

    def __len__(self) -> int:
        return len(self._all)

    def forget(self) -> None:
        self.is_known, self.places, self.jobs = False, None, KnownJobs()

    def fill(self, contenders: Iterable[KeyValue]) -> None:
        for tokens in self._all, self._writers, *self._behind:
            tokens.clear()
        for key, token in sorted(map(itemgetter(KEY, CREATE_REVISION), contenders), key=itemgetter(1)):
            self._append(key, token)
        self.is_known = True

    def _append(self, key: bytes, token: int) -> None:
        self._all[key] = token
        self.is_long |= len(self._all) > _LONG_KEYS
        if not (is_reader := key.startswith(self._readers)):
            self._writers[key] = token
        if not self.has_turn(key, token):
            self._behind[is_reader][key] = token

    def has_turn(self, key: bytes, token: int) -> bool:
        return token <= _first(self._writers if key.startswith(self._readers) else self._all)

    def next_waiters(self, after_token: int = 0) -> dict[Waiter, None]:
        """Returns the first in line that waits here, if it is behind that token. Each answer wakes the next.

        So a change wakes one more waiter than it serves, however many wait.
        """
        first = None if self.places is None else self.places.first_waiting()
        return self.waiters[first.key] if first and first.token > after_token else {}

    def follow(self, version: KeyValue) -> Iterable[bytes]:
        """Takes a change of a key in one of its folders. Returns the keys whose state may have changed."""
        key = version[KEY]
        if not self.is_known:
            return ()  # each of its waiters is about to look
        if is_contender(self.name, version):
            token = version[CREATE_REVISION]
            if key not in self._all:
                if token < next(reversed(self._all.values()), 0):  # an old key has got the lease of its name
                    self.forget()
                    return self.waiters
                self._append(key, token)
            if self.places is not None:
                self.places.put(version)
            return (key,)  # it may have another lease now, whose decimal digits are the same
        if key not in self._all:
            return ()
        for tokens in self._all, self._writers, *self._behind:
            tokens.pop(key, None)
        if self.places is not None:
            self.places.discard(key)
        changed = [key]
        for behind in self._behind:
            while behind and self.has_turn(*next(iter(behind.items()))):
                changed.append(behind.popitem(last=False)[0])
        return changed


def _first(tokens: OrderedDict[bytes, int]) -> float:
    return next(iter(tokens.values()), inf)


class Lines:
    """Owned by the watch hub. The gateway adds and removes the waiters, and empties `woken`."""

    def __init__(self, on_breadth: Callable[[], None]) -> None:
        self._on_breadth = on_breadth
        self.by_name: dict[bytes, Line] = {}
        self._by_folder: dict[bytes, list[Line]] = {}
        self._by_source: dict[bytes, Line] = {}
        self.woken: dict[Waiter, None] = {}  # they stay in their lines
        self._idle: dict[Line, int] = {}  # those without waiters, and how many sweeps they have seen

    def add(self, waiter: Waiter) -> None:
        if (line := self.by_name.get(waiter.name)) is None:
            line = self.by_name[waiter.name] = Line(waiter.name)
            for folder in FOLDERS:
                self._by_folder.setdefault(line.name + folder, []).append(line)
            if len(self.by_name) == 1:
                self._on_breadth()
        self._idle.pop(line, None)
        if waiter.sources and not line.sources:
            line.sources = waiter.sources
            self._by_source.update(dict.fromkeys(line.sources, line))
        line.waiters.setdefault(waiter.key, {})[waiter] = None
        if line.places is not None:
            line.places.note_waiting(waiter.key)

    def remove(self, waiter: Waiter) -> None:
        line = self.by_name[waiter.name]
        self.woken.pop(waiter, None)
        del line.waiters[waiter.key][waiter]
        if not line.waiters[waiter.key]:
            del line.waiters[waiter.key]
            if line.places is not None:
                line.places.note_waiting(waiter.key)
                self.woken.update(line.next_waiters())
        if not line.waiters:
            if line.is_long:
                self._idle[line] = 0
            else:
                self._drop(line)

    def sweep(self) -> None:
        """Called about once a second."""
        for line, sweeps in list(self._idle.items()):
            self._idle[line] = sweeps + 1
            if sweeps >= _IDLE_SWEEPS:
                del self._idle[line]
                self._drop(line)

    def _drop(self, line: Line) -> None:
        del self.by_name[line.name]
        for folder in line.sources:
            del self._by_source[folder]
        for folder in FOLDERS:
            (lines := self._by_folder[line.name + folder]).remove(line)
            if not lines:
                del self._by_folder[line.name + folder]
        if not self.by_name:
            self._on_breadth()

    def feed(self, changes: list[Change]) -> None:
        oldest: dict[Line, int] = {}  # the lowest token that has changed in a line of slots or workers
        for change in changes:
            for version in change_versions(change):
                for line in self._by_folder.get(version[KEY].rpartition(b"/")[0], ()):
                    for key in line.follow(version):
                        self.woken.update(line.waiters.get(key, ()))
                    if line.places is not None:
                        oldest[line] = min(version[CREATE_REVISION], oldest.get(line, MAX_INTEGER))
                if self._by_source and (freed := self._note_job(version)) is not None:
                    oldest[freed] = 0
        for line, token in oldest.items():
            self.woken.update(line.next_waiters(token))

    def _note_job(self, version: KeyValue) -> Line | None:
        """Returns the line of workers if a job may be free, because it is put, or its claim is deleted."""
        key, is_put = version[KEY], version[CREATE_REVISION] != 0
        job = key.removesuffix(CLAIM)
        if (line := self._by_source.get(job.rpartition(b"/")[0])) is None:
            return None
        line.jobs.note(job, len(line))
        return line if is_put != key.endswith(CLAIM) else None

    def wake_all(self) -> None:
        """The store was replaced, or rights have changed."""
        for line in self.by_name.values():
            line.forget()
            for waiters in line.waiters.values():
                self.woken.update(waiters)
