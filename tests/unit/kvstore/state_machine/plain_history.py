"""What times, authors and kept paths ought to be, in a model that forgets no revision and no stamp.

A kept path is only a floor here: what it holds is looked up in the list of all revisions. Shares nothing with
the production code but the numbers of the protocol.
"""

from dataclasses import dataclass, field
from typing import Any

from kvstore.base import codes
from kvstore.base.codes import OK, READS
from tests.unit.kvstore.state_machine.plain_model import Draft, PlainModel, Record, Refused, Result
from tests.unit.kvstore.state_machine.plain_transaction import is_in

Row = list[Any]  # [before, after]
ROW_BYTES = 500
CAUSES = {codes.LEASE_EXPIRE: 1, codes.LEASE_REVOKE: 2}


def is_in_tree(key: bytes, path: bytes) -> bool:
    return key == path or key.startswith(path + b"/")


@dataclass
class PlainPath:
    seconds: int
    max_bytes: int
    floor: int
    made_at: dict[int, int] = field(default_factory=dict)  # by revision: the age from which its span counts


class PlainHistory(PlainModel):
    """Owned by a test. The new rules hold."""

    def __init__(self, *, max_sessions: int) -> None:
        super().__init__(max_sessions=max_sessions)
        self.began: tuple[int, int] | None = None  # revision and time
        self.date_ms = self.age_ms = 0
        self.stamps: dict[int, list[Any]] = {}
        self.names: dict[int, list[str]] = {}
        self.paths: dict[bytes, PlainPath] = {}
        self.purged: set[tuple[bytes, int]] = set()
        self._author: list[Any] = []
        self._writes |= {
            codes.KEEP_HISTORY: self._keep,
            codes.PURGE_HISTORY: self._purge,
            codes.RAISE_REVISION: self._raise,
            codes.RAISE_RESTORED: self._raise_restored,
            codes.SWITCH_RULES: lambda *_: [OK, self.revision],
            codes.BEGIN_HISTORY: self._begin,
            codes.TELL_TIME: self._tell_time,
            codes.NAME_SESSION: self._name,
            codes.AGE_KEPT: self._age,
        }
        self._reads |= {
            codes.CHANGE: self._change,
            codes.MOMENT: self._moment,
            codes.STAMPS: self._stamps_of,
            codes.KEPT_PATHS: self._kept_paths,
            codes.FROM_KEPT: self._from_kept,
        }

    # -- stamps ----------------------------------------------------------------------------------------

    def apply(self, command: list[Any] | None, number: int = 0) -> Result | None:
        if command is not None:
            message = ""
            if command[3] == codes.WITH_MESSAGE:
                message, command = command[4], command[:3] + command[5:]
            self._author = [CAUSES.get(command[3], 0), *self._who(command, number), message]
        return super().apply(command, number)

    def _who(self, command: list[Any], number: int) -> list[str]:
        for name, user in self.users.by_name.items():
            labels = {known: label.decode() for label, (known, _) in user.keys.items()}
            if number == user.number or number in labels:
                return [name, labels.get(number, ""), "", ""]
        is_root = self.users.were_there and command[3] != codes.LEASE_EXPIRE
        return self.names.get(command[0], ["root" if is_root else "", "", "", ""])

    def _commit(self, draft: Draft) -> None:
        super()._commit(draft)
        if draft.events:
            self._sign()
            for path, kept in self.paths.items():
                if any(is_in_tree(event[1], path) for event in draft.events):
                    self._make_room(path, kept)

    def _sign(self) -> None:
        if self.began:
            self.stamps[self.revision] = [self.revision, self.date_ms, *self._author]

    def _begin(self, draft: Draft, time_ms: int) -> Result:
        self.began = self.began or (self.revision, time_ms)
        return self._tell_time(draft, time_ms)

    def _tell_time(self, _: Draft, time_ms: int) -> Result:
        self.date_ms = max(self.date_ms, time_ms) if self.began else 0
        return [OK, self.revision]

    def _name(self, _: Draft, session_id: int, user: str, client: str, host: str) -> Result:
        if self.began and session_id in self.sessions:
            self.names[session_id] = [user, "", client, host]
        return [OK, self.revision]

    def _raise(self, _: Draft | None, revision: int) -> Result:
        while self.revision < revision:
            self.contents.append(self.contents[-1])
            self.events.append([])
            self._sign()
            self.compact_revision = self.revision
        return [OK, self.revision]

    def _raise_restored(self, _: Draft, revision: int) -> Result:
        """The keys of locks are deleted, and then made anew in their order."""
        self._raise(None, revision)
        self.id_offset = revision - self.index
        records = sorted(self.contents[-1].values(), key=lambda record: (record[2], record[0]))
        places = [record for record in records if record[5] and record[0].endswith(b"/%x" % record[5])]
        draft = Draft(self.contents[-1], self.revision, self.index)
        for record in places:
            draft.delete(record[0], b"")
        self._commit(draft)
        for key, value, *_numbers, lease in places:
            draft = Draft(self.contents[-1], self.revision, self.index)
            draft.put(key, value, lease)
            self._commit(draft)
        return self._raise(None, self.revision + bool(places))

    # -- kept paths ------------------------------------------------------------------------------------

    def _keep(self, _: Draft, path: bytes, seconds: int, max_bytes: int) -> Result:
        old = self.paths.get(path)
        if not seconds:
            self.paths.pop(path, None)
        elif old is None:
            self.paths[path] = PlainPath(seconds, max_bytes or 64 << 20, self.revision)
        else:
            old.seconds, old.max_bytes = seconds, max_bytes or old.max_bytes
        return [OK, self.revision, int(old is not None)]

    def _sizes(self, path: bytes) -> dict[int, int]:
        """Returns the bytes of each revision that a path holds, the oldest first."""
        sizes: dict[int, int] = {}
        for revision in range(self.paths[path].floor + 1, self.revision + 1):
            for before, after in self.rows_at(revision):
                if is_in_tree(after[0], path):
                    size = ROW_BYTES + len(after[0]) + (len(before[1]) if before else 0)
                    sizes[revision] = sizes.get(revision, 0) + size
        return sizes

    def _make_room(self, path: bytes, kept: PlainPath) -> None:
        sizes = self._sizes(path)
        if sum(sizes.values()) > kept.max_bytes:
            while len(sizes) > 1 and sum(sizes.values()) > kept.max_bytes - kept.max_bytes // 16:
                kept.floor = min(sizes)
                del sizes[kept.floor]

    def _age(self, _: Draft, from_ms: int, to_ms: int) -> Result:
        if self.paths and self.age_ms == from_ms <= to_ms:
            self.age_ms = to_ms
            for path, kept in self.paths.items():
                grain_ms, revisions = 10 * kept.seconds, [*self._sizes(path)]
                age = -(-to_ms // grain_ms) * grain_ms
                for revision in revisions:  # no change expires before an older one
                    age = max(age, kept.made_at.setdefault(revision, age))
                expired = [each for each in revisions if kept.made_at[each] + 1000 * kept.seconds <= to_ms]
                kept.floor = max(expired, default=kept.floor)
                self._make_room(path, kept)
        return [OK, self.revision]

    def _purge(self, _: Draft, key: bytes) -> Result:
        def past_values(floor: int) -> set[tuple[bytes, int]]:
            records = [contents.get(key) for contents in self.contents[floor:]]
            return {(key, record[3]) for record in records if record and record != records[-1]}

        dropped = past_values(self.floor_of(key)) - self.purged
        if past_values(self.floor):
            self.compact_revision = max(
                event[4] for events in self.events for event in events if event[1] == key
            )
        self.purged |= dropped
        return [OK, self.revision, len(dropped), self.compact_revision]

    # -- what is known ---------------------------------------------------------------------------------

    @property
    def floor(self) -> int:
        return max(1, self.compact_revision)

    def floor_of(self, key: bytes, range_end: bytes = b"") -> int:
        """Returns the oldest revision as of which a range, or the tree of a key, can be read."""

        def contains(path: bytes) -> bool:
            if not range_end:
                return is_in_tree(key, path)
            return path + b"/" <= key and b"\0" != range_end <= path + b"0"

        return min([self.floor, *(kept.floor for path, kept in self.paths.items() if contains(path))])

    def _shown(self, record: Record | None) -> Record | None:
        is_purged = record is not None and (record[0], record[3]) in self.purged
        return [record[0], b"(purged)", 0, *record[3:]] if is_purged else record

    def rows_at(self, revision: int) -> list[Row]:
        before = self.contents[revision - 1]
        return [[self._shown(before.get(each[1])), self._shown(each[1:])] for each in self.events[revision]]

    def rows_of(self, key: bytes) -> list[Row]:
        """Returns the rows after the key's floor, and the version that it had there."""
        floor = self.floor_of(key)
        later = (row for at in range(floor + 1, self.revision + 1) for row in self.rows_at(at))
        last = self.contents[floor].get(key)
        if last is None and floor == self.compact_revision:  # watchers may still ask for that delete
            last = next((event[1:] for event in self.events[floor] if event[1] == key), None)
        return [*([[None, self._shown(last)]] if last else []), *(row for row in later if row[1][0] == key)]

    def is_asked(self, version: Record, read: list[Any]) -> bool:
        """Tells whether a version passes all filters of a LOG."""
        _, key, range_end, flags, newest, from_key, oldest, since_ms, _, author = read
        name, revision, stamp = version[0], version[3], self.stamps.get(version[3])
        return bool(
            (is_in_tree(name, key) if flags & codes.TREE_ONLY else is_in(name, key, range_end))
            and revision >= oldest
            and (not newest or revision < newest or (revision == newest and name >= from_key))
            and (not since_ms or (stamp and stamp[1] >= since_ms))
            and (not author or (stamp and author in (stamp[3], stamp[5], f"{stamp[3]}/{stamp[4]}")))
        )

    def log(self, read: list[Any]) -> list[Row]:
        """Returns the rows of all pages together."""
        keys = {event[1] for events in self.events for event in events}
        rows = [row for key in keys for row in self.rows_of(key) if self.is_asked(row[1], read)]
        if read[3] & codes.KEYS_ONLY:
            rows = [[each and [each[0], b"", *each[2:]] for each in row] for row in rows]
        return sorted(rows, key=lambda row: (-row[1][3], row[1][0]))

    def may_read(self, number: int, key: bytes, range_end: bytes = b"", *, is_tree: bool = False) -> bool:
        user = self.users.user_of(number)
        spans = [(key, b""), (key + b"/", key + b"0")] if is_tree else [(key, range_end)]
        return user is None or all(self.users.has(user, READS, *span) for span in spans)

    # -- reads -----------------------------------------------------------------------------------------

    def _may_read(self, key: bytes, *, is_tree: bool = False) -> bool:
        """For what a kept path tells of itself, the keys below it suffice."""
        span = (key + b"/", key + b"0") if is_tree else (key, b"")
        return self.may_read(self._user.number if self._user else 0, *span)

    def _time_of(self, floor: int) -> int:
        return self.stamps[floor][1] if floor in self.stamps else self.began[1] if self.began else 0

    def _change(self, revision: int, from_key: bytes) -> Result:
        """As if an answer had room for all rows."""
        if revision > self.revision:
            raise Refused(codes.FUTURE_REVISION, self.revision)
        rows = [row for row in self.rows_at(revision) if revision > self.floor_of(row[1][0])]
        if not rows and revision != 1:
            raise Refused(codes.COMPACTED, self.floor + 1)
        rows = [row for row in rows if self._may_read(row[1][0])]
        if not rows and self._user is not None and not self.users.may_all(self._user):
            raise Refused(codes.PERMISSION_DENIED)
        rest = [row for row in rows if row[1][0] >= from_key]
        return [OK, self.revision, len(self.events[revision]), False, rest, self.stamps.get(revision)]

    def _moment(self, path: bytes, time_ms: int) -> Result:
        floor = self.floor_of(path) if self._may_read(path, is_tree=True) else self.floor
        found = 0
        if self.began and (time_ms >= self._time_of(floor) or floor == self.began[0] == 1):
            found = max([self.began[0], *(at for at, stamp in self.stamps.items() if stamp[1] <= time_ms)])
        if 0 < found < self.floor:  # the last change of the kept path says as much
            top = next(
                each for each, kept in self.paths.items() if kept.floor == floor and is_in_tree(path, each)
            )
            found = max([floor, *(at for at in self._sizes(top) if at <= found)])
        return [OK, self.revision, found, floor, self._time_of(floor)]

    def _stamps_of(self, *asked: Any) -> Result:
        stamps = [
            self.stamps.get(revision) if any(row[1][3] == revision for row in self.rows_of(key)) else None
            for key, revision in zip(asked[::2], asked[1::2])
        ]
        return [OK, self.revision, stamps]

    def _kept_paths(self) -> Result:
        user, paths = self._user, []
        for path, kept in sorted(self.paths.items()):
            if (
                user is None
                or self.users.may_operate(user)
                or self._may_read(path, is_tree=True)
                or any(
                    bits & READS and is_in_tree(place[1], path) for bits, place in self.users.granted(user)
                )
            ):
                sizes = self._sizes(path)
                bounds = kept.seconds, kept.max_bytes, sum(sizes.values()), len(sizes)
                paths.append([path, *bounds, kept.floor, self._time_of(kept.floor)])
        return [OK, self.revision, self.began[1] if self.began else 0, paths]

    def _from_kept(self, operation: int, *arguments: Any) -> Result:
        revision, path = arguments[3], arguments[0]
        span = arguments[:2] if operation == codes.RANGE else (path + b"/", path + b"0")
        if 0 < revision < min(self.compact_revision, self.floor_of(*span)):
            raise Refused(codes.COMPACTED, self.floor_of(*span))
        compacted, self.compact_revision = self.compact_revision, 0
        try:
            result = self._reads[operation](*arguments)
        finally:
            self.compact_revision = compacted
        if operation == codes.RANGE:
            shown = [self._shown(record) for record in result[4]]
            result[4] = [[each[0], b"", *each[2:]] if arguments[4] else each for each in shown]
        return result
