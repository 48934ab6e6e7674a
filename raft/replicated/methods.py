"""The base class and the two decorators. Without `replicate`, such a class behaves as any other."""

import inspect
from annotationlib import Format
from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache, update_wrapper
from types import MethodType
from typing import TYPE_CHECKING, Any, ClassVar, Concatenate, Protocol, Self

lazy from raft.replica import Replica


class Replicated:
    """Derive your class from this one. The attributes of its object are the replicated state."""

    stored_types: ClassVar[Sequence[type] | Mapping[str, type]] = ()
    """Dataclasses, enumerations and named tuples of your values, if your module has no names for them.

    A mapping also says under which name each is stored: `{"Order": Purchase}` renames a type.
    """

    if TYPE_CHECKING:  # what replicate() returns has these, too

        @property
        def replica(self) -> Replica:
            """The replica below, for its status, its members and `stop()`."""

        def __enter__(self) -> Self: ...

        def __exit__(self, *_: object) -> None: ...

        async def __aenter__(self) -> Self: ...

        async def __aexit__(self, *_: object) -> None: ...


class Bound[**Arguments, Result](Protocol):
    """A command or query of a replicated object: call it from a thread, or await its `aio`."""

    def __call__(self, *args: Arguments.args, **kwargs: Arguments.kwargs) -> Result: ...

    async def aio(self, *args: Arguments.args, **kwargs: Arguments.kwargs) -> Result: ...


class BoundCommand[**Arguments, Result](Bound[Arguments, Result], Protocol):
    """A command of a replicated object."""

    def within(self, timeout_seconds: float) -> Self:
        """Return the same method with another timeout: `stock.add.within(2)("tea", 1)`."""


class BoundQuery[**Arguments, Result](BoundCommand[Arguments, Result], Protocol):
    """A query of a replicated object."""

    @property
    def local(self) -> Bound[Arguments, Result]:
        """The same query, answered from this replica's state. It needs no majority, and may be old."""

    @property
    def wait(self) -> Bound[Arguments, Result]:
        """The same query, asked after each change until its result is true. Raises TimeoutError."""


class Method[**Arguments, Result]:
    """A command or a query in its class."""

    def __init__(self, function: Callable[Concatenate[Any, Arguments], Result], *, is_command: bool) -> None:
        lazy = inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction
        if not inspect.isfunction(function) or any(is_lazy(function) for is_lazy in lazy):
            name = getattr(function, "__name__", function)
            raise TypeError(f"{name} must be a plain method, without async or yield. Callers await its `aio`")
        update_wrapper(self, function)
        self.function: Callable[..., Result] = function
        self.is_command = is_command
        self.mismatch = lru_cache(maxsize=64)(self._mismatch)

    def _mismatch(self, count: int, *names: str) -> str:
        """Says why a call with this many positional arguments and these keywords is wrong, if it is."""
        try:
            signature = inspect.signature(self.function, annotation_format=Format.FORWARDREF)
            signature.bind(*range(count + 1), **dict.fromkeys(names))
        except TypeError as error:
            return str(error)
        return ""

    def __get__(self, state: object, owner: type | None = None) -> BoundCommand[Arguments, Result]:
        return self if state is None else MethodType(self.function, state)  # type: ignore[return-value]

    def __call__(self, state: Any, /, *args: Arguments.args, **kwargs: Arguments.kwargs) -> Result:
        return self.function(state, *args, **kwargs)


class QueryMethod[**Arguments, Result](Method[Arguments, Result]):
    """Type checkers see its further ways to be called."""

    if TYPE_CHECKING:

        def __get__(self, state: object, owner: type | None = None) -> BoundQuery[Arguments, Result]: ...


def command[**Arguments, Result](
    function: Callable[Concatenate[Any, Arguments], Result],
) -> Method[Arguments, Result]:
    """Marks a method that changes the state. Every replica runs each call once, in the same order."""
    return Method(function, is_command=True)


def query[**Arguments, Result](
    function: Callable[Concatenate[Any, Arguments], Result],
) -> QueryMethod[Arguments, Result]:
    """Marks a method that only reads. It runs at one replica, after all commands that have returned."""
    return QueryMethod(function, is_command=False)
