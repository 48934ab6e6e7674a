"""The types that can be replicated, and how each is taken apart and put together. No code is ever stored."""

from __future__ import annotations

from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import MISSING, fields, is_dataclass
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum, Flag
from functools import partial
from itertools import chain
from typing import Any, Final, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

from raft.core.errors import Outdated

ATOMS: Final = frozenset({type(None), bool, int, float, str, bytes})


class Kind(NamedTuple):
    """`make(*parts(value))` gives the value again, or an empty one if it can change. That is then filled."""

    tag: int | str  # stored, so never reused. The user's classes have their names.
    make: Callable[..., Any]
    parts: Callable[[Any], Iterable[Any]] = lambda value: ()
    content: Callable[[Any], tuple[int, Iterable[Any]]] | None = None  # with its count
    fill: Callable[[Any, list[Any]], object] | None = None


def flat(mapping: Mapping[Any, Any]) -> Iterable[Any]:
    return chain.from_iterable(mapping.items())


def paired(items: Iterable[Any]) -> dict[Any, Any]:
    each = iter(items)
    return dict(zip(each, each, strict=True))


def _items(value: Any) -> tuple[int, Iterable[Any]]:
    return len(value), value


def _pairs(value: Mapping[Any, Any]) -> tuple[int, Iterable[Any]]:
    return 2 * len(value), flat(value)


def _pieces(value: bytearray) -> tuple[int, Iterable[bytes]]:
    starts = range(0, len(value), 1024)
    return len(starts), (bytes(value[start : start + starts.step]) for start in starts)


def _mapping(tag: int, cls: type, update: Callable[..., None] = dict.update) -> Kind:
    return Kind(tag, cls, content=_pairs, fill=lambda value, items: update(value, paired(items)))


def _moment(tag: int, cls: Any) -> Kind:
    return Kind(
        tag,
        lambda text, zone, fold: cls.fromisoformat(text).replace(tzinfo=zone, fold=fold),
        lambda value: (value.replace(tzinfo=None).isoformat(), value.tzinfo, value.fold),
    )


BUILT_IN: Final[dict[type, Kind]] = {
    int: Kind(0, partial(int, base=16), lambda value: [hex(value)]),  # beyond 64 bits
    tuple: Kind(1, lambda *items: items, iter),
    frozenset: Kind(2, lambda *items: frozenset(items), iter),
    list: Kind(3, list, content=_items, fill=list.extend),
    set: Kind(4, set, content=_items, fill=set.update),
    deque: Kind(5, lambda most: deque(maxlen=most), lambda value: [value.maxlen], _items, deque.extend),
    bytearray: Kind(6, bytearray, content=_pieces, fill=lambda value, items: value.extend(b"".join(items))),
    dict: _mapping(7, dict),
    Counter: _mapping(8, Counter),
    OrderedDict: _mapping(9, OrderedDict, OrderedDict.update),
    Decimal: Kind(10, Decimal, lambda value: [str(value)]),
    UUID: Kind(11, UUID, lambda value: [value.hex]),
    date: Kind(12, date.fromordinal, lambda value: [value.toordinal()]),
    time: _moment(13, time),
    datetime: _moment(14, datetime),
    timedelta: Kind(15, timedelta, lambda value: (value.days, value.seconds, value.microseconds)),
    timezone: Kind(16, timezone, lambda value: value.__getinitargs__()),
    ZoneInfo: Kind(17, ZoneInfo, lambda value: [value.key]),
}


def kind_of(cls: Any) -> Kind | None:
    """Returns the kind of an enumeration, a named tuple or a dataclass, and None for any other class."""
    name = cls.__name__
    if issubclass(cls, Flag):
        return Kind(name, cls, lambda value: [value.value])
    if issubclass(cls, Enum):
        return Kind(name, cls.__members__.__getitem__, lambda value: [value.name])
    if issubclass(cls, tuple) and hasattr(cls, "_fields"):
        return Kind(name, partial(_named_tuple, cls), tuple.__iter__)
    options = getattr(cls, "__dataclass_params__", None)
    if options is None or cls.__new__ is not object.__new__:
        return None
    empty, parts = partial(object.__new__, cls), partial(_fields_of, [each.name for each in fields(cls)])
    if options.frozen and options.eq:
        return Kind(name, lambda *items: _set_fields(empty(), items), parts)
    if cls.__hash__ is None:  # a key would be hashed before it is filled, or by its address
        return Kind(name, empty, content=lambda value: _items(parts(value)), fill=_set_fields)
    return None


def _named_tuple(cls: Any, *items: Any) -> Any:
    """No constructor of the user's runs: it has had its effect on these items already."""
    if len(items) > len(cls._fields):
        raise ValueError(f"it has {len(items)} fields")
    return tuple.__new__(cls, [*items, *(cls._field_defaults[name] for name in cls._fields[len(items) :])])


def _fields_of(names: list[str], value: object) -> list[Any]:
    if others := getattr(value, "__dict__", {}).keys() - names - {"__orig_class__"}:
        raise ValueError(f"{type(value).__name__}.{min(others)} is not a field. Declare it as one")
    return [*flat({name: getattr(value, name) for name in names if hasattr(value, name)})]


def _set_fields(value: Any, items: Iterable[Any]) -> Any:
    given, name = paired(items), type(value).__name__
    for field in fields(value):
        if field.name in given or field.default is not MISSING:
            object.__setattr__(value, field.name, given.pop(field.name, field.default))
        elif field.default_factory is not MISSING:
            object.__setattr__(value, field.name, field.default_factory())
        elif field.init:
            raise Outdated(f"a default for {name}.{field.name}")
    if given:
        raise Outdated(f"the field {name}.{min(given)}")
    return value


def refusal_of(cls: type) -> str:
    if cls is defaultdict:
        advice = "Even a query changes it by reading, so use dict.setdefault() or a Counter"
    elif kind_of(cls) is not None:
        advice = "Name it in the class attribute `stored_types`, and give no other type its name"
    elif is_dataclass(cls):
        advice = (
            "A dataclass must be frozen or unhashable, compare by its fields, and extend no built-in type"
        )
    else:
        advice = "Use numbers, text, bytes, lists, dicts, sets, tuples, dates, enumerations or dataclasses"
    return f"it has the type {cls.__name__}. {advice}"
