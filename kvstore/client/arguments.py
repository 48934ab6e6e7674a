"""Describes a wrong argument: its name, the value received, and what was expected.

May know: nothing but values. Nothing here is called for arguments that are right, except when an object is
made.
"""

import reprlib
from collections.abc import Callable
from datetime import timedelta
from typing import Final
lazy from inspect import isasyncgenfunction, iscoroutinefunction, isgeneratorfunction

from kvstore.base.durations import seconds_of

type Seconds = float | str | timedelta

_SECONDS: Final = 'a number of seconds, a timedelta, or a text such as "5m"'

_quoting: Final = reprlib.Repr()
_quoting.maxstring = _quoting.maxother = 60


def wrong(name: str, value: object, expected: str) -> str:
    got = "None" if value is None else f"{type(value).__name__} {_quoting.repr(value)}"
    return f"{name}: expected {expected}, got {got}"


def to_seconds(name: str, given: Seconds) -> float:
    """Accepts a timedelta, a text such as "5m", and any number, including those of other libraries."""
    try:
        seconds = seconds_of(given)
        is_number = seconds + 0.0 == seconds
    except TypeError:
        raise TypeError(wrong(name, given, _SECONDS)) from None
    except ValueError as error:
        raise ValueError(f"{name}: {_quoting.repr(given)} {error}") from None
    if not is_number:
        raise ValueError(wrong(name, given, _SECONDS))
    return seconds


def check_function(name: str, function: Callable[..., object] | None, *, may_be_awaited: bool = True) -> None:
    """Refuses a coroutine function if nobody would await it, because then its body never runs."""
    if function is None:
        return
    if not callable(function):
        raise TypeError(wrong(name, function, "a function"))

    bodies = function, type(function).__call__
    if any(map(isgeneratorfunction, bodies)) or any(map(isasyncgenfunction, bodies)):
        raise TypeError(wrong(name, function, "a plain function, since nothing would run a generator"))
    if not may_be_awaited and any(map(iscoroutinefunction, bodies)):
        raise TypeError(wrong(name, function, "a function that nobody has to await, or an AsyncClient"))
