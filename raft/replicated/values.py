"""Writes Python values as bytes and reads them back, in small steps, with their types and what they share.

The format is a stream of msgpack values. An array is `[tag, *parts]` (kinds.py). A value that can change is
`[tag, number, *parts]` wherever it occurs, and its content follows later: the stream has a count and as many
values for each number, from 0 for the outermost list. So cycles and depth need no recursion.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from hashlib import blake2b
from itertools import islice
from typing import Any, Final
from zlib import crc32

import msgpack

from raft.core.errors import Outdated, Unstorable
from raft.replicated.kinds import ATOMS, BUILT_IN, kind_of, paired, refusal_of

# A step takes about a millisecond. Each value counts for more than its size.
STEP_BYTES: Final = 256 << 10
VALUE_COST_BYTES: Final = 128
FILL_VALUES: Final = 1024  # an even number, so that no key is parted from its value
SMALL_VALUES: Final = 256
SMALL_DEPTH: Final = 4
SMALL_BYTES: Final = 16 << 10
_SHORT_ARRAYS: Final = range(0x90, 0xA0)  # their first bytes, with which no stream begins


class Values:
    """The built-in types and some of the user's. Of two with one name, the first counts."""

    all_current = False  # True once no member has release 0.6, which reads only format 1

    def __init__(self, classes: Iterable[type] = ()) -> None:
        self.by_type = dict(BUILT_IN)
        self.by_tag = {kind.tag: kind for kind in BUILT_IN.values()}
        for cls in classes:
            if (kind := kind_of(cls)) is not None and kind.tag not in self.by_tag:
                self.by_type[cls] = self.by_tag[kind.tag] = kind
        self.shape = sorted(
            (str(kind.tag), *getattr(cls, "__dataclass_fields__", getattr(cls, "_fields", ())))
            for cls, kind in self.by_type.items()
        )
        self.places = frozenset(f"{tag}.{name}" for tag, *names in self.shape for name in names)

    def mark(self, result: Any) -> int:
        """Returns 32 bits of a result. Raises Unstorable."""
        *_, fingerprint = self.scan([result], "a result")
        return (fingerprint or 0) & 0xFFFFFFFF

    def encode(self, items: list[Any], name: str) -> bytes:
        """Raises Unstorable, which calls the items `name`. A few atoms are simply one array."""
        if len(items) < len(_SHORT_ARRAYS) and ATOMS.issuperset(map(type, items)):
            try:
                return msgpack.packb(items)  # type: ignore[no-any-return]
            except (OverflowError, UnicodeError):
                pass
        return b"".join(Writer(self, items, name).slices())

    def decode(self, data: bytes) -> list[Any]:
        """Raises Outdated for an unknown type, and ValueError for bytes that encode() did not write."""
        if data and data[0] in _SHORT_ARRAYS:
            return msgpack.unpackb(data)  # type: ignore[no-any-return]
        reader = Reader(self)
        reader.feed(data)
        return reader.finish()

    def scan(self, items: list[Any], name: str) -> Iterator[int | None]:
        """Yields None after each step but the last, and then 64 bits that no hash seed changes."""
        digest = blake2b(digest_size=8)
        for step, data in enumerate(_Scanner(self, items, name).slices()):
            digest.update(data)
            if step:
                yield None
        yield int.from_bytes(digest.digest())


class Writer:
    """Writes one list, which must not change meanwhile."""

    _sums_sets = False  # True: a sum stands for the elements of a set, in whichever order they come

    def __init__(self, values: Values, items: list[Any], name: str) -> None:
        self._kinds = values.by_type
        self._name = name
        self.found: list[Any] = [items]  # all that can change, by number
        self._numbers: dict[int, int] = {}  # by identity
        self._parents = [0]  # where each was first seen
        self._number = 0  # whose content is being written
        self._cost = 0  # of this step
        self._pack = msgpack.Packer(default=self._wrap, unicode_errors="surrogatepass").pack

    def slices(self) -> Iterator[bytes]:
        pack, wrap, parts = self._pack, self._wrap, []
        try:
            for number, value in enumerate(self.found):
                self._number, item = number, None
                count, content = self._kinds[type(value)].content(value)  # type: ignore[misc]
                parts.append(pack(count))
                is_summed, total = self._sums_sets and type(value) is set, 0
                for item in content:
                    data = pack(item if type(item) in ATOMS else wrap(item))
                    if is_summed:
                        total += crc32(data)
                    else:
                        parts.append(data)
                    self._cost += len(data) + VALUE_COST_BYTES
                    if self._cost >= STEP_BYTES:
                        yield b"".join(parts)
                        parts, self._cost = [], 0
                if is_summed:
                    parts.append(pack(total))
                self._cost += 4 * VALUE_COST_BYTES
                if self._cost >= STEP_BYTES:
                    yield b"".join(parts)
                    parts, self._cost = [], 0
        except (ValueError, RecursionError) as error:
            raise Unstorable(f"{self._path_to(item)} cannot be replicated: {error}") from None
        yield b"".join(parts)

    def _wrap(self, value: Any) -> list[Any]:
        if (kind := self._kinds.get(type(value))) is None:
            raise ValueError(refusal_of(type(value)))
        if kind.content is None:
            parts = [part if type(part) in ATOMS else self._wrap(part) for part in kind.parts(value)]
            return [kind.tag, *(sorted(parts, key=self._pack) if type(value) is frozenset else parts)]
        number = self._numbers.setdefault(id(value), len(self.found))
        if number == len(self.found):
            self.found.append(value)
            self._parents.append(self._number)
        return [kind.tag, number, *kind.parts(value)]

    def _path_to(self, item: Any) -> str:
        path, number = "", self._number
        while number:
            parent = self.found[number]
            if item is not None:
                kind = self._kinds[type(parent)]
                _, content = kind.content(parent)  # type: ignore[misc]
                is_own = isinstance(kind.tag, str)
                pairs = paired(content).items() if is_own or isinstance(parent, dict) else enumerate(content)
                key = next((key for key, each in pairs if each is item), ...)
                is_attribute = is_own or (self._name == "self" and number == 1)
                path = ("[…]" if key is ... else f".{key}" if is_attribute else f"[{key!r:.40}]") + path
            item, number = parent, self._parents[number]
        return self._name + path


class _Scanner(Writer):
    """Writes what a fingerprint is made of. A small value counts by its content, whether or not it is shared.

    A command may store a constant, such as a default argument, which only a restored replica has twice.
    """

    _sums_sets = True
    _room = 0  # for further values in the present small one

    def _wrap(self, value: Any) -> list[Any]:
        if type(value) is int:  # msgpack asks for a long one, maybe in the middle of _unfold()
            return super()._wrap(value)
        self._room = SMALL_VALUES
        try:
            return self._unfold(value, SMALL_DEPTH)
        except (OverflowError, KeyError, ValueError):
            return super()._wrap(value)

    def _unfold(self, value: Any, depth: int) -> list[Any]:
        kind = self._kinds[type(value)]
        count, content = (0, ()) if kind.content is None else kind.content(value)
        head = list(islice(kind.parts(value), SMALL_VALUES + 1))
        self._room -= count + len(head)
        if self._room < 0 or not depth:
            raise OverflowError
        self._cost += (4 + count + len(head)) * VALUE_COST_BYTES
        parts = [*head, *content]
        if sum(len(each) for each in parts if type(each) in (str, bytes)) > SMALL_BYTES:
            raise OverflowError
        parts = [each if type(each) in ATOMS else self._unfold(each, depth - 1) for each in parts]
        return [
            kind.tag,
            None,
            *(sorted(parts, key=self._pack) if isinstance(value, set | frozenset) else parts),
        ]


class Reader:
    """Reads one list from slices, which may be cut anywhere."""

    def __init__(self, values: Values) -> None:
        self._values = values
        self._found: list[Any] = [[]]
        self._number = 0  # whose content comes next
        self._left: int | None = None  # how much of it; None before its count
        self._items: list[Any] = []
        self._stream = msgpack.Unpacker(
            list_hook=self._make, unicode_errors="surrogatepass", max_buffer_size=0, read_size=4096
        )

    def feed(self, data: bytes) -> None:
        self._stream.feed(data)
        try:
            while self._number < len(self._found) and self._fill_some(self._found[self._number]):
                pass
        except (TypeError, LookupError, ArithmeticError, msgpack.UnpackException) as error:
            raise ValueError(f"these bytes are no stored values: {error!r}") from error

    def _fill_some(self, value: Any) -> bool:
        if self._left is None:
            self._left = next(self._stream, None)
            if self._left is None:
                return False
        count = min(self._left, FILL_VALUES)
        self._items += islice(self._stream, count - len(self._items))
        if len(self._items) < count:
            return False
        self._values.by_type[type(value)].fill(value, self._items)  # type: ignore[misc]
        self._items, self._left = [], self._left - count or None
        self._number += self._left is None
        return True

    def _make(self, array: list[Any]) -> Any:
        tag, *parts = array
        if (kind := self._values.by_tag.get(tag)) is None:
            raise Outdated(f"the type {tag!r}")
        if kind.content is not None:
            if (number := parts.pop(0)) == len(self._found):
                self._found.append(kind.make(*parts))
            return self._found[number]
        try:
            return kind.make(*parts)
        except Exception as error:  # as for a new member of an enumeration, or a missing time zone
            raise Outdated(f"this value of the type {tag!r}: {error!r}") from error

    def finish(self) -> list[Any]:
        if self._number < len(self._found):
            raise ValueError("the stored values end too early")
        del self._stream  # its hook would keep all values until the next garbage collection
        return self._found[0]  # type: ignore[no-any-return]
