"""The base of protobuf messages: typed attributes, each with its number and its kind.

A class of `messages.py` is a table of its fields. Encoders and decoders read the table from `FIELDS`.
"""

import sys
from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum, IntEnum
from typing import Any, ClassVar, dataclass_transform


class Scalar(Enum):
    """The scalar types that etcd's messages use, each with its default value and its name in protobuf."""

    INT64 = (0, "int64")
    UINT64 = (0, "uint64")
    UINT32 = (0, "uint32")
    BOOL = (False, "bool")
    BYTES = (b"", "bytes")
    STRING = ("", "string")


INT64, UINT64, UINT32 = Scalar.INT64, Scalar.UINT64, Scalar.UINT32
BOOL, BYTES, STRING = Scalar.BOOL, Scalar.BYTES, Scalar.STRING

Kind = Scalar | type[IntEnum] | type["Message"]


@dataclass(frozen=True, slots=True)
class Field:
    """One field of a message."""

    number: int
    declared_kind: Kind | str  # the name of a message that is defined further down
    is_repeated: bool = False
    is_choice: bool = False  # a member of the message's only `oneof`


def field(number: int, kind: Kind | str) -> Any:
    """A field that is always there: a scalar begins as zero or empty, a message as None."""
    return Field(number, kind)


def repeated(number: int, kind: Kind) -> Any:
    """A list, empty at first."""
    return Field(number, kind, is_repeated=True)


def choice(number: int, kind: Kind | str) -> Any:
    """A member of a `oneof`: at most one member is set, and the others are None."""
    return Field(number, kind, is_choice=True)


class _EmptyList:
    """Gives each message a list of its own when a program first looks at the field."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __get__(self, message: Message | None, owner: type[Message]) -> Any:
        if message is None:
            return self
        created: list[Any] = []
        message.__dict__[self._name] = created
        return created


@dataclass_transform(kw_only_default=True)
class Message:
    """The base of all messages.

    An instance's `__dict__` holds the fields that were set, and the class holds the defaults. So a message
    is as quick to make as a dict, whatever the number of its fields.
    """

    FIELDS: ClassVar[Mapping[str, Field]] = frozendict()  # in the order of their numbers
    _NAMES: ClassVar[frozenset[str]] = frozenset()

    def __init__(self, **values: Any) -> None:
        if not self._NAMES.issuperset(values):
            unknown = ", ".join(sorted(values.keys() - self.FIELDS.keys()))
            raise TypeError(f"{type(self).__name__} has no field {unknown}")
        self.__dict__ = values

    def __init_subclass__(cls) -> None:
        own = {name: value for name, value in vars(cls).items() if isinstance(value, Field)}
        for name, each in own.items():
            setattr(cls, name, _EmptyList(name) if each.is_repeated else _value_when_unset(each))
        cls.FIELDS = frozendict(sorted({**cls.FIELDS, **own}.items(), key=_by_number))
        cls._NAMES = frozenset(cls.FIELDS)

    def __eq__(self, other: object) -> bool:
        return type(other) is type(self) and all(
            getattr(self, name) == getattr(other, name) for name in self.FIELDS
        )

    __hash__ = None  # type: ignore[assignment]  # messages change

    def __repr__(self) -> str:
        values = ((name, getattr(self, name)) for name in self.FIELDS)
        shown = (
            f"{name}={value!r}" for name, value in values if value not in (getattr(type(self), name), [])
        )
        return f"{type(self).__name__}({', '.join(shown)})"


def kind_of(owner: type[Message], each: Field) -> Kind:
    """Returns the kind of a field, resolving the name of a message in the same module."""
    if isinstance(each.declared_kind, str):
        kind: Kind = getattr(sys.modules[owner.__module__], each.declared_kind)
        return kind
    return each.declared_kind


def _value_when_unset(each: Field) -> object:
    kind = each.declared_kind
    if each.is_choice or isinstance(kind, str):
        return None
    if isinstance(kind, Scalar):
        return kind.value[0]
    return kind(0) if issubclass(kind, IntEnum) else None


def _by_number(item: tuple[str, Field]) -> int:
    return item[1].number
