"""How `AsyncClient` takes a method of `ops/methods.py` as its own.

May know: functions. Nothing is wrapped, so a call costs no more. The same code runs with the `_ask()` of
`AsyncClient`, and returns what that returns. The functions here tell this to type checkers and to help().
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from types import FunctionType, GenericAlias
from typing import Any, Concatenate, ParamSpec, TypeVar

Arguments = ParamSpec("Arguments")
Result = TypeVar("Result")


def as_future(
    method: Callable[Concatenate[Any, Arguments], Result],
) -> Callable[Concatenate[Any, Arguments], asyncio.Future[Result]]:
    """For a method that begins its work at once, whether or not its result is awaited."""
    return _copy(method, GenericAlias(asyncio.Future, method.__annotations__["return"]))


def as_coroutine(
    method: Callable[Concatenate[Any, Arguments], Result],
) -> Callable[Concatenate[Any, Arguments], Coroutine[Any, Any, Result]]:
    """For a method that returns `lowlevel.run()`, which does nothing until it is awaited."""
    return _copy(method, GenericAlias(Coroutine, (Any, Any, method.__annotations__["return"])))


def as_async_iterator(
    method: Callable[Concatenate[Any, Arguments], Iterator[Result]],
) -> Callable[Concatenate[Any, Arguments], AsyncIterator[Result]]:
    """For a method that returns `_pages_of()`."""
    item = method.__annotations__["return"].removeprefix("Iterator[").removesuffix("]")
    return _copy(method, GenericAlias(AsyncIterator, item))


def _copy(method: Callable[..., Any], returns: GenericAlias) -> Callable[..., Any]:
    """Returns a function with the same code and docstring, which is annotated with another result."""
    copy = FunctionType(method.__code__, method.__globals__, argdefs=method.__defaults__)
    copy.__kwdefaults__ = method.__kwdefaults__
    copy.__annotations__ = method.__annotations__ | {"return": returns}
    copy.__module__ = "kvstore.client.aio.client"  # where pickle finds it
    copy.__qualname__ = f"AsyncClient.{method.__name__}"
    return copy
