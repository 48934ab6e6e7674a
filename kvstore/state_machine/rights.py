"""What a user may do: whether the union of its rights covers a range of keys, and how a refusal is worded.

Pure: knows rights and ranges. A refusal may be remembered by a session. So its text must be the same on all
nodes, and a change of any text here needs a new `fingerprint_version`.
"""

from bisect import bisect_right
from collections.abc import Iterable, Mapping
from typing import Final

from kvstore.base.codes import (
    ADMINISTERS,
    MAX_BOUND_BYTES,
    OPERATES,
    PERMISSION_DENIED,
    READS,
    TREE,
    WRITES,
)
from kvstore.protocol import prefix_range
from kvstore.protocol.key_paths import below
from kvstore.protocol.unpacking import error_result
from kvstore.protocol.users import Right, User

UNKNOWN: Final = error_result(PERMISSION_DENIED, "this user or key was removed")

Span = tuple[bytes, bytes]
"""A range of keys: (start, end), where the end is excluded."""

_NO_END: Final = b"\xff" * (MAX_BOUND_BYTES + 1)  # sorts after all keys and all ends of ranges
_ALL_KEYS: Final = (b"\x00", b"\x00")
_MAX_LETTERS: Final = 60  # of a key or name in a refusal
_MAX_RIGHTS: Final = 6  # in a refusal
# Control characters are shown as numbers.
_ESCAPES: Final = {code: f"\\x{code:02x}" for code in (*range(0x20), *range(0x7F, 0xA0))}
_VERBS: Final = {READS: "read", WRITES: "only write", READS | WRITES: "write"}


def span_of(key: bytes, range_end: bytes) -> Span:
    """Returns the Span of a range that is given as in a read or delete."""
    if not range_end:
        return key, key + b"\x00"
    return key, _NO_END if range_end == b"\x00" else range_end


def spans_of(right: Right) -> list[Span]:
    """Returns the keys of a right. A tree is a path and what is below it, and no neighbour: never /app-x."""
    if right.scope != TREE:
        return [span_of(right.key, right.range_end)] if right.key else []
    return [span_of(right.key, b""), below(right.key)] if right.key else [below(right.key)]


class KeySet:
    """The union of some ranges. Never changes."""

    __slots__ = ("_ends", "_starts")

    def __init__(self, spans: Iterable[Span]) -> None:
        # Ranges with at least one key between them, in order: range i is from _starts[i] to before _ends[i].
        self._starts: list[bytes] = []
        self._ends: list[bytes] = []
        for start, end in sorted(spans):
            if self._ends and start <= self._ends[-1]:
                self._ends[-1] = max(end, self._ends[-1])
            elif start < end:
                self._starts.append(start)
                self._ends.append(end)

    def has(self, key: bytes) -> bool:
        """A faster covers() for a single key."""
        position = bisect_right(self._starts, key)
        return position > 0 and key < self._ends[position - 1]

    def covers(self, start: bytes, end: bytes) -> bool:
        """Tells whether the set has all keys in [start, end). An empty range is always covered."""
        position = bisect_right(self._starts, start)
        return (position > 0 and end <= self._ends[position - 1]) or start >= end

    def overlaps(self, start: bytes, end: bytes) -> bool:
        """Tells whether the set has any key in [start, end), which is not empty."""
        position = bisect_right(self._ends, start)
        return position < len(self._starts) and self._starts[position] < end

    def __le__(self, other: KeySet) -> bool:
        """Tells whether this set is a subset of `other`."""
        return self is other or all(map(other.covers, self._starts, self._ends))


class Rights:
    """All that one user may do, including the rights it inherits from other users. Never changes."""

    __slots__ = ("administers", "granted", "is_by_root", "name", "number", "operates", "reads", "writes")

    def __init__(self, name: str, number: int, rights: Iterable[Right], *, is_by_root: bool = False) -> None:
        """`number` is the user's, and `rights` are those of all users whose rights it has.

        `is_by_root`: root acts for the user, in root's own session, and perhaps with root's own lease.
        """
        self.name = name
        self.number = number
        self.is_by_root = is_by_root
        self.granted = list(dict.fromkeys(rights))
        allows = 0
        for right in self.granted:
            allows |= right.allows
        self.administers = bool(allows & ADMINISTERS)
        self.operates = bool(allows & (OPERATES | ADMINISTERS))
        self.reads = self._keys(READS)
        self.writes = self._keys(WRITES)

    def _keys(self, allows: int) -> KeySet:
        if self.administers:
            return KeySet([span_of(*_ALL_KEYS)])
        return KeySet(span for right in self.granted if right.allows & allows for span in spans_of(right))

    def owns(self, owner: int) -> bool:
        """Tells whether the user owns what belongs to `owner`. An administrator owns everything."""
        return owner == self.number or self.administers

    def may_use(self, owner: int) -> bool:
        """Tells whether the user may use a session or lease that belongs to `owner`."""
        return owner == self.number or self.administers or (owner == 0 and self.is_by_root)

    def may(self, right: Right) -> bool:
        """Tells whether the user may do all that this right allows."""
        allows, spans = right.allows, spans_of(right)
        return (
            (self.administers or not allows & ADMINISTERS)
            and (self.operates or not allows & OPERATES)
            and (not allows & READS or all(self.reads.covers(*span) for span in spans))
            and (not allows & WRITES or all(self.writes.covers(*span) for span in spans))
        )

    def refusal(self, what: str) -> bytes:
        """Returns the result of something that the user may not do. `what` begins with a verb."""
        some = [_described(right) for right in self.granted[:_MAX_RIGHTS]]
        if len(self.granted) > _MAX_RIGHTS:
            some.append(f"and {len(self.granted) - _MAX_RIGHTS} more")
        known = f"it may {', '.join(some)}" if some else "it has no rights"
        return error_result(PERMISSION_DENIED, f"{_readable(self.name)} may not {what}: {known}")


def with_included(user: User, users: Mapping[str, User]) -> list[User]:
    """Returns the user, and then all whose rights it has, directly or indirectly."""
    found, names = [user], {user.name}
    for each in found:
        found += [users[name] for name in each.includes if name not in names]
        names.update(each.includes)
    return found


def what_is_asked(right: Right) -> str:
    """Describes what a right allows, for a refusal."""
    if right.allows & ADMINISTERS:
        return "administer"
    if right.allows & OPERATES:
        return "operate"
    keys = path_text(right.key) if right.scope == TREE else keys_text(right.key, right.range_end)
    return f"{'write' if right.allows & WRITES else 'read'} {keys}"


def keys_text(key: bytes, range_end: bytes) -> str:
    """Describes the keys of a range."""
    if not range_end:
        return f'"{_shown(key)}"'
    if (key, range_end) == _ALL_KEYS:
        return "all keys"
    if (key, range_end) == prefix_range(key):
        return f'all that begins with "{_shown(key)}"'
    if range_end == b"\x00":
        return f'all from "{_shown(key)}" on'
    return f'"{_shown(key)}" to "{_shown(range_end)}"'


def _described(right: Right) -> str:
    if right.allows & (OPERATES | ADMINISTERS):
        return "administer" if right.allows & ADMINISTERS else "operate"
    keys = path_text(right.key) if right.scope == TREE else keys_text(right.key, right.range_end)
    return f"{_VERBS[right.allows]} {keys}"


def path_text(path: bytes) -> str:
    """Returns a path in normal form as a refusal shows it."""
    return _shown(path) or "/"


def _shown(key: bytes) -> str:
    return _readable(key.decode(errors="backslashreplace"))


def _readable(text: str) -> str:
    text = text.translate(_ESCAPES)
    return text if len(text) <= _MAX_LETTERS else f"{text[:_MAX_LETTERS]}…"
