"""Reads what writer.py has written, also if the user's types have changed since."""

import gc
import weakref
from collections.abc import Callable
from contextlib import suppress
from graphlib import CycleError, TopologicalSorter
from itertools import chain, islice
from typing import Any, Final

import msgpack

from raft.core.errors import Outdated
from raft.replicated.kinds import BUILT_IN, DEFINITION, REFERENCE, Kind, rehashed
from raft.replicated.notes import SHARED, Layout, parsed
from raft.replicated.own_types import FLAGS, FROZEN, MEMBER, MUTABLE, TUPLE, Own, Types

FILL_VALUES: Final = 1024  # an even number, so that no key is parted from its value
FILL_ROUNDS: Final = 8  # for keys whose hash reads a container that has such keys, too
_BY_TAG: Final = {kind.tag: kind for kind in BUILT_IN.values()}
_NO_ITEM = sentinel("_NO_ITEM")
_DAMAGE: Final = (
    ValueError,
    TypeError,
    LookupError,
    ArithmeticError,
    AttributeError,
    msgpack.UnpackException,
)


class _Unknown:
    """Stands for a value that this program cannot make. That is harmless within a place that is dropped."""

    def __init__(self, error: Outdated) -> None:
        self.lack = error.args


class Reader:
    """Reads one list from slices, which may be cut anywhere. Raises Outdated, and ValueError for damage.

    `notes_in` finds the notes in the outermost list, which then has no value of the user's types.
    """

    def __init__(
        self, types: Types, notes: bytes | None = None, notes_in: Callable[[list[Any]], bytes] | None = None
    ) -> None:
        self._types, self._notes_in = types, notes_in
        self._layouts = None if notes is None else parsed(notes).layouts  # None: format 1
        self._found: dict[int, Any] = {0: []}
        self._number = 0  # whose content comes next
        self._left: int | None = None  # how much of it; None before its count
        self._items: list[Any] = []
        self._plans: dict[str, tuple[Own | None, Layout | None]] = {}  # for the user's types that were met
        self._tags: dict[int, str] = {}  # of the user's values that are not filled yet, by number
        self._open: set[int] = set()  # the identities of all that is mutable, or has a mutable part
        self._late: dict[int, tuple[Any, list[Any]]] = {}  # containers with such keys, and their content
        self._unset: list[tuple[Own, Any, dict[str, Any]]] = []  # fields that wait for their setters
        self._dropped: set[str] = set()
        self._unknown: list[weakref.ref[_Unknown]] = []
        self._defined: list[Any] = []
        self._thawed: dict[int, str] = {}  # by identity: is or has a value whose type is frozen no more
        self._held: set[int] = set()  # such definitions that have a holder
        self._doubt = ""  # a type for which format 1 may have had another layout than was guessed
        self.shares = False
        self.shared: set[str] = set()  # as the notes say, once all is read
        self._loosened: set[str] = set()  # frozen types that can change now, or have a new part that can
        self._stream = msgpack.Unpacker(
            list_hook=self._make, unicode_errors="surrogatepass", max_buffer_size=0, read_size=4096
        )

    def feed(self, data: bytes) -> None:
        self._stream.feed(data)
        try:
            self._fill()
        except _DAMAGE as error:
            raise self._damage(type(error).__name__) from error

    def finish(self, prune: Callable[[list[Any], frozenset[str]], None] | None = None) -> list[Any]:
        """`prune` gets the list and the spare places, and may take out what this program does not need."""
        if self._number < len(self._found):
            raise self._damage("they end too early")
        spare = self._read_spare()
        if lost := self._dropped - spare:
            raise Outdated(f"the field {min(lost)}")
        if shared := spare and {each.removeprefix(SHARED) for each in spare if each.startswith(SHARED)}:
            if loosened := shared & self._loosened:  # each holder would get a copy, but not at each replica
                raise Outdated(f"the type {min(loosened)!r} as a frozen one, whose values are shared")
            self.shared = {own.tag for tag in shared if (own := self._plans.get(tag, (None,))[0])}
        if len(self._late) > 1:
            self._sort_late()
        if self._unset:
            self._run_setters()
        if self._late:
            self._fill_late()
        items: list[Any] = self._found[0]
        del self._stream, self._found, self._defined, self._late  # so only the list keeps values alive
        if prune is not None:
            prune(items, spare)
        if self._unknown and any(each() for each in self._unknown):
            gc.collect()  # what was dropped may have cycles
            if kept := next(filter(None, (each() for each in self._unknown)), None):
                raise Outdated(*kept.lack)
        return items

    def _damage(self, reason: str) -> Exception:
        if self._doubt:
            return Outdated(f"the former layout of the type {self._doubt!r}")
        return ValueError(f"these bytes are no stored values: {reason}")

    def _read_spare(self) -> frozenset[str]:
        if self._layouts is None:
            if self._doubt and self._stream.read_bytes(1):
                raise self._damage("they go on")
            return frozenset()
        try:
            return parsed(next(self._stream, b"")).spare
        except _DAMAGE as error:
            raise self._damage(type(error).__name__) from error

    def _fill(self) -> None:
        """Goes on until all is filled, or the bytes end."""
        stream, found, tags = self._stream, self._found, self._tags
        number, left, items = self._number, self._left, self._items
        while (value := found.get(number)) is not None:
            if left is None and (left := next(stream, None)) is None:
                break
            count = left if left <= FILL_VALUES or number in tags else FILL_VALUES
            items += islice(stream, count - len(items))
            if self.shares:
                items = self._without_definitions(items, count)
            if len(items) < count:
                break
            if type(value) is list:
                value += items
            elif number in tags:
                if type(value) is not _Unknown:
                    self._build(tags.pop(number), items[::2], items[1::2], value)
            elif self._plans and isinstance(value, dict | set):
                self._fill_keys(value, items)
            else:
                BUILT_IN[type(value)].fill(value, items)  # type: ignore[misc]
            items, left = [], left - count or None
            if left is None:
                number += 1
                if number == 1 and self._notes_in is not None and (notes := self._notes_in(value)):
                    self._layouts = parsed(notes).layouts
        self._number, self._left, self._items = number, left, items

    def _without_definitions(self, items: list[Any], count: int) -> list[Any]:
        """Reads an item more for each definition, as far as the bytes go."""
        items = [each for each in items if each is not _NO_ITEM]
        return [*items, *islice((each for each in self._stream if each is not _NO_ITEM), count - len(items))]

    def _fill_keys(self, value: Any, items: list[Any]) -> None:
        """The hash of a key may read its mutable parts, which come later. Then the container waits."""
        kind, keys, size = BUILT_IN[type(value)], _keys(value, items), len(value)
        if id(value) in self._late:
            self._late[id(value)][1].extend(items)
        elif not self._open.isdisjoint(map(id, keys)):
            self._late[id(value)] = value, [*kind.content(value)[1], *items]  # type: ignore[misc]
        else:
            with suppress(Exception):  # the user's __hash__ may raise anything
                kind.fill(value, items)  # type: ignore[misc]
            if len(value) != size + len(keys):
                raise _bad_keys(keys)

    def _run_setters(self) -> None:
        with suppress(Outdated):  # a hash may need a setter, so these containers are filled again afterwards
            self._fill_late()
        while self._unset:  # the parts before their holders
            own, value, given = self._unset.pop()
            _making(own.tag, own.settle, value, given)

    def _sort_late(self) -> None:
        """Lets a key's own containers be filled before its holder. A cycle leaves the order of the stream."""
        late, unset = self._late, {id(value): given for _, value, given in self._unset}
        graph: dict[int, list[int]] = {}
        waiting = [key for each in late.values() for key in _keys(*each) if id(key) in self._open]
        while waiting:
            if id(value := waiting.pop()) not in graph:
                found = late[id(value)][1] if id(value) in late else self._hashed_parts(value)
                both = chain(found, unset.get(id(value), {}).values())
                parts = [each for each in both if id(each) in self._open or type(each) is dict]  # or vars()
                graph[id(value)] = [*map(id, parts)]
                waiting += parts
        if not graph.keys().isdisjoint(late):
            for holder, each in late.items():
                graph.setdefault(holder, [*map(id, _keys(*each))])
            with suppress(CycleError):
                order = [*TopologicalSorter(graph).static_order()]
                self._late = {holder: late[holder] for holder in reversed(order) if holder in late}

    def _hashed_parts(self, value: Any) -> list[Any]:
        """Calls no property, which could remember what is still empty."""
        own = self._types.by_type.get(type(value))
        if isinstance(own, Own) and own.compared is not None:
            return [getattr(value, name, None) for name in own.compared]
        return gc.get_referents(value)

    def _fill_late(self) -> None:
        for _ in range(FILL_ROUNDS):
            filled = [(*each, _fill_anew(*each)) for each in reversed(self._late.values())]
            wrong = [
                _keys(value, items) for value, items, hashes in filled if not _is_whole(value, items, hashes)
            ]
            if not wrong:
                return
        raise _bad_keys(wrong[-1])

    def _make(self, array: list[Any]) -> Any:
        kind = _BY_TAG.get(tag := array.pop(0))
        if kind is not None and kind.content is not None:
            if (value := self._found.get(number := array.pop(0))) is None:
                value = self._add(number, kind.make(*array))
            return value
        try:
            if kind is None:
                return self._make_other(tag, array)
            return self._make_nest(kind, array) if kind.nests else _made(kind, array)
        except Outdated as error:
            if self._layouts is None:
                raise
            return self._stand_in(error)

    def _stand_in(self, error: Outdated) -> _Unknown:
        self._unknown.append(weakref.ref(unknown := _Unknown(error)))
        return unknown

    def _add(self, number: int, value: Any) -> Any:
        if number != len(self._found) and self._layouts is None:
            raise LookupError(number)
        self._found[number] = value
        self._open.add(id(value))
        return value

    def _make_nest(self, kind: Kind, parts: list[Any]) -> Any:
        value = _made(kind, parts)
        if self._inherit(value, parts) and type(value) is frozenset:
            self._late[id(value)] = value, parts
        if len(value) != len(parts):
            raise _bad_keys(parts)
        return value

    def _make_other(self, tag: Any, parts: list[Any]) -> Any:
        if tag in (DEFINITION, REFERENCE) and (self._layouts is not None or self._notes_in is not None):
            return self._define(*parts) if tag == DEFINITION else self._refer(*parts)
        own, stored = self._plans.get(tag) or self._plan(tag)
        layout = stored.layout if stored else self._guess(tag, own, parts)
        if layout == MUTABLE:
            if (value := self._found.get(parts[0])) is None:
                self._tags[parts[0]] = tag
                if own is None or own.layout < FROZEN:
                    value = self._stand_in(_other_type(tag, own))
                else:
                    value = object.__new__(own.cls)
                self._add(parts[0], value)
            return value
        if own is None or (layout != own.layout and min(layout, own.layout) < TUPLE):
            raise _other_type(tag, own)
        if stored and stored.bits and stored.bits != own.bits:
            parts = [own.renumbered(parts[0], stored.bits)]
        if layout < TUPLE:
            return _made(own, parts)
        if layout == FROZEN:
            value = self._build(tag, names := parts[::2], parts[1::2])
        else:
            value = self._build(tag, names := stored.names if stored else own.names[: len(parts)], parts)
        if own.layout == MUTABLE:
            self._thawed[id(value)] = tag
        if own.layout == MUTABLE or (own.made_anew and own.made_anew.difference(names)):
            self._loosened.add(tag)
        self._inherit(value, parts)
        return value

    def _plan(self, tag: Any) -> tuple[Own | None, Layout | None]:
        stored, known = (self._layouts or {}).get(tag), self._types.by_name
        if (own := known.get(tag)) is None and stored:
            own = next((known[name] for name in stored.aliases if name in known), None)
        if own is not None and getattr(own.cls, "__abstractmethods__", None):
            own = None  # no value can have this class any more
        plan = self._plans[tag] = own, stored
        return plan

    def _guess(self, tag: Any, own: Own | None, parts: list[Any]) -> int:
        """Format 1 does not say which layout a value has."""
        if own is None:
            raise _other_type(tag, own)
        is_number = len(parts) == 1 and type(parts[0]) is int
        if is_number and (own.layout in (FLAGS, TUPLE) or len(own.names) - len(own.constants) <= 1):
            self._doubt = tag
        if own.layout in (MEMBER, FLAGS) or (own.layout == TUPLE and len(parts) <= len(own.names)):
            return own.layout
        if is_number and own.layout != TUPLE:
            held = self._found.get(parts[0])
            if parts[0] == len(self._found) or type(held) is own.cls:
                return MUTABLE
        elif len(parts) % 2 == 0 and all(type(name) is str for name in parts[::2]):
            return FROZEN
        raise _other_type(tag, own)

    def _build(self, tag: str, names: list[str], values: Any, empty: Any = None) -> Any:
        own: Own = self._plans[tag][0]  # type: ignore[assignment]
        if len(names) != len(values):
            raise ValueError(f"{tag} has {len(values)} values for {len(names)} fields")
        if names != own.names:
            self._dropped.update(f"{tag}.{name}" for name in names if name not in own.names)
        return _making(tag, own.build, names, values, empty, self._unset if own.layout == MUTABLE else None)

    def _define(self, value: Any) -> object:
        self._defined.append(value)
        self.shares = True
        return _NO_ITEM

    def _refer(self, number: int) -> Any:
        """Each replica shares other frozen values. So none that has become mutable may have two holders."""
        value = self._defined[number]
        if id(value) in self._thawed:
            if number in self._held:
                raise Outdated(
                    f"the type {self._thawed[id(value)]!r} as a frozen one, whose values are shared"
                )
            self._held.add(number)
        return value

    def _inherit(self, value: Any, parts: list[Any]) -> bool:
        """Notes what a value has within it. Returns whether that is anything mutable."""
        for key in self._thawed.keys() & map(id, parts) if self._thawed else ():
            self._thawed[id(value)] = self._thawed[key]
        if self._open.isdisjoint(map(id, parts)):
            return False
        self._open.add(id(value))
        return True


def _making(tag: str, step: Callable[..., Any], *arguments: Any) -> Any:
    try:
        return step(*arguments)
    except Outdated, MemoryError:
        raise
    except Exception as error:  # of a default_factory, say. It must not pass for damage.
        raise Outdated(f"how to make a value of the type {tag!r}: {error!r}") from error


def _made(kind: Kind, parts: Any) -> Any:
    try:
        return kind.make(*parts)
    except MemoryError:
        raise
    except Exception as error:  # as for a new member of an enumeration, or a missing time zone
        raise Outdated(f"this value of the type {kind.tag!r}: {error!r}") from error


def _other_type(tag: object, own: Own | None) -> Outdated:
    return Outdated(f"the type {tag!r}" if own is None else f"the former layout of the type {tag!r}")


def _keys(value: object, items: list[Any]) -> list[Any]:
    return items[::2] if isinstance(value, dict) else items


def _fill_anew(value: Any, items: list[Any]) -> list[int] | None:
    """Returns the hashes under which the keys now lie, if it has filled the container."""
    if type(value) is frozenset:
        return None
    value.clear()
    with suppress(Exception):
        fresh, step, keys = items.copy(), 2 if isinstance(value, dict) else 1, _keys(value, items)
        hashes = [*map(hash, copies := rehashed(keys))]
        for place, (key, copy) in enumerate(zip(keys, copies)):
            if copy is not key and hashes[place] != hash(key):  # an earlier round was too early
                fresh[place * step] = copy
        BUILT_IN[type(value)].fill(value, fresh)  # type: ignore[misc]
        return hashes
    return None


def _is_whole(value: Any, items: list[Any], hashes: list[int] | None) -> bool:
    """A lookup would not tell of a changed hash that leads to the same slot."""
    with suppress(Exception):
        keys = rehashed(_keys(value, items))
        is_found = all(key in value for key in keys) if hashes is None else hashes == [*map(hash, keys)]
        return is_found and len(value) == len(keys)
    return False


def _bad_keys(keys: list[Any]) -> Outdated:
    names = ", ".join(sorted({type(key).__name__ for key in keys}))
    return Outdated(f"how to hash and tell apart the stored keys of the type {names}")
