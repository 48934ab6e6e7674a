"""A decorator that runs each call of a function in a `with` block: `@client.lock("/report")`.

Knows functions and coroutine functions, and nothing of what the block holds.
"""

from __future__ import annotations

import functools
import inspect
import warnings
from collections.abc import Callable
from typing import Any, TypeVar

from kvstore.client.logger import client_log

Function = TypeVar("Function", bound=Callable[..., Any])


def _check(function: Any, result: Any, warned: set[str]) -> None:
    """Refuses a coroutine, whose work would only begin after the block. A generator may just hand out what
    was computed, and released programs return such. So it gets one warning, and an expression none."""
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError(
            f"{result.__qualname__}() was returned, and would run after the lock is released: enter the "
            "block within that function"
        )
    is_lazy = inspect.isasyncgen(result) or (inspect.isgenerator(result) and result.__name__ != "<genexpr>")
    if is_lazy and not warned:
        warned.add(result.__qualname__)
        effect = "it runs after the lock is released: return a list, or enter the block within the generator"
        client_log().warning("event=generator_returned generator=%r effect=%r", result.__qualname__, effect)
        inner = inspect.unwrap(function)
        if inspect.isgeneratorfunction(inner) or inspect.isasyncgenfunction(inner):  # so no work was locked
            warnings.warn(f"{result.__qualname__}() is a generator, and {effect}", RuntimeWarning, 4)


def around(block: Any, function: Function, *, is_awaited: bool, holds: bool = True) -> Function:
    """Returns the function with each call inside `with block`, or `async with block` if `is_awaited`. Unless
    the block `holds` something, the function may return anything."""
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError("a generator runs after the call that makes it: enter the block within its function")
    if inspect.iscoroutinefunction(function) != is_awaited:
        raise TypeError("an AsyncClient is for coroutine functions, and a Client for the others")
    warned: set[str] = set()

    def finished(result: Any) -> Any:
        if holds:
            _check(function, result, warned)
        return result

    if is_awaited:

        @functools.wraps(function)
        async def awaited(*arguments: Any, **options: Any) -> Any:
            async with block:
                return finished(await function(*arguments, **options))

        return awaited  # type: ignore[return-value]  # it has the same signature

    @functools.wraps(function)
    def called(*arguments: Any, **options: Any) -> Any:
        with block:
            return finished(function(*arguments, **options))

    return called  # type: ignore[return-value]
