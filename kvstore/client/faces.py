"""How a method is written once, as steps, and serves both clients.

May know: steps. With a `Client` such a method blocks and returns the result. With an `AsyncClient` it returns
a coroutine. Type checkers know which.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Coroutine, Generator, Mapping
from types import MethodType
from typing import TYPE_CHECKING, Any, Concatenate, Generic, Never, ParamSpec, TypeVar, overload

from kvstore.client.fork import notice_fork
from kvstore.client.steps import Steps

if TYPE_CHECKING:
    import typing_extensions

    from kvstore.client.aio.client import AsyncClient
    from kvstore.client.blocking.client import Client

    # The default lets programs annotate with a plain `Queue`, whichever client they have. Only that
    # fits the overloads for `Never`, whose result may be awaited or not.
    Face = typing_extensions.TypeVar("Face", bound=Client | AsyncClient, covariant=True, default=Any)
else:
    Face = TypeVar("Face", bound="Client | AsyncClient", covariant=True)
Result = TypeVar("Result")
Arguments = ParamSpec("Arguments")


class OfFace(Generic[Face]):
    """An object that belongs to one of the two clients, and has methods under `@both_faces`."""

    def _run_steps(self, steps: Steps[Any], options: Mapping[str, Any]) -> Any:
        """Has the client carry out the steps of a method that was called with these keyword arguments."""
        raise NotImplementedError


class both_faces(Generic[Arguments, Result]):  # noqa: N801 - it is used as a decorator
    """Turns a generator of steps into a method: blocking with a Client, awaited with an AsyncClient.

    Steps that several methods share go into a separate generator, without this decorator. The methods
    delegate to that generator with `yield from`.
    """

    def __init__(self, steps: Callable[Concatenate[Any, Arguments], Steps[Result]]) -> None:
        @functools.wraps(steps)
        def method(instance: OfFace[Any], *arguments: Arguments.args, **options: Arguments.kwargs) -> Any:
            notice_fork()
            return instance._run_steps(steps(instance, *arguments, **options), options)

        self._method = method

    @overload
    def __get__(self, instance: None, owner: type) -> Callable[..., Any]: ...

    @overload
    def __get__(self, instance: OfFace[Never], owner: type) -> Callable[Arguments, Any]: ...

    @overload
    def __get__(self, instance: OfFace[Client], owner: type) -> Callable[Arguments, Result]: ...

    @overload
    def __get__(
        self, instance: OfFace[AsyncClient], owner: type
    ) -> Callable[Arguments, Coroutine[Any, Any, Result]]: ...

    def __get__(self, instance: OfFace[Any] | None, owner: type) -> Any:
        return self._method if instance is None else MethodType(self._method, instance)


class Entering(Coroutine[Any, Any, Result]):
    """A coroutine whose result has a block: `await queue.take()`, or `async with queue.take() as job`."""

    __slots__ = ("_coroutine", "_entered")

    def __init__(self, coroutine: Coroutine[Any, Any, Result]) -> None:
        self._coroutine = coroutine
        self._entered: Any = None

    def __await__(self) -> Generator[Any, Any, Result]:
        return self._coroutine.__await__()

    def send(self, value: Any) -> Any:
        return self._coroutine.send(value)

    def throw(self, *raised: Any) -> Any:
        return self._coroutine.throw(*raised)

    def close(self) -> None:
        self._coroutine.close()

    if not TYPE_CHECKING:

        def __getattr__(self, name: str) -> Any:
            """Returns `cr_frame` and the like, by which asyncio and anyio look into a task."""
            return getattr(object.__getattribute__(self, "_coroutine"), name)

    async def __aenter__(self) -> Result:
        if self._entered is None:
            self._entered = await self._coroutine
        result: Result = await self._entered.__aenter__()
        return result

    async def __aexit__(self, *raised: Any) -> None:
        await self._entered.__aexit__(*raised)


class enterable(Generic[Arguments, Result]):  # noqa: N801 - it is used as a decorator
    """Is `both_faces` for a method whose result has a `with` block."""

    def __init__(self, steps: Callable[Concatenate[Any, Arguments], Steps[Result]]) -> None:
        run = both_faces(steps)._method

        @functools.wraps(steps)
        def method(instance: OfFace[Any], *arguments: Arguments.args, **options: Arguments.kwargs) -> Any:
            result = run(instance, *arguments, **options)
            return Entering(result) if isinstance(result, Coroutine) else result

        self._method = method

    @overload
    def __get__(self, instance: None, owner: type) -> Callable[..., Any]: ...

    @overload
    def __get__(self, instance: OfFace[Never], owner: type) -> Callable[Arguments, Any]: ...

    @overload
    def __get__(self, instance: OfFace[Client], owner: type) -> Callable[Arguments, Result]: ...

    @overload
    def __get__(
        self, instance: OfFace[AsyncClient], owner: type
    ) -> Callable[Arguments, Entering[Result]]: ...

    def __get__(self, instance: OfFace[Any] | None, owner: type) -> Any:
        return self._method if instance is None else MethodType(self._method, instance)
