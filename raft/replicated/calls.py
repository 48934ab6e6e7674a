"""The calls of one class and their outcomes, as bytes.

A call is `[FORMAT, name, count, *positional arguments, keyword, value, …]`. An outcome is `[result]`, or
`[module, name, place, args, attributes]` for an exception.
"""

from __future__ import annotations

import sys
from collections.abc import Hashable, Mapping
from contextlib import suppress
from functools import cached_property
from traceback import walk_tb
from typing import Any, Final

from raft.core.errors import Outdated, Unstorable
from raft.replicated.kinds import ATOMS, flat, paired
from raft.replicated.methods import Method, Replicated
from raft.replicated.values import Values

FORMAT: Final = 1
_NONE: Final = Values().encode([None], "")  # the most common outcome


class Calls:
    """Any thread may use it."""

    def __init__(self, cls: type[Replicated]) -> None:
        self.members = {
            name: each for base in reversed(cls.__mro__[:-1]) for name, each in vars(base).items()
        }
        self.methods = {name: each for name, each in self.members.items() if isinstance(each, Method)}
        _check(cls, self.members)
        named = [*cls.stored_types, *self.members.values()]
        for base in cls.__mro__:
            named += getattr(sys.modules.get(base.__module__), "__dict__", {}).values()
        self.values = Values(each for each in named if issubclass(type(each), type))
        self._errors: dict[tuple[str, str], type[BaseException]] = {}  # that methods have raised here

    def encode(self, name: str, args: tuple[Any, ...], kwargs: dict[str, Any]) -> bytes:
        """Raises TypeError or Unstorable. What no replica could read must never reach the log."""
        if mismatch := self.methods[name].mismatch(len(args), *kwargs):
            raise TypeError(f"{name}(): {mismatch}")
        items = [FORMAT, name, len(args), *args, *(flat(kwargs) if kwargs else ())]
        body = self.values.encode(items, f"{name}() was not called. Its argument")
        if not ATOMS.issuperset(map(type, items)):
            try:
                self.values.decode(body)
            except (Outdated, ValueError) as error:
                raise Unstorable(f"{name}() was not called: an argument cannot be read back") from error
        return body

    def run(self, state: Replicated, body: bytes, *, is_command: bool) -> tuple[str, bytes]:
        """Returns the name of the method and its outcome. Raises Outdated."""
        try:
            form, name, count, *rest = self.values.decode(body)
            args, kwargs = (rest, {}) if count == len(rest) else (rest[:count], paired(rest[count:]))
            method = self.methods.get(name) if form == FORMAT else None
        except (ValueError, TypeError):
            return "", self.failure(ValueError("these bytes are no call. Use the methods of the class"))
        if method is None or method.is_command is not is_command:
            raise Outdated(f"the method {name}()")
        if mismatch := method.mismatch(count, *kwargs):
            raise Outdated(f"these arguments of {name}() ({mismatch})")
        try:
            result = method.function(state, *args, **kwargs)
            if result is None:
                return name, _NONE
            return name, self.values.encode([result], f"{name}() has run, but its result")
        except MemoryError:
            raise  # the other replicas may have had enough
        except BaseException as error:  # even sys.exit() must not end all replicas, at each of their starts
            if isinstance(error, KeyboardInterrupt):
                raise
            return name, self.failure(error)

    def failure(self, error: BaseException) -> bytes:
        cls, place = type(error), ""
        self._errors[cls.__module__, cls.__qualname__] = cls
        for frame, line in walk_tb(error.__traceback__):
            place = f"{frame.f_code.co_filename}, line {line}"
        names = [name for name in (*vars(error), *getattr(cls, "__slots__", ())) if hasattr(error, name)]
        attributes = {name: self._or_text(getattr(error, name)) for name in names}
        items = [cls.__module__, cls.__qualname__, place, tuple(map(self._or_text, error.args)), attributes]
        return self.values.encode(items, "an exception")

    def _or_text(self, value: object) -> object:
        with suppress(Unstorable):
            self.values.encode([value], "")
            return value
        with suppress(Exception):
            return repr(value)
        return type(value).__name__

    def outcome(self, answer: bytes) -> Any:
        """Returns a copy of the method's result, or raises a copy of its exception."""
        items = self.values.decode(answer)
        if len(items) == 1:
            return items[0]
        module, name, place, args, attributes = items
        cls = self._errors.get((module, name)) or getattr(sys.modules.get(module), name, None)
        error: BaseException = RuntimeError(f"{module}.{name}{args}")
        if isinstance(cls, type) and issubclass(cls, BaseException):
            with suppress(Exception):  # the user's own __init__ may take other arguments than `args`
                error = cls(*args) if module == "builtins" else cls.__new__(cls, *args)
                for key, value in {"args": args, **attributes}.items():
                    object.__setattr__(error, key, value)
        if place and cls is not Unstorable:
            raise error from Exception(f"raised by the replicated method in {place}")
        raise error


def _check(cls: type, members: Mapping[str, object]) -> None:
    """Refuses a class whose state would be elsewhere than in the attributes of its object."""
    for base in cls.__mro__[:-1]:
        if vars(base).get("__slots__") or base.__module__ in ("builtins", "collections"):
            raise Unstorable(
                f"{cls.__name__} must have neither __slots__ nor a built-in base. Use attributes"
            )
    if "replica" in members:
        raise TypeError(f"rename {cls.__name__}.replica: that name gives the replica of a replicated object")
    for name, each in members.items():
        below = [getattr(each, "__wrapped__", None), *(vars(base).get(name) for base in cls.__mro__)]
        if not isinstance(each, Method) and any(isinstance(other, Method) for other in below):
            raise TypeError(f"{cls.__name__}.{name} needs @command or @query as its topmost decorator")
        if isinstance(each, cached_property):
            raise TypeError(f"reading {cls.__name__}.{name} would change one replica. Use @property")
        is_constant = name.isupper() or name.startswith("__") or name == "stored_types"
        if not (is_constant or isinstance(each, Hashable)):
            raise Unstorable(
                f"{cls.__name__}.{name} belongs to the class, so no snapshot would have it. Set it in "
                "__init__, or write its name in capitals if it never changes"
            )
