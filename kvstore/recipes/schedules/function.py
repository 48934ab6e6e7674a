"""The function of a scheduled job: which ones are accepted, and how one is called within its run.

May know: runs, and what Python tells about a function.
"""

import inspect
from annotationlib import Format
from collections.abc import Awaitable, Callable
from types import MethodType
from typing import Any

from kvstore.client.arguments import check_function, wrong
from kvstore.client.signals import ends_program, exit_once
from kvstore.client.steps import CustomStep
from kvstore.recipes.schedules.run import Run

_NO_GENERATOR = "a scheduled function must not be a generator, because nothing would run its body"


class JobFunction:
    """A function of the program that takes the run or nothing. Raises TypeError for any other."""

    def __init__(self, function: Callable[..., object], *, may_be_awaited: bool) -> None:
        if not callable(function):
            raise TypeError(wrong("function", function, "a function"))
        check_function("function", function, may_be_awaited=may_be_awaited)
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError(_NO_GENERATOR)
        self._function = function
        self._takes_run = _takes_run(function)
        inner = inspect.unwrap(getattr(function, "func", function))
        self.code = getattr(inner, "__code__", type(inner))  # equal for the closures of one function
        self.name = f"{getattr(inner, '__module__', '')}.{getattr(inner, '__qualname__', inner)}"

    def __call__(self, run: Run[Any]) -> object:
        result = self._function(run) if self._takes_run else self._function()
        if inspect.isgenerator(result) or inspect.isasyncgen(result):
            raise TypeError(_NO_GENERATOR)
        return result


def _takes_run(function: Callable[..., object]) -> bool:
    """A decorator may supply arguments. So the outermost function decides that does not accept both calls."""
    wrapped = getattr(function, "__wrapped__", None)
    if wrapped is not None and inspect.ismethod(function):
        wrapped = MethodType(wrapped, function.__self__)
    try:
        signature = inspect.signature(
            function, follow_wrapped=wrapped is None, annotation_format=Format.FORWARDREF
        )
    except ValueError:  # some built-in functions do not tell
        return wrapped is not None and _takes_run(wrapped)
    without, with_run = _accepts(signature), _accepts(signature, None)
    if not (without or with_run):
        raise TypeError("a scheduled function takes no argument, or only the run")
    if without and with_run:
        return wrapped is not None and _takes_run(wrapped)
    return with_run


def _accepts(signature: inspect.Signature, *arguments: object) -> bool:
    try:
        signature.bind(*arguments)
    except TypeError:
        return False
    return True


class Call(CustomStep):
    """A step: calls the function of a job within its run."""

    __slots__ = ("function", "run")

    def __init__(self, function: JobFunction, run: Run[Any]) -> None:
        self.function = function
        self.run = run

    def block(self) -> None:
        with self.run:
            try:
                if inspect.iscoroutine(result := self.function(self.run)):
                    result.close()
                    raise TypeError("the job returned a coroutine, which only an AsyncClient awaits")
            except SystemExit as end:
                _check_exit(end)

    async def wait(self) -> None:
        await exit_once(self._await_in_run())

    async def _await_in_run(self) -> None:
        async with self.run:
            try:
                if isinstance(result := self.function(self.run), Awaitable):
                    await result
            except SystemExit as end:
                _check_exit(end)


def _check_exit(end: SystemExit) -> None:
    """The job's own sys.exit() ends only the run, as it would end a script that cron has started."""
    if ends_program(end):
        raise end
    if end.code:
        raise RuntimeError(f"the job called sys.exit({end.code!r})") from end
