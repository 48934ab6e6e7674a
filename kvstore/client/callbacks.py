"""Calls a function of the program at a moment when the client cannot wait for it, such as `on_lost`.

May know: functions and the running event loop. An exception is logged with the words of `failure`, and the
client goes on.
"""

from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from typing import Any
lazy from asyncio import get_running_loop

from kvstore.client.logger import client_log

_tasks: set[Any] = set()  # the event loop keeps only weak references


def error_text(error: BaseException) -> str:
    """Describes an exception of the program, whose own `__str__` may fail."""
    text = type(error).__name__
    with suppress(Exception):
        text = f"{text}: {error}".removesuffix(": ")
    return text


def call_back(failure: str, function: Callable[..., object] | None, *arguments: object) -> None:
    """Calls the function for a blocking client."""
    if function is not None:
        try:
            not_awaited(function(*arguments))
        except Exception:
            client_log().exception(failure)


def not_awaited(result: object) -> object:
    """Returns the result of a callback of a blocking client. Raises TypeError for a coroutine, which a lambda
    can hide from the check of the function."""
    if isinstance(result, Coroutine):
        result.close()
        raise TypeError("the callback returned a coroutine, which only an AsyncClient awaits")
    return result


def start_callback(failure: str, function: Callable[..., object] | None, *arguments: object) -> None:
    """Calls the function for an AsyncClient."""
    if function is not None:
        try:
            await_later(failure, function(*arguments))
        except Exception:
            client_log().exception(failure)


def await_later(failure: str, result: object) -> None:
    """Awaits the result of a callback in a task of its own, if it is a coroutine."""
    if isinstance(result, Coroutine):
        _tasks.add(task := get_running_loop().create_task(_awaited(failure, result), name="assent-callback"))
        task.add_done_callback(_tasks.discard)


async def _awaited(failure: str, result: Awaitable[object]) -> None:
    try:
        await result
    except Exception:
        client_log().exception(failure)
