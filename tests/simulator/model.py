"""What the store must answer: a second, simple implementation of its commands, to compare with.

Fed with the committed commands in log order, once each. Knows the protocol's encoding and the meaning of each
operation, and shares no code with kvstore's store or sessions. Remembers every revision, so that a read can
be checked against the very revision that it names.
"""

from bisect import bisect_right
from collections.abc import Callable
from functools import partial
from itertools import batched
from typing import Any, NamedTuple

import msgpack

from kvstore import protocol
from kvstore.base.codes import (
    ADD_KEY,
    ADD_USER,
    CHANGE_USER,
    CLOCK_STEPPED,
    DONE_WITH,
    GRANT,
    INTERNAL_BYTE,
    KEEP_HISTORY,
    LEASE_EXPIRE,
    LEASE_GRANT,
    LEASE_KEEPALIVE,
    LEASE_REVOKE,
    LEASE_TICK,
    PUT_TTL,
    RAISE_RESTORED,
    RAISE_VERSION,
    RECIPES,
    SET_QUOTA,
    SWITCH_RULES,
    TAG_BYTES,
    TELL_TIME,
    UPGRADE_NEEDED,
    USER_EXISTS,
    USER_NOT_FOUND,
    USER_TAG,
    WITH_MESSAGE,
    WORK,
)
from tests.unit.kvstore.state_machine.plain_quotas import has_room, is_in_tree
from tests.unit.kvstore.state_machine.plain_transaction import holds, is_in
from tests.unit.kvstore.state_machine.recipes.plain_queues import PlainQueues
from tests.unit.kvstore.state_machine.recipes.plain_recipes import PlainRecipes, Refusal, owns_lease

Record = list[Any]  # [key, value, create_revision, mod_revision, version, lease], as on the wire
Chosen = tuple[bool, list[list[Any]]]  # whether its compares hold, and the operations of that branch
Changes = dict[bytes, tuple[bytes, int] | None]  # by key: the value and lease, or None for a delete
LATEST_FIRST = 3, 1, 0, 0, 0, 0  # the selection of a range: by create_revision, descending, without bounds


class Change(NamedTuple):
    """What one revision did to one key: `record` is None if it removed it."""

    revision: int
    record: Record | None


class Lease:
    """Owned by the model."""

    __slots__ = ("ends_at_ms", "renewed_at", "ttl_seconds")

    def __init__(self, ttl_seconds: int, index: int) -> None:
        self.ttl_seconds = ttl_seconds
        self.renewed_at = index
        self.ends_at_ms: int | None = None  # None: not known before the next tick


class Guest:
    """The only user of a run. It gets one key, and one right that comes and goes. Owned by the model."""

    def __init__(self) -> None:
        self.number = self.key_number = 0  # 0: not added yet
        self.granted_at = 0  # the index since which it has its right; 0: it has none
        self.last_readable = 0  # the revision at which it last lost its right
        self._tree = b""  # of its right

    def may(self, operation: int, arguments: list[Any]) -> bool:
        """It writes only by recipes, in runs where its right is to read and write a tree. Its leases and
        sessions are its own, and need no right."""
        if operation not in RECIPES:
            return True
        writes = arguments[-1] if operation == DONE_WITH else []
        keys = [arguments[0], *(write[1] for write in writes)]
        return bool(self.granted_at) and all(is_in_tree(key, self._tree) for key in keys)

    def change(self, index: int, revision: int, action: int, _: bytes, *right: Any) -> list[Any]:
        if action == ADD_USER:
            self.number = self.number or index
            return [protocol.OK, revision, index, 1] if self.number == index else [USER_EXISTS]
        if not self.number:
            return [USER_NOT_FOUND]
        if action == ADD_KEY:
            self.key_number = self.key_number or index
            return [protocol.OK, revision, self.key_number, int(self.key_number == index)]
        is_new = (action == GRANT) != bool(self.granted_at)
        if is_new and action == GRANT:
            self.granted_at, self._tree = index, right[2]
        elif is_new:
            self.granted_at, self.last_readable = 0, revision
        return [protocol.OK, revision, self.number, int(is_new)]


class StoreModel:
    """Owned by the oracles."""

    def __init__(self) -> None:
        self.revision = 1
        self.compact_revision = 0
        self.compactions = 0
        self.keys: dict[bytes, list[Change]] = {}  # all changes of each key, in order of revision
        self.changes: list[tuple[int, bytes, Record | None]] = []  # the same, in one list
        self.records: dict[bytes, Record] = {}  # those that exist now
        self.max_sessions = 0  # 0: no bound that anybody would reach
        # The answers to retries by sequence, of which none is ever forgotten; who was used last comes last.
        self._sessions: dict[int, dict[int, Callable[[], list[Any]]]] = {}
        self._floors: dict[int, int] = {}
        self._nonces: dict[bytes, list[Any]] = {}
        self.guest = Guest()
        self.time_ms = 0
        self.leases: dict[int, Lease] = {}
        self.expired: Callable[[int], None] = _nobody  # told of each lease that a leader ends
        self.has_new_rules = self._has_version_4 = False
        self.version = 0  # of the last RAISE_VERSION that raised it
        self.told_ms = 0  # the date that a leader has told last
        self.steps_back = 0  # how often that was earlier than the one before
        self.recipes, self.queues = PlainRecipes(self), PlainQueues(self)
        self._recipe_commands = self.recipes.commands | self.queues.commands
        self.quotas: dict[bytes, tuple[int, int]] = {}  # by path: the most bytes and keys
        self._outlived: list[int] = []  # the leases that their puts with a TTL have lost in this command
        self.kept_from: dict[bytes, int] = {}  # by path: the revision at which it began to be kept
        self.index = 0  # of the command that is being applied
        self.awaits_bump = False
        self._id_offset = 0  # of sessions and leases, from the index
        self.repeats = 0  # commands that came again, and must not have had an effect

    def now(self, key: bytes) -> Record | None:
        return self.records.get(key)

    def at(self, key: bytes, revision: int) -> Record | None:
        changes = self.keys.get(key, [])
        position = bisect_right(changes, revision, key=lambda change: change.revision)
        return changes[position - 1].record if position else None

    def contents(self, revision: int | None = None) -> list[Record]:
        """All keys, now or as of a revision."""
        if revision is None:
            return sorted(self.records.values())
        records = [self.at(key, revision) for key in sorted(self.keys)]
        return [record for record in records if record is not None]

    def apply(self, index: int, body: bytes) -> list[Any]:
        """The result that every node must give for this entry."""
        self.index = index
        if is_internal(body):
            self._note_time(*msgpack.unpackb(body[1:]))
        result = self._apply(index, body)
        while self._outlived:
            self.drop_if_unused(self._outlived.pop())
        return result

    def _note_time(self, operation: int, *arguments: Any) -> None:
        is_raise = operation == RAISE_VERSION and arguments[0] > self.version
        if is_raise:
            self.version = arguments[0]
        is_step_back = operation == CLOCK_STEPPED and arguments[1] < arguments[0]
        if is_raise or ((operation == TELL_TIME or is_step_back) and self.version):
            date_ms = arguments[1] if is_step_back else arguments[-1]
            self.steps_back += date_ms < self.told_ms
            self.told_ms = date_ms

    def _apply(self, index: int, body: bytes) -> list[Any]:
        if self.awaits_bump:
            return self._raise(body)
        if is_internal(body):
            operation, *arguments = msgpack.unpackb(body[1:])
            self.has_new_rules |= operation in (SWITCH_RULES, RAISE_VERSION)
            self._has_version_4 |= operation == RAISE_VERSION
            if operation == RAISE_RESTORED:
                return [protocol.BAD_REQUEST]  # only the first one counts
            if operation == CLOCK_STEPPED and not self._has_version_4:
                return [UPGRADE_NEEDED]
            execute = {LEASE_TICK: self._tick, LEASE_EXPIRE: self._expire}.get(operation)
            return [protocol.OK, self.revision] if execute is None else execute(*arguments)
        return self._apply_write(index, *msgpack.unpackb(untagged(body)), is_guest=body != untagged(body))

    def _apply_write(
        self, index: int, session: int, sequence: int, floor: int, operation: int, *rest: Any, is_guest: bool
    ) -> list[Any]:
        arguments = [*rest]
        if operation in (KEEP_HISTORY, WITH_MESSAGE) and not self.has_new_rules:
            return [UPGRADE_NEEDED]
        if operation == WITH_MESSAGE:
            _, operation, *arguments = arguments
        if operation in RECIPES and self.version < (7 if operation in (WORK, DONE_WITH) else 6):
            return [UPGRADE_NEEDED]
        if operation in (PUT_TTL, DONE_WITH):
            arguments[-1] = _items(arguments[-1])
        elif operation == WORK:
            arguments[-1] = [*batched(msgpack.unpackb(arguments[-1]), 5, strict=True)]
        if operation == protocol.OPEN_SESSION:
            return self._open(index + self._id_offset, arguments[0])
        if session == 0:
            return self._attempt(operation, arguments, is_guest=is_guest)
        if session not in self._sessions:
            return [protocol.SESSION_EXPIRED]
        if operation == protocol.CLOSE_SESSION:
            self._close(session)
            return [protocol.OK, self.revision]
        results = self._use(session)
        if sequence in results and sequence >= self._floors[session]:
            self.repeats += 1
            return results[sequence]()
        if sequence < self._floors[session]:
            self.repeats += 1
            return [protocol.SEQUENCE_FORGOTTEN]
        self._floors[session] = max(self._floors[session], floor)
        result = self._attempt(operation, arguments, is_guest=is_guest)
        retry = partial(self.queues.repeated, operation, arguments, result)
        results[sequence] = retry if self.version >= 7 else result.copy
        return result

    def _attempt(self, operation: int, arguments: list[Any], *, is_guest: bool) -> list[Any]:
        if is_guest and not self.guest.may(operation, arguments):
            return [protocol.PERMISSION_DENIED]
        try:
            return self._execute(operation, arguments)
        except Refusal as refusal:
            return [*refusal.args]

    def await_bump(self) -> None:
        """This state is the first of a restored cluster."""
        self.awaits_bump, self.compact_revision = True, self.revision

    def _raise(self, body: bytes) -> list[Any]:
        operation, *arguments = msgpack.unpackb(body[1:]) if is_internal(body) else [None]
        if operation != RAISE_RESTORED:
            return [protocol.NO_LEADER]
        self.awaits_bump = False
        self.revision = self.compact_revision = max(arguments[0], self.revision + 1)
        self._id_offset = self.revision - self.index
        self._line_up_anew()
        return [protocol.OK, self.revision]

    def _line_up_anew(self) -> None:
        """After a restore, the contenders for locks keep their order, and get new tokens."""
        found = [each for each in self.contents() if each[5] and each[0].endswith(b"/%x" % each[5])]
        if found:
            self.revision += 1
            for record in found:
                self._change(record[0], None)
            for key, value, *_, lease in sorted(found, key=lambda record: record[2]):
                self.revision += 1
                self._change(key, [key, value, self.revision, self.revision, 1, lease])
            self.revision = self.compact_revision = self.revision + 1

    def _open(self, index: int, nonce: bytes) -> list[Any]:
        if nonce in self._nonces:
            self.repeats += 1
            self._use(self._nonces[nonce][2])
            return self._nonces[nonce]
        if 0 < self.max_sessions == len(self._sessions):
            self._close(next(iter(self._sessions)))
        self._sessions[index] = {}
        self._floors[index] = 1
        result = self._nonces[nonce] = [protocol.OK, self.revision, index]
        return result

    def _close(self, session: int) -> None:
        del self._sessions[session]
        self._nonces = {name: opened for name, opened in self._nonces.items() if opened[2] != session}

    def _use(self, session: int) -> dict[int, Callable[[], list[Any]]]:
        results = self._sessions[session] = self._sessions.pop(session)
        return results

    def _execute(self, operation: int, arguments: list[Any]) -> list[Any]:
        if operation == protocol.PUT:
            return self._put(*arguments)
        if operation == protocol.TXN:
            return self._transact(arguments)
        if operation in RECIPES:
            fields = self._recipe_commands[operation](*arguments)
            return [protocol.OK, self.revision, *fields]
        if operation == SET_QUOTA:
            return self._set_quota(*arguments)
        if operation == protocol.COMPACT:
            return self._compact(*arguments)
        if operation == KEEP_HISTORY:
            was_kept = arguments[0] in self.kept_from
            self.kept_from.setdefault(arguments[0], self.revision)
            return [protocol.OK, self.revision, int(was_kept)]
        if operation == CHANGE_USER:
            return self.guest.change(self.index, self.revision, *arguments)
        if operation == LEASE_GRANT:
            return self._grant(*arguments)
        if operation == LEASE_REVOKE:
            return self._revoke(*arguments)
        if operation == LEASE_KEEPALIVE:
            return self._keep_alive(*arguments)
        assert operation == protocol.DELETE, f"the model knows no operation {operation}"
        return self._delete(*arguments)

    def _set_quota(self, path: bytes, *bounds: int) -> list[Any]:
        """No path here has so many keys that they are counted in steps."""
        is_new = self.quotas.pop(path, (0, 0)) != bounds
        if any(bounds):
            self.quotas[path] = bounds
        return [protocol.OK, self.revision, int(is_new)]

    def _put(self, key: bytes, value: bytes, lease: int, flags: int, *, is_judged: bool = True) -> list[Any]:
        before = self.now(key)
        self.commit({key: self.resolved(key, value, lease, flags)}, is_judged=is_judged, is_transaction=False)
        return [protocol.OK, self.revision, before if flags & protocol.PREV_KV else None]

    def resolved(self, key: bytes, value: bytes, lease: int, flags: int) -> tuple[bytes, int]:
        """Returns the value and the lease that a put gives its key."""
        if lease and not self.is_alive(lease):
            raise Refusal(protocol.LEASE_NOT_FOUND)
        before = self.now(key)
        if flags & (protocol.IGNORE_VALUE | protocol.IGNORE_LEASE) and before is None:
            raise Refusal(protocol.KEY_NOT_FOUND)
        value = before[1] if flags & protocol.IGNORE_VALUE else value
        lease = self.recipes.kept_lease(before[5]) if flags & protocol.IGNORE_LEASE else lease
        return value, lease

    def _judge(self, changes: Changes, **rules: bool) -> None:
        if self.quotas and not has_room(self.quotas, self.records, changes, **rules):
            raise Refusal(protocol.SPACE_EXCEEDED)

    def commit(self, changes: Changes, *, is_judged: bool = True, **rules: bool) -> None:
        """Makes at most one revision, unless a quota refuses it by these `rules`."""
        if is_judged:
            self._judge(changes, **rules)
        changes = {key: change for key, change in changes.items() if change or key in self.records}
        self.revision += bool(changes)
        for key, change in sorted(changes.items()):
            before = self.now(key)
            created, version = (self.revision, 1) if before is None else (before[2], before[4] + 1)
            self._change(key, change and [key, change[0], created, self.revision, version, change[1]])

    def _delete(self, key: bytes, range_end: bytes, flags: int) -> list[Any]:
        found = [record for record in self.contents() if is_in(record[0], key, range_end)]
        if found:
            self.revision += 1
        for record in found:
            self._change(record[0], None)
        return [protocol.OK, self.revision, len(found), found if flags & protocol.PREV_KV else []]

    def _transact(self, lists: list[bytes]) -> list[Any]:
        """All compares look at what was before; all that changes does so in one revision."""
        before, known = self.revision, len(self.changes)
        results: list[list[Any]] = []
        chosen = self._choose(lists)
        if any(each[0] == protocol.PUT and each[3] and not self.is_alive(each[3]) for each in chosen[1]):
            return [protocol.LEASE_NOT_FOUND]
        if self.quotas:
            self._judge(self._changes_of(chosen))
        whole = self._carry_out(chosen, results)
        self.revision = before + (len(self.changes) > known)
        for result in results:
            result[1] = self.revision
        return whole

    def _changes_of(self, chosen: Chosen) -> Changes:
        changes: Changes = {}
        for operation, first, *rest in chosen[1]:
            if operation == protocol.TXN:
                changes |= self._changes_of(first)
            elif operation == protocol.PUT:
                changes[first] = self.resolved(first, *rest)
            elif operation == protocol.DELETE:
                changes |= {key: None for key in self.records if is_in(key, first, rest[0])}
        return changes

    def _choose(self, lists: list[bytes]) -> Chosen:
        compares, *branches = map(_items, lists)
        contents = {record[0]: record for record in self.contents()}
        succeeded = all(holds(contents, compare) for compare in compares)
        operations = branches[0] if succeeded else branches[1]
        return succeeded, [
            [protocol.TXN, self._choose(each[1:])] if each[0] == protocol.TXN else each for each in operations
        ]

    def _carry_out(self, chosen: Chosen, results: list[list[Any]]) -> list[Any]:
        succeeded, operations = chosen
        parts = []
        before = self.revision
        for operation, *arguments in operations:
            if operation == protocol.TXN:
                parts.append(self._carry_out(arguments[0], results))
            elif operation == protocol.RANGE:
                parts.append(self._range(*arguments))
            elif operation == protocol.PUT:
                parts.append(self._put(*arguments, is_judged=False))
            else:
                parts.append(self._delete(*arguments))
            self.revision = before
        results += parts
        whole = [protocol.OK, 0, succeeded, parts]
        results.append(whole)
        return whole

    def _range(
        self, key: bytes, range_end: bytes, limit: int, past: int, flags: int, *selection: int
    ) -> list[Any]:
        assert not past and selection in ((), LATEST_FIRST), "nobody here asks for the past, or another order"
        found = [record for record in self.contents() if is_in(record[0], key, range_end)]
        if flags & protocol.COUNT_ONLY:
            return [protocol.OK, 0, len(found), False, []]
        if selection:
            found.sort(key=lambda record: -record[2])
        if flags & protocol.KEYS_ONLY:
            found = [[record[0], b"", *record[2:]] for record in found]
        return [protocol.OK, 0, len(found), 0 < limit < len(found), found[: limit or None]]

    def _compact(self, revision: int) -> list[Any]:
        """What was before stays known here: it is what a node must not answer any more."""
        if revision > self.revision:
            return [protocol.FUTURE_REVISION]
        if revision <= self.compact_revision:
            return [protocol.COMPACTED]
        self.compact_revision = revision
        self.compactions += 1
        return [protocol.OK, self.revision]

    def _grant(self, ttl_seconds: int, lease: int) -> list[Any]:
        if lease in self.leases:
            return [protocol.LEASE_EXISTS]
        lease = self.grant_from(lease or self.index + self._id_offset, ttl_seconds)
        return [protocol.OK, self.revision, lease, self.leases[lease].ttl_seconds]

    def grant_from(self, lease: int, ttl_seconds: int) -> int:
        """Grants the first id from this one on that is free."""
        while lease in self.leases:
            lease += 1
        self.leases[lease] = Lease(max(2, ttl_seconds), self.index)
        return lease

    def drop_if_unused(self, lease: int) -> None:
        if not any(record[5] == lease for record in self.records.values()):
            self.leases.pop(lease, None)

    def _revoke(self, lease: int) -> list[Any]:
        if lease not in self.leases:
            return [protocol.LEASE_NOT_FOUND]
        deleted = self._end(lease)
        return [protocol.OK, self.revision, deleted]

    def _end(self, lease: int) -> int:
        del self.leases[lease]
        found = [record for record in self.contents() if record[5] == lease]
        self.revision += bool(found)
        for record in found:
            self._change(record[0], None)
        return len(found)

    def is_alive(self, lease: int) -> bool:
        known = self.leases.get(lease)
        return known is not None and (known.ends_at_ms is None or known.ends_at_ms >= self.time_ms)

    def _keep_alive(self, *leases: int) -> list[Any]:
        return [protocol.OK, self.revision, [self.renew(lease) for lease in leases]]

    def renew(self, lease: int) -> int:
        """Returns its TTL, or 0 if it has ended."""
        if not self.is_alive(lease):
            return 0
        known = self.leases[lease]
        known.renewed_at, known.ends_at_ms = self.index, None
        return known.ttl_seconds

    def _tick(self, *moments: int) -> list[Any]:
        is_stale = moments[-2] < self.time_ms
        for time_ms, seen_index in zip(moments[::2], moments[1::2]):
            for lease in self.leases.values():
                if lease.ends_at_ms is None and lease.renewed_at <= seen_index:
                    since_ms = self.time_ms if is_stale else time_ms
                    lease.ends_at_ms = since_ms + 1000 * lease.ttl_seconds
        self.time_ms = max(self.time_ms, moments[-2])
        return [protocol.OK, self.revision]

    def _expire(self, time_ms: int, *leases: int) -> list[Any]:
        for lease in leases:
            ends_at_ms = self.leases[lease].ends_at_ms if lease in self.leases else None
            if ends_at_ms is not None and ends_at_ms <= time_ms:
                self._end(lease)
                self.expired(lease)
        return [protocol.OK, self.revision]

    def _change(self, key: bytes, record: Record | None) -> None:
        if (before := self.records.pop(key, None)) and owns_lease(before, self.version):
            self._outlived.append(before[5])
        if record is not None:
            self.records[key] = record
        self.keys.setdefault(key, []).append(Change(self.revision, record))
        self.changes.append((self.revision, key, record))


def is_internal(body: bytes) -> bool:
    """Tells whether a leader has written this command itself."""
    return untagged(body)[:1] == INTERNAL_BYTE


def untagged(body: bytes) -> bytes:
    """Returns a command without the tag that names its user."""
    return body[TAG_BYTES:] if body.startswith(USER_TAG) else body


def _nobody(lease: int) -> None:
    """Nobody has leases."""


def _items(blob: bytes) -> list[list[Any]]:
    """The arrays of a list in a transaction."""
    unpacker = msgpack.Unpacker()
    unpacker.feed(blob)
    return list(unpacker)
