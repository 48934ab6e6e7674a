"""Plans that take changes back, and how they are carried out.

May know: transactions, the log and reads of the past. Nodes know nothing of undo: a plan is a list of
ordinary writes. Each is a nested transaction of its own that compares the mod_revision which the plan saw. So
a key that has changed since stays as it is, and the others are written all the same, in the same revision.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Final

from kvstore.client.history.log import last_changes_steps, revision_rows_steps
from kvstore.client.history.past import differences, is_same, records_steps, revision_steps
from kvstore.client.history.spans import Keys, When
from kvstore.client.history.stamps import stamps_steps
from kvstore.client.history_results import Applied, KeyChange, Plan, Skipped, Stamp, change_of
from kvstore.client.ops.messages import noted_steps
from kvstore.client.ops.txn import Compare, Operation, Tree, TxnResult, transaction_call
from kvstore.client.results import KeyValue
from kvstore.client.steps import Steps
from kvstore.errors import AssentError, TooLarge, UpgradeNeeded
from kvstore.protocol.history import is_purged
from kvstore.protocol_codes import MAX_MESSAGE_BYTES, MAX_TXN_OPERATIONS

CHANGED_SINCE: Final = "changed since"
LEASED: Final = "belongs to a lease"
PURGED: Final = "its value was purged"
FORGOTTEN: Final = "its earlier value is no longer known"
TOO_LARGE: Final = "too large for a transaction"

# A key takes three of a transaction's MAX_TXN_ITEMS, and the lists of all levels share MAX_TXN_OPERATIONS.
KEYS_AT_ONCE: Final = 2700
_KEYS_IN_GROUP: Final = 60
_BYTES_AT_ONCE: Final = 1_400_000
_OVERHEAD_BYTES: Final = 48  # of a key's compare and write

# ---------------------------------------------------------------- plans


def undo_plan_steps(revision: int, *, force: bool) -> Steps[Plan]:
    known = yield from revision_rows_steps(revision)
    undone = [change for _, change in known.rows]
    now = yield from _current_steps([change.key for change in undone])
    changes, skipped = [], []
    for change in undone:
        if change.before is None and change.kind != "created":
            skipped.append(Skipped(change.key, FORGOTTEN))
        elif not is_same(now[change.key], change.before):
            changes.append(change_of(change.key, now[change.key], change.before))
    last = yield from _last_steps(changes, revision + 1)
    wanted = []
    for change in changes:
        if change.key in last and last[change.key][0] > revision and not force:
            skipped.append(Skipped(change.key, CHANGED_SINCE))
        else:
            wanted.append(change)
    plan = _plan(wanted, skipped, {each.key: (revision, known.stamp) for each in changes} | last)
    unseen = known.total - len(undone)
    return plan._replace(revision=revision, stamp=known.stamp, unseen=unseen, message=f"undo {revision}")


def revert_plan_steps(keys: Keys, when: When) -> Steps[Plan]:
    revision = yield from revision_steps(keys, when)
    plan = yield from restore_plan_steps(keys, (yield from records_steps(keys, revision)), revision)
    return plan._replace(revision=revision, message=_short("revert {} to " + str(revision), keys))


def restore_plan_steps(keys: Keys, records: Iterable[KeyValue], revision: int = 0) -> Steps[Plan]:
    now = yield from records_steps(keys, 0)
    changes = differences(now, (record for record in records if keys.has(record.key)))
    last: dict[bytes, tuple[int, Stamp | None]] = {}
    with suppress(UpgradeNeeded):  # beside a node of version 0.2, no revision has an author
        last = yield from _last_steps(changes, revision + 1)
    return _plan(changes, [], last)._replace(message=_short("restore {}", keys))


def _short(form: str, keys: Keys) -> str:
    room = MAX_MESSAGE_BYTES - len(form)
    return form.format(str(keys).encode()[:room].decode(errors="ignore"))


def _plan(
    wanted: list[KeyChange], skipped: list[Skipped], last: dict[bytes, tuple[int, Stamp | None]]
) -> Plan:
    changes = []
    for change in wanted:
        if any(each is not None and each.lease for each in (change.before, change.after)):
            skipped.append(Skipped(change.key, LEASED))
        elif change.after is not None and is_purged(change.after):
            skipped.append(Skipped(change.key, PURGED))
        else:
            changes.append(change)
    return Plan(changes, sorted(skipped), {key: stamp for key, (_, stamp) in last.items() if stamp})


def _current_steps(keys: list[bytes]) -> Steps[dict[bytes, KeyValue | None]]:
    found: dict[bytes, KeyValue | None] = {}
    start, count = 0, MAX_TXN_OPERATIONS
    while some := keys[start : start + count]:
        try:
            read = yield transaction_call(Tree((), tuple(map(Operation.get, some))))
        except TooLarge:
            if len(some) == 1:
                raise
            count = len(some) // 2
            continue
        found.update(zip(some, read.results, strict=True))
        start, count = start + len(some), min(count + 1, MAX_TXN_OPERATIONS)
    return found


def _last_steps(changes: list[KeyChange], oldest: int) -> Steps[dict[bytes, tuple[int, Stamp | None]]]:
    """Finds the last change of each key: in its record, or in the log from `oldest` on if it has none."""
    versions = [(each.key, each.before.mod_revision) for each in changes if each.before is not None]
    stamps = yield from stamps_steps(versions)
    last = yield from last_changes_steps([each.key for each in changes if each.before is None], oldest)
    return last | {key: (revision, stamp) for (key, revision), stamp in zip(versions, stamps, strict=True)}


# ---------------------------------------------------------------- writes


def apply_steps(plan: Plan, message: str | None) -> Steps[Applied]:
    applied = Applied([], [], list(plan.skipped), plan.unseen)
    # Deletes come first, since they make room under a quota.
    batches = [*_batches(sorted(plan.changes, key=lambda change: change.after is not None))][::-1]
    said = plan.message if message is None else message
    while batches:
        batch = batches.pop()
        try:
            revision, outcomes = yield from _write_steps(batch, said)
        except TooLarge:
            if len(batch) == 1:
                applied.skipped.append(Skipped(batch[0].key, TOO_LARGE))
            else:
                batches += batch[len(batch) // 2 :], batch[: len(batch) // 2]
            continue
        except AssentError as error:
            if isinstance(error, UpgradeNeeded) and said and message is None:
                said = ""  # nobody asked for it, and nodes of version 0.2 do not take it
                batches.append(batch)
                continue
            if applied.done:
                done = f"{len(applied.done)} of {len(plan.changes)} keys"
                error.add_note(f"{done} were written before this error: a new plan has the rest")
            raise
        if any(outcomes):
            applied.revisions.append(revision)
        for change, is_written in zip(batch, outcomes, strict=True):
            if is_written:
                applied.done.append(change.key)
            else:
                applied.skipped.append(Skipped(change.key, CHANGED_SINCE))
    applied.done.sort()
    applied.skipped.sort()
    return applied


def _batches(changes: list[KeyChange]) -> Iterator[list[KeyChange]]:
    batch: list[KeyChange] = []
    size_bytes = 0
    for change in changes:
        own_bytes = 2 * len(change.key) + len(change.after.value if change.after else b"") + _OVERHEAD_BYTES
        if batch and (len(batch) == KEYS_AT_ONCE or size_bytes + own_bytes > _BYTES_AT_ONCE):
            yield batch
            batch, size_bytes = [], 0
        batch.append(change)
        size_bytes += own_bytes
    if batch:
        yield batch


def _write_steps(batch: list[KeyChange], message: str) -> Steps[tuple[int, list[bool]]]:
    """Returns the revision, and for each key whether it was written."""
    writes = [*map(_guarded, batch)]
    groups = (writes[start : start + _KEYS_IN_GROUP] for start in range(0, len(writes), _KEYS_IN_GROUP))
    call = transaction_call(Tree((), tuple(Operation.nested(then=group) for group in groups)))
    result: TxnResult = (yield from noted_steps(call, message)) if message else (yield call)
    outcomes = [
        bool(each) for group in result.results if isinstance(group, TxnResult) for each in group.results
    ]
    return result.revision, outcomes


def _guarded(change: KeyChange) -> Operation:
    key, now, wanted = change[:3]
    write = Operation.delete(key) if wanted is None else Operation.put(key, wanted.value)
    return Operation.nested([Compare.is_absent(key) if now is None else Compare.is_unchanged(now)], [write])
