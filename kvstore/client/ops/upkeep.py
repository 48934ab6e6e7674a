"""The requests of cluster version 4: pins, delayed bounds of kept paths, the history's time, and archives.

May know: calls and steps. Paths are in normal form. Below that version, writes raise UpgradeNeeded.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

from kvstore.base import codes
from kvstore.base.codes import MAX_PIN_SECONDS
from kvstore.client.ops.call import Call, read_call, write_call
from kvstore.client.ops.upgrades import write_steps
from kvstore.client.steps import Steps
from kvstore.protocol import MalformedFrame, archives, history, is_integer


class Discarded(NamedTuple):
    """What other bounds would cost a kept path."""

    kept_revisions: int
    revisions: int
    size_bytes: int


def pin_call(first_key: bytes, last_key: bytes, revision: int, seconds: int = MAX_PIN_SECONDS) -> Call:
    """Keeps the keys from the first to the last readable as of a revision. `seconds` 0 ends this user's pin
    of that revision, if there is one."""
    return write_call(codes.PIN_HISTORY, _numbers(0), first_key, last_key, revision, seconds)


def keep_later_steps(path: bytes, seconds: int, max_bytes: int, after_seconds: int) -> Steps[bool]:
    """`seconds` 0 releases the path, and `max_bytes` 0 leaves that bound. Returns whether it was kept."""
    [was_kept] = yield from write_steps(
        codes.KEEP_LATER, _numbers(1), path, seconds, max_bytes, after_seconds
    )
    return bool(was_kept)


def would_drop_steps(path: bytes, seconds: int, max_bytes: int) -> Steps[Discarded]:
    body = history.would_drop_body(path, seconds, max_bytes)
    return Discarded(*(yield read_call(body, _numbers(3))))


def set_time_steps() -> Steps[tuple[int, int]]:
    """Sets the history's time back to the cluster's clock. Returns it before and after, in milliseconds."""
    before_ms, after_ms = yield from write_steps(codes.SET_TIME, _numbers(2))
    return before_ms, after_ms


def note_base_steps(name: str, age_seconds: float, every_seconds: float) -> Steps[None]:
    """Makes the cluster expect an archive, and tells the age of its newest base backup and their interval."""
    times = (max(0, int(seconds * 1000)) for seconds in (age_seconds, every_seconds))
    yield from write_steps(codes.NOTE_ARCHIVE, _numbers(1), name, archives.BASE, *times)


def note_verified_steps(name: str) -> Steps[bool]:
    """Tells that an archive was found sound just now. Returns whether the cluster expects it."""
    [is_expected] = yield from write_steps(codes.NOTE_ARCHIVE, _numbers(1), name, archives.VERIFIED, 0, 0)
    return bool(is_expected)


def forget_archive_steps(name: str = "") -> Steps[int]:
    """Ends the expectation of one archive, or of all. Returns how many were expected."""
    [count] = yield from write_steps(codes.FORGET_ARCHIVE, _numbers(1), name)
    return int(count)


def confirm_users_steps() -> Steps[bool]:
    """Ends the alarm about the users of a restored backup. Returns whether they were unconfirmed."""
    [was_unconfirmed] = yield from write_steps(codes.CONFIRM_USERS, _numbers(1))
    return bool(was_unconfirmed)


def _numbers(count: int) -> Callable[[list[Any]], list[int]]:
    """Returns a decoder for the first `count` numbers behind the revision."""

    def decode(result: list[Any]) -> list[int]:
        numbers = result[2 : 2 + count]
        if len(numbers) < count or not all(map(is_integer, numbers)):
            raise MalformedFrame("a result has something else where an integer belongs")
        return numbers

    return decode
