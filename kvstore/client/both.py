"""How a method is written once, and serves both clients.

May know: steps. A method is written as `Client` has it. Its decorator says what `AsyncClient` makes of it:

| decorator   | the method returns                | with an `AsyncClient`, the caller gets        |
|-------------|-----------------------------------|-----------------------------------------------|
| `future`    | what `_ask()` or the like returns | a future; the work has begun                  |
| `coroutine` | what `lowlevel.run()` returns     | a coroutine                                   |
| `iterator`  | what `_pages_of()` returns        | an asynchronous iterator                      |
| `twin`      | a watch, lease, lock or election  | the class for asyncio, such as `AsyncLock`    |
| `leading`   | an acquired leadership            | what acquire() of `AsyncLeadership` returns   |
| `steps`     | steps                             | a coroutine                                   |
| `enterable` | steps whose result has a block    | a coroutine that `async with` can enter, too  |

The first five only tell this to type checkers, and return the function itself, so a call costs no more. Such
a method must return its result without looking at it. Work that needs a result belongs in steps.
"""

import functools
from collections.abc import AsyncIterator, Callable, Coroutine, Generator, Iterator, Mapping
from typing import (
    TYPE_CHECKING,
    Any,
    Concatenate,
    Generic,
    Never,
    Protocol,
    TypeVar,
    overload,
)
lazy from asyncio import Future

from kvstore.client.fork import notice_fork
from kvstore.client.steps import Steps
lazy from kvstore import client
lazy from kvstore.client.aio.client import AsyncClient
lazy from kvstore.client.arguments import Seconds
lazy from kvstore.client.blocking.client import Client

type Run = Callable[[Steps[Any], Seconds | None], Any]

if TYPE_CHECKING:
    # The default lets programs annotate with a plain `Queue`, whichever client they have. Only that
    # fits the overload for `Never`, whose result may be awaited or not.
    AnyClient = TypeVar("AnyClient", bound=Client | AsyncClient, covariant=True, default=Any)
    type Written[**Arguments, Result] = Callable[Concatenate[Any, Arguments], Result]

    class Method[**Arguments, Blocking, Awaited](Protocol):
        """What type checkers take a decorated function for: its result depends on the client."""

        @overload
        def __get__(self, instance: None, owner: type, /) -> Callable[Concatenate[Any, Arguments], Any]: ...

        @overload
        def __get__(self, instance: OfClient[Never], owner: type, /) -> Callable[Arguments, Any]: ...

        @overload
        def __get__(self, instance: OfClient[Client], owner: type, /) -> Callable[Arguments, Blocking]: ...

        @overload
        def __get__(
            self, instance: OfClient[AsyncClient], owner: type, /
        ) -> Callable[Arguments, Awaited]: ...

        def __call__(self, *arguments: Any, **options: Any) -> Any:
            """For pyright, which ignores `__get__` when it checks a program's protocol or subclass."""

    class CarryOut(Protocol):
        """The `lowlevel.run` of either client, as a method under `@coroutine` sees it."""

        def __call__[Result](self, steps: Steps[Result], timeout_seconds: Seconds | None, /) -> Result: ...

    def future[**Arguments, Result](
        method: Written[Arguments, Result],
    ) -> Method[Arguments, Result, Future[Result]]: ...

    def coroutine[**Arguments, Result](
        method: Written[Arguments, Result],
    ) -> Method[Arguments, Result, Coroutine[Any, Any, Result]]: ...

    def iterator[**Arguments, Result](
        method: Written[Arguments, Iterator[Result]],
    ) -> Method[Arguments, Iterator[Result], AsyncIterator[Result]]: ...

    @overload
    def twin[**Arguments](
        method: Written[Arguments, client.BlockingWatch],
    ) -> Method[Arguments, client.BlockingWatch, client.AsyncWatch]: ...

    @overload
    def twin[**Arguments](
        method: Written[Arguments, client.BlockingClusterWatch],
    ) -> Method[Arguments, client.BlockingClusterWatch, client.AsyncClusterWatch]: ...

    @overload
    def twin[**Arguments](
        method: Written[Arguments, client.Lease],
    ) -> Method[Arguments, client.Lease, client.AsyncLease]: ...

    @overload
    def twin[**Arguments](
        method: Written[Arguments, client.Lock],
    ) -> Method[Arguments, client.Lock, client.AsyncLock]: ...

    @overload
    def twin[**Arguments](
        method: Written[Arguments, client.Election],
    ) -> Method[Arguments, client.Election, client.AsyncElection]: ...

    def twin(method: Any) -> Any: ...

    def leading[**Arguments](
        method: Written[Arguments, client.Leadership],
    ) -> Method[Arguments, client.Leadership, Entering[client.AsyncLeadership]]: ...

else:
    AnyClient = TypeVar("AnyClient", covariant=True)
    CarryOut = Run

    def _unchanged(method):
        return method

    future = coroutine = iterator = twin = leading = _unchanged


class OfClient(Generic[AnyClient]):  # noqa: UP046 (all classes share its bound and default)
    """A client, or an object that belongs to one. Its type says which of the two clients that is."""

    __slots__ = ()

    def _run_steps(self, steps: Steps[Any], options: Mapping[str, Any]) -> Any:
        """Has the client carry out a method under `@steps`, which was called with these keyword arguments."""
        raise NotImplementedError


class Commands(OfClient[AnyClient]):
    """An object whose methods have their steps carried out by the `lowlevel.run` of a client."""

    def __init__(self, run: Run) -> None:
        self._carry_out: CarryOut = run

    def _run_steps(self, steps: Steps[Any], options: Mapping[str, Any]) -> Any:
        return self._carry_out(steps, options.get("timeout_seconds"))


def steps[**Arguments, Result](
    method: Written[Arguments, Steps[Result]],
) -> Method[Arguments, Result, Coroutine[Any, Any, Result]]:
    """Has the client carry out the steps that the method yields or returns.

    Steps that several methods share go into a separate generator, without this decorator. The methods
    delegate to that generator with `yield from`.
    """

    @functools.wraps(method)
    def run(instance: OfClient[Any], *arguments: Arguments.args, **options: Arguments.kwargs) -> Any:
        notice_fork()
        return instance._run_steps(method(instance, *arguments, **options), options)

    return run  # type: ignore[return-value]  # a function is bound as a Method is


def enterable[**Arguments, Result](
    method: Written[Arguments, Steps[Result]],
) -> Method[Arguments, Result, Entering[Result]]:
    """Is `steps` for a method whose result has a `with` block."""
    run: Any = steps(method)

    @functools.wraps(method)
    def enter(instance: OfClient[Any], *arguments: Any, **options: Any) -> Any:
        result = run(instance, *arguments, **options)
        return Entering(result) if isinstance(result, Coroutine) else result

    return enter  # type: ignore[return-value]


class Entering[Result](Coroutine[Any, Any, Result]):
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
