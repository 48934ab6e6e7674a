"""The built-in types that can be replicated, and how each is taken apart and put together."""

from collections import Counter, OrderedDict, deque
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import date, datetime, time, timedelta, timezone, tzinfo
from decimal import Decimal
from enum import Enum
from functools import lru_cache, partial
from itertools import chain
from typing import Any, Final
from uuid import UUID
from zoneinfo import ZoneInfo

ATOMS: Final = frozenset({type(None), bool, int, float, str, bytes})
SHORT_INTS: Final = range(-(1 << 63), 1 << 64)  # what msgpack has
LONG_BYTES: Final = 256  # from this length on, it matters whether a string is shared
# A step takes about a millisecond. Each value counts for more than its size.
STEP_BYTES: Final = 256 << 10
VALUE_COST_BYTES: Final = 128
_RENEWED_LEVELS: Final = 8  # of tuples within a key, which may be a chain beyond the limit of recursion
_SEASONS: Final = [datetime(year, month, 1) for year in (1980, 2025) for month in (1, 7)]


@dataclass(eq=False, slots=True)
class Kind:
    """`make(*parts(value))` gives the value again, or an empty one if it can change. That is then filled."""

    tag: int | str  # stored, so never reused. The user's classes have their names.
    make: Callable[..., Any]
    parts: Callable[[Any], Iterable[Any]] = lambda value: ()
    content: Callable[[Any], tuple[int, Iterable[Any]]] | None = None  # with its count
    fill: Callable[[Any, list[Any]], object] | None = None
    nests: bool = False  # it cannot change, but its parts may be any values


def rehashed(keys: Iterable[Any]) -> list[Any]:
    """Returns the keys with new tuples, as each keeps its first hash although a mutable part has changed."""
    made: dict[int, Any] = {}

    def renew(key: Any, levels: int) -> Any:
        cls: Any = type(key)
        if cls.__hash__ is not tuple.__hash__ or ATOMS.issuperset(map(type, key)) or isinstance(key, Enum):
            return key
        if levels and id(key) not in made:
            made[id(key)] = tuple.__new__(cls, [renew(each, levels - 1) for each in tuple.__iter__(key)])
        return made.get(id(key), key)

    return [renew(key, _RENEWED_LEVELS) for key in keys]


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
    def make(text: str, zone: tzinfo | None, fold: int) -> Any:
        value = cls.fromisoformat(text)
        if cls is datetime and not fold:  # replace() takes several times as long
            return datetime.combine(value, value.time(), zone)
        return value.replace(tzinfo=zone, fold=fold)

    def parts(value: Any) -> tuple[str, tzinfo | None, int]:
        naive = datetime.combine(value, value.time()) if cls is datetime else value.replace(tzinfo=None)
        return naive.isoformat(), value.tzinfo, value.fold

    return Kind(tag, make, parts)


def _zone_key(zone: ZoneInfo) -> list[str]:
    try:
        return [ZoneInfo(zone.key).key]
    except TypeError, LookupError:
        raise ValueError("it has a time zone from a file. Use ZoneInfo(key)") from None


def fixed_zone(value: object) -> timezone | None:
    """Returns the `timezone` that stands for a time zone of any class, if that has one offset forever."""
    if isinstance(value, tzinfo):
        with suppress(Exception):
            offset = value.utcoffset(None)
            if offset is not None and all(value.utcoffset(each) == offset for each in _SEASONS):
                return timezone(offset)
    return None


_cached = lru_cache(maxsize=64, typed=True)  # many moments have one zone

BUILT_IN: Final[dict[type, Kind]] = {
    int: Kind(0, partial(int, base=16), lambda value: [hex(value)]),  # beyond 64 bits
    tuple: Kind(1, lambda *items: items, iter, nests=True),
    frozenset: Kind(2, lambda *items: frozenset(items), iter, nests=True),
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
    timedelta: Kind(15, _cached(timedelta), lambda value: (value.days, value.seconds, value.microseconds)),
    timezone: Kind(16, _cached(timezone), lambda value: value.__getinitargs__()),
    ZoneInfo: Kind(17, ZoneInfo, _zone_key),
}
# Format 2 has two more tags. `[DEFINITION, value]` is no item of its container, and gets the next number.
DEFINITION: Final = 18
REFERENCE: Final = 19
