"""Tells the stored items of a file's list from records that only have numbers as their names.

Pure: knows keys and their revisions. The store keeps no mark of a list, so the evidence is which keys were
written together.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Container, Iterable, Mapping
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from kvstore.client import KeyValue

_ITEM: Final = re.compile(rb"(0|[1-9][0-9]{0,999})(?:/|\Z)")  # how a key of an item goes on below its list


def number_of(key: bytes, path: bytes) -> int:
    """Returns the item that a key below `path` belongs to, or -1."""
    found = _ITEM.match(key, len(path) + 1)
    return int(found[1]) if found else -1


def list_of(key: bytes, lists: Container[bytes]) -> bytes:
    """Returns the path of the list at or above the key, or no bytes."""
    while key and key not in lists:
        key = key.rpartition(b"/")[0]
    return key


class Writes(NamedTuple):
    """What the history says of some revisions."""

    changes: Mapping[int, str]  # of those that are pieces
    imports: Collection[int]

    def of(self, records: Iterable[KeyValue]) -> set[int | str]:
        """Returns the changes that created these keys, and those that wrote them last."""
        revisions = {revision for each in records for revision in (each.create_revision, each.mod_revision)}
        return {self.changes.get(revision, revision) for revision in revisions}


class FileList:
    """A list of the file, and the numbered keys that are stored in its place. Both are by item."""

    def __init__(self) -> None:
        self.wanted: dict[int, dict[bytes, bytes]] = {}
        self.stored: dict[int, list[KeyValue]] = {}

    def surplus(self) -> list[KeyValue]:
        """Returns the keys that the file lacks. The last item is first, so a stopped import leaves no gap."""
        numbers = sorted(self.stored, reverse=True)
        return [each for at in numbers for each in self.stored[at] if each.key not in self.wanted.get(at, ())]

    def dropped(self, writes: Writes, of_file: set[int | str]) -> list[KeyValue]:
        """Returns the surplus keys of a real list. `of_file` has the changes that wrote keys of the file."""
        lasting = (at for at, item in self.stored.items() if not all(each.lease for each in item))
        if not all(at in self.stored for at in range(max(lasting, default=0) + 1)):
            return []
        # Any record 0 was written together with itself, so that alone proves nothing.
        others = writes.of(each for at, item in self.stored.items() if at for each in item)
        imported = writes.of(each for each in self.stored[0] if each.mod_revision in writes.imports)
        of_first = writes.of(self.stored[0]) & others
        if (others - of_first).isdisjoint(writes.imports):  # or else each record has a file of its own
            of_first |= imported
        surplus = self.surplus()
        going = {
            each.key for each in surplus if any(at in of_file or at in of_first for at in writes.of([each]))
        }
        going -= self._of_records(going, writes)
        return [each for each in surplus if each.key in going]

    def _of_records(self, going: Container[bytes], writes: Writes) -> set[bytes]:
        """A program may write a record together with a counter, or with a field of record 0.

        Whoever writes a list writes whole items, and also the items before them.
        """
        kept: set[bytes] = set()
        follows_record = False
        for at in sorted(self.stored.keys() - self.wanted.keys()):
            item = [each for each in self.stored[at] if not each.lease]
            foreign = {each.create_revision for each in item if each.key not in going}
            doubtful = [each for each in item if follows_record or each.create_revision in foreign]
            kept.update(each.key for each in doubtful if each.mod_revision not in writes.imports)
            follows_record |= 0 < len(doubtful) == len(item)
        return kept

    def inherited(self, staying: Container[bytes]) -> list[bytes]:
        """Returns those of the staying keys that would become fields of a changed item."""
        return [each.key for at in self._changed() for each in self.stored[at] if each.key in staying]

    def would_mix(self) -> bool:
        """Tells whether the file's absent keys would become fields of a stored item that differs."""
        return any(self.wanted[at].keys() - {each.key for each in self.stored[at]} for at in self._changed())

    def _changed(self) -> Iterable[int]:
        """An item that only gains or loses fields is still the same item."""
        for at in sorted(self.wanted.keys() & self.stored.keys()):
            wanted, stored = self.wanted[at], [each for each in self.stored[at] if not each.lease]
            equal = [each.value == wanted[each.key] for each in stored if each.key in wanted]
            if stored and not (equal and all(equal)):
                yield at


def lists_of(
    paths: Iterable[bytes], wanted: Mapping[bytes, bytes], stored: Iterable[KeyValue]
) -> list[FileList]:
    lists = {path: FileList() for path in paths}
    for key, value in wanted.items() if lists else ():
        if (path := list_of(key, lists)) and (number := number_of(key, path)) >= 0:
            lists[path].wanted.setdefault(number, {})[key] = value
    for record in stored if lists else ():
        if (path := list_of(record.key, lists)) and (number := number_of(record.key, path)) >= 0:
            lists[path].stored.setdefault(number, []).append(record)
    return [*lists.values()]
