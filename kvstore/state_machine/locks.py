"""Answers TURN and PLACE: whether a contender holds a lock, has a slot or a job, waits, or is gone."""

from itertools import islice
from typing import Any, Final

import msgpack

from kvstore.base.codes import MAX_INTEGER, OK, TOO_LARGE
from kvstore.protocol import KeyValue
from kvstore.protocol.locks import (
    FOLDERS,
    GONE,
    HELD,
    MAX_LINE_KEYS,
    OTHER_SIZE,
    UNCLAIMED,
    WAITING,
    has_place,
    key_of,
    line_of,
)
from kvstore.protocol.recipes import QueueNames
from kvstore.protocol.unpacking import Refused, error_result
from kvstore.state_machine.recipes.jobs import FreeJobs, delayed_jobs, is_free_job
from kvstore.store.store import Store
from kvstore.watch.locks import Line, Lines
from kvstore.watch.places import KnownJobs, Places, jobs_to_count

_DELAYED_JOBS: Final = 32  # a contender further back is woken when those before it leave
TOO_LONG: Final = error_result(TOO_LARGE, f"the lock has more than {MAX_LINE_KEYS} contenders")


def _count(store: Store, name: bytes) -> int:
    return sum(len(store.contenders.of(name + folder)) for folder in FOLDERS)


def keys_of_look(store: Store, lines: Lines, name: bytes) -> int:
    line = lines.by_name.get(name)
    return 1 if line is not None and line.is_known else 1 + _count(store, name)


def keys_of_place(store: Store, lines: Lines, read: list[Any]) -> int:
    _, name, size, _, token, _ = read
    line = lines.by_name.get(line_of(name, size))
    if line is None or line.places is None:
        count = _count(store, line_of(name, size))
        return 1 + count + (0 if size else jobs_to_count(count))
    return 1 if size else 1 + _known_jobs(line).cost(line.places.count_before(token))


def look(store: Store, lines: Lines, read: list[Any]) -> bytes:
    _, name, folder, lease, token, _ = read
    key, state = key_of(name, folder, lease), GONE
    if has_place(store.get(key), lease, token):
        if (line := _line(store, lines, name)) is None:
            return TOO_LONG
        state = HELD if line.has_turn(key, token) else WAITING
    result: bytes = msgpack.packb((OK, store.revision, state))
    return result


def look_at_place(store: Store, lines: Lines, free_jobs: FreeJobs, read: list[Any], now_ms: int) -> bytes:
    """A contender has its turn if fewer are before it than there are slots, or free jobs."""
    _, name, size, lease, token, _ = read
    found = GONE, 0
    if has_place(store.get(key_of(line_of(name, size), 0, lease)), lease, token):
        if (line := _line(store, lines, line_of(name, size))) is None:
            return TOO_LONG
        if line.places is None:
            line.places = Places(_contenders(store, line.name), line.waiters)
        before, names = line.places.count_before(token), QueueNames(name)
        try:
            if size:
                found = _slot(line.places, before, size)
            else:
                free = _count_free(store, free_jobs, names, _known_jobs(line), before)
                found = _job(store, names, free, before, now_ms)
        except Refused as refused:
            return refused.result
    result: bytes = msgpack.packb((OK, store.revision, *found))
    return result


def _slot(places: Places, before: int, size: int) -> tuple[int, int]:
    """A contender with another size holds a slot if it has put its key again. Otherwise it will get one, or
    be refused and leave. One without a size wants a lock, which it shares with nobody."""
    if holder := places.other_among(min(before, size), size, is_confirmed=True):
        return OTHER_SIZE, min(holder.size, MAX_INTEGER)
    return WAITING if before >= size or places.other_among(before, size) else HELD, 0


def _known_jobs(line: Line) -> KnownJobs:
    return line.jobs if line.sources else KnownJobs()


def _count_free(store: Store, free_jobs: FreeJobs, names: QueueNames, known: KnownJobs, before: int) -> int:
    """Returns the number of free jobs, or any number above `before` if there are more. Raises Refused."""
    known.free -= known.changed
    known.free.update(key for key in known.changed if is_free_job(store, names, key))
    known.changed.clear()
    if len(known.free) <= before and not known.is_all:
        known.free = set()
        try:
            known.free.update(islice(free_jobs.of(store, names), jobs_to_count(before)))
            known.is_all = len(known.free) < jobs_to_count(before)
        except Refused:
            if len(known.free) <= before:  # otherwise only the jobs for later looks were too far away
                raise
    return len(known.free)


def _job(store: Store, names: QueueNames, free: int, before: int, now_ms: int) -> tuple[int, int]:
    """Gives the free jobs to those in line, one each, and then the delayed ones."""
    if free > before:
        return HELD, 0
    state = UNCLAIMED if free else WAITING
    for rank, key in enumerate(islice(delayed_jobs(store, names), _DELAYED_JOBS), free):
        due_ms = max(0, names.due_and_id(key)[0] - now_ms)
        if rank == before:
            return (state, due_ms) if due_ms else (HELD, 0)
        state = state if due_ms else UNCLAIMED
    return state, 0


def _line(store: Store, lines: Lines, name: bytes) -> Line | None:
    """Returns None if it is too long."""
    if (line := lines.by_name.get(name)) is None:
        line = Line(name)
    if not line.is_known:
        if _count(store, name) > MAX_LINE_KEYS:
            return None
        line.fill(_contenders(store, name))
    return line


def _contenders(store: Store, name: bytes) -> list[KeyValue]:
    return store.records_of(sorted(key for each in FOLDERS for key in store.contenders.of(name + each)))
