"""A decorator that runs each call of a function in a `with` block: `@client.lock("/report")`.

Knows functions and coroutine functions, and nothing of what the block holds.
"""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable
from typing import Any, TypeVar

Function = TypeVar("Function", bound=Callable[..., Any])


def _finished(result: Any) -> Any:
    """Refuses work that would only begin after the block. A generator expression usually just hands out what
    was computed, and released programs return such."""
    is_lazy = inspect.isgenerator(result) and result.__name__ != "<genexpr>"
    if is_lazy or inspect.iscoroutine(result) or inspect.isasyncgen(result):
        if inspect.iscoroutine(result):
            result.close()
        raise TypeError(
            f"{result.__qualname__}() was returned, and would run after the lock is released: enter the "
            "block within that function"
        )
    return result


def around(block: Any, function: Function, *, is_awaited: bool) -> Function:
    """Returns the function with each call inside `with block`, or `async with block` if `is_awaited`."""
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError("a generator runs after the call that makes it: enter the block within its function")
    if inspect.iscoroutinefunction(function) != is_awaited:
        raise TypeError("an AsyncClient is for coroutine functions, and a Client for the others")
    if is_awaited:

        @functools.wraps(function)
        async def awaited(*arguments: Any, **options: Any) -> Any:
            async with block:
                return _finished(await function(*arguments, **options))

        return awaited  # type: ignore[return-value]  # it has the same signature

    @functools.wraps(function)
    def called(*arguments: Any, **options: Any) -> Any:
        with block:
            return _finished(function(*arguments, **options))

    return called  # type: ignore[return-value]
