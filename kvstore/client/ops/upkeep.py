"""The requests of cluster version 4: pins, delayed bounds of kept paths, the history's time, and archives.

May know: calls and steps. Paths are in normal form. The steps raise UpgradeNeeded beside an older member.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from kvstore.client.ops.call import Call
from kvstore.client.ops.upgrades import once_upgraded
from kvstore.client.steps import Steps
from kvstore.protocol import MalformedFrame, archives, history, is_integer
from kvstore.protocol_codes import MAX_PIN_SECONDS, READ, WRITE


class Discarded(NamedTuple):
    """What other bounds would cost a kept path."""

    kept_revisions: int
    revisions: int
    size_bytes: int


def pin_call(first_key: bytes, last_key: bytes, revision: int, seconds: int = MAX_PIN_SECONDS) -> Call:
    """Keeps the keys from the first to the last readable as of a revision. `seconds` 0 ends this user's pin
    of that revision, if there is one. Nodes of version 0.3 refuse this call."""
    return _write_call(history.pin_body, 0, first_key, last_key, revision, seconds)


def keep_later_steps(path: bytes, seconds: int, max_bytes: int, after_seconds: int) -> Steps[bool]:
    """`seconds` 0 releases the path, and `max_bytes` 0 leaves that bound. Returns whether it was kept."""
    [was_kept] = yield from _write(history.keep_later_body, 1, path, seconds, max_bytes, after_seconds)
    return bool(was_kept)


def would_drop_steps(path: bytes, seconds: int, max_bytes: int) -> Steps[Discarded]:
    def make_call() -> Call:
        body = history.would_drop_body(path, seconds, max_bytes)
        call = Call(READ, partial(_numbers, 3), len(body))
        call.body = body
        return call

    return Discarded(*(yield from once_upgraded(make_call, 4)))


def set_time_steps() -> Steps[tuple[int, int]]:
    """Sets the history's time back to the cluster's clock. Returns it before and after, in milliseconds."""
    before_ms, after_ms = yield from _write(history.set_time_body, 2)
    return before_ms, after_ms


def note_base_steps(name: str, age_seconds: float, every_seconds: float) -> Steps[None]:
    """Makes the cluster expect an archive, and tells the age of its newest base backup and their interval."""
    times = (max(0, int(seconds * 1000)) for seconds in (age_seconds, every_seconds))
    yield from _write(archives.note_body, 1, name, archives.BASE, *times)


def note_verified_steps(name: str) -> Steps[bool]:
    """Tells that an archive was found sound just now. Returns whether the cluster expects it."""
    [is_expected] = yield from _write(archives.note_body, 1, name, archives.VERIFIED, 0, 0)
    return bool(is_expected)


def forget_archive_steps(name: str = "") -> Steps[int]:
    """Ends the expectation of one archive, or of all. Returns how many were expected."""
    [count] = yield from _write(archives.forget_body, 1, name)
    return count


def confirm_users_steps() -> Steps[bool]:
    """Ends the alarm about the users of a restored backup. Returns whether they were unconfirmed."""
    [was_unconfirmed] = yield from _write(archives.confirm_users_body, 1)
    return bool(was_unconfirmed)


def _write(body: Callable[..., bytes], count: int, *given: Any) -> Steps[list[int]]:
    return once_upgraded(partial(_write_call, body, count, *given), 4)


def _write_call(body: Callable[..., bytes], count: int, *given: Any) -> Call:
    """Its result is the first `count` numbers behind the revision."""

    def encode(session_id: int, sequence: int, below: int, *_: bytes, flags: int) -> bytes:
        return body(session_id, sequence, below, *given)

    call = Call(WRITE, partial(_numbers, count), 32 + len(body(0, 0, 0, *given)))
    call.encode = encode
    return call


def _numbers(count: int, result: list[Any]) -> list[int]:
    numbers = result[2 : 2 + count]
    if len(numbers) < count or not all(map(is_integer, numbers)):
        raise MalformedFrame("a result has something else where an integer belongs")
    return numbers
