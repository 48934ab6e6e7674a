"""Answers TURN and PLACE: whether a contender holds a lock, has a slot or a job, waits, or is gone."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import Any, Final

import msgpack

from kvstore.base.codes import MAX_INTEGER, OK, TOO_LARGE
from kvstore.protocol.fields import VALUE, VERSION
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
    size_in,
)
from kvstore.protocol.recipes import QueueNames
from kvstore.protocol.unpacking import Refused, error_result
from kvstore.state_machine.recipes.jobs import FreeJobs, delayed_jobs
from kvstore.store.store import Store
from kvstore.watch.locks import Line, Lines

_DELAYED_JOBS: Final = 32  # a contender further back is woken when those before it leave
TOO_LONG: Final = error_result(TOO_LARGE, f"the lock has more than {MAX_LINE_KEYS} contenders")


def _count(store: Store, name: bytes) -> int:
    return sum(len(store.contenders.of(name + folder)) for folder in FOLDERS)


def keys_of_look(store: Store, lines: Lines, name: bytes) -> int:
    line = lines.by_name.get(name)
    return 1 if line is not None and line.is_known else 1 + _count(store, name)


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
        before = line.before(token)
        try:
            found = _slot(store, before, size) if size else _job(store, free_jobs, name, before, now_ms)
        except Refused as refused:
            return refused.result
    result: bytes = msgpack.packb((OK, store.revision, *found))
    return result


def _slot(store: Store, before: Iterator[bytes], size: int) -> tuple[int, int]:
    """A contender with another size holds a slot if it has put its key again. Otherwise it will get one, or
    be refused and leave. One without a size wants a lock, which it shares with nobody."""
    state = HELD
    for count, record in enumerate(filter(None, map(store.get, islice(before, size))), 1):
        named = size_in(record[VALUE])
        if named and named != size and record[VERSION] > 1:
            return OTHER_SIZE, min(named, MAX_INTEGER)
        if named != size or count == size:
            state = WAITING
    return state, 0


def _job(
    store: Store, free_jobs: FreeJobs, name: bytes, before: Iterator[bytes], now_ms: int
) -> tuple[int, int]:
    """Gives the free jobs to those in line, one each, and then the delayed ones."""
    state, names = WAITING, QueueNames(name)
    for _ in free_jobs.of(store, names):
        if next(before, None) is None:
            return HELD, 0
        state = UNCLAIMED
    for key in islice(delayed_jobs(store, names), _DELAYED_JOBS):
        due_ms = max(0, names.due_and_id(key)[0] - now_ms)
        if next(before, None) is None:
            return (state, due_ms) if due_ms else (HELD, 0)
        state = state if due_ms else UNCLAIMED
    return state, 0


def _line(store: Store, lines: Lines, name: bytes) -> Line | None:
    """Returns None if it is too long."""
    line = lines.by_name.get(name) or Line(name)
    if not line.is_known:
        if _count(store, name) > MAX_LINE_KEYS:
            return None
        keys = sorted(key for each in FOLDERS for key in store.contenders.of(name + each))
        line.fill(store.records_of(keys))
    return line
