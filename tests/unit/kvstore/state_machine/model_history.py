"""The kinds of operations for times, authors and kept paths, in the manner of model_operations.py.

They have a table of their own, because their machine follows the new rules, and goes through restores.
"""

from collections import Counter
from collections.abc import Iterator
from random import Random
from typing import Any, Final

import msgpack

from kvstore import protocol
from kvstore.base import codes
from kvstore.protocol.key_paths import below, tree_range
from kvstore.protocol.users import user_tag_of
from kvstore.state_machine.query_budget import QueryBudget
from kvstore.state_machine.state_machine import StoreMachine
from raft.state_machine import restore_all
from tests.unit.kvstore.state_machine.model_kinds import EVERYTHING, KINDS, Pair
from tests.unit.kvstore.state_machine.model_operations import Kind, some_lists
from tests.unit.kvstore.state_machine.plain_history import PlainHistory

PATHS: Final = (b"", b"/a", b"/a", b"/a/b", b"/b")
KEYS: Final = (b"/a", b"/a/a", b"/a/b", b"/a/b/a", b"/a/b/b", b"/a-b", b"/ab", b"/b", b"/b/a", b"/c", b"a")
AUTHORS: Final = ("web", "web/1", "role", "root", "billing", "deploy")
DATE_MS: Final = 1_800_000_000_000

STEPS: Final[list[Kind]] = [  # to draw from
    KINDS[name]
    for name in (
        *("put", "put", "delete", "delete_range", "transaction", "transaction", "retry", "compact"),
        *("open_session", "open_session", "close_session", "lease_grant", "put_with_lease", "lease_revoke"),
        *("lease_tick", "lease_expire", "change_user", "change_user", "change_user", "as_a_user"),
    )
]


def step(run: Kind) -> Kind:
    STEPS.append(run)
    return run


def machine_of(content: bytes = b"") -> StoreMachine:
    machine = StoreMachine.offline()
    if content:
        restore_all(machine, [content])
    return machine


class HistoryPair(Pair):
    """Beside `machine`, which gets one entry at a time, a `twin` applies the same log in batches."""

    model: PlainHistory

    def __init__(self) -> None:
        super().__init__()
        self.machine, self.twin, self.model = machine_of(), machine_of(), PlainHistory(max_sessions=1000)
        self.snapshots: list[tuple[Iterator[bytes], list[bytes], bytes]] = []  # unfinished; what they become
        self.met: Counter[str] = Counter()

    def lead(self, *command: Any) -> None:
        self.apply([0, 0, 0, *command], is_leaders=True)

    def some_key(self, chance: Random) -> bytes:
        return chance.choice(KEYS)

    def some_range(self, chance: Random) -> tuple[bytes, bytes]:
        return below(chance.choice(PATHS)) if chance.random() < 0.5 else super().some_range(chance)

    def some_revision(self, chance: Random) -> int:
        """Mostly one near to what is still known."""
        oldest = min([self.model.floor, *(kept.floor for kept in self.model.paths.values())])
        return chance.randint(max(0, oldest - 2), self.model.revision + 1)

    def some_time(self, chance: Random) -> int:
        stamp = self.model.stamps.get(self.some_revision(chance))
        return (stamp[1] if stamp else DATE_MS) + chance.choice([-1, 0, 0, 1])

    def some_number(self, chance: Random) -> int:
        return chance.choice([0, *self.model.users.numbers()]) if chance.random() < 0.4 else 0

    def ask(self, chance: Random, read: list[Any]) -> list[Any]:
        self.number = self.some_number(chance)
        result = self.query(read)
        self.number = 0
        return result

    def install(self, content: bytes) -> None:
        self.snapshots.clear()  # as an applier does
        restore_all(self.machine, [content])

    def catch_up(self, chance: Random) -> None:
        twin = self.twin
        while (index := twin.applied_index) < len(self.log):
            batch = self.log[index : index + chance.choice([2, 20, 200])]
            twin.apply_some(index + 1, batch, is_time_up=lambda: chance.random() < 0.1)
        assert twin.fingerprint() == self.machine.fingerprint()

    def compare(self, chance: Random) -> None:
        """This reads all of both machines, which also frees the stamps that they do not need."""
        self.catch_up(chance)
        assert b"".join(self.twin.snapshot()) == b"".join(self.machine.snapshot())
        assert self.twin.digest() == self.machine.digest()


# ---------------------------------------------------------------- writes


@step
@step
@step
def tell_time(pair: HistoryPair, chance: Random) -> None:
    operation = codes.BEGIN_HISTORY if chance.random() < 0.1 else codes.TELL_TIME
    pair.lead(operation, (pair.model.date_ms or DATE_MS) + chance.choice([0, 1, 10, 10, 5000, -5000]))


@step
def name_session(pair: HistoryPair, chance: Random) -> None:
    names = chance.choice(["", "root"]), chance.choice(["billing", "deploy"]), "web1"
    pair.lead(codes.NAME_SESSION, chance.choice([1 << 40, *pair.session_ids[-6:]]), *names)


@step
@step
def write_with_message(pair: HistoryPair, chance: Random) -> None:
    if pair.model.began:
        commands = [
            [codes.PUT, pair.some_key(chance), b"m%d" % pair.model.revision, 0, 0],
            [codes.DELETE, *pair.some_range(chance), 0],
            [codes.TXN, *some_lists(pair, chance, 1, writes=True)],
        ]
        pair.number = pair.some_number(chance)
        pair.write(chance, codes.WITH_MESSAGE, chance.choice(["", "why", "später"]), *chance.choice(commands))
        pair.number = 0


@step
def run_of_writes(pair: HistoryPair, chance: Random) -> None:
    """The twin takes a quick way for plain puts in a row, and both machines for a compare and a put."""
    has_tags, is_update = chance.random() < 0.5, chance.random() < 0.3
    users, writers = pair.model.users, []
    for session_id, session in pair.model.sessions.items():
        user = users.user_of(session.owner)
        numbers = [user.number, *(number for number, _ in user.keys.values())] if user else []
        writers += [(number, session_id) for number in (numbers if has_tags else [0])]
    for _ in range(chance.choice([3, 14]) if writers else 0):
        pair.number, session_id = chance.choice(writers)
        user, sequence = users.user_of(pair.number), pair.sequences[session_id] + 1
        key = chance.choice(
            [key for key in KEYS if not user or users.has(user, codes.WRITES, key, b"")] or KEYS
        )
        command = [codes.PUT, key, b"r%d" % sequence, 0, 0]
        if is_update:
            seen = pair.model.contents[-1].get(key, [0] * 4)[3]
            command = [codes.TXN, [[codes.COMPARE_MOD, codes.EQUAL, key, b"", seen]], [command], []]
        pair.sequences[session_id] = sequence
        pair.apply([session_id, sequence, sequence, *command])
    pair.number = 0


@step
def log_in(pair: HistoryPair, chance: Random) -> None:
    pair.number = chance.choice([0, *pair.model.users.numbers()])
    KINDS["open_session"](pair, chance)
    pair.number = 0


@step
def keep(pair: HistoryPair, chance: Random) -> None:
    if pair.model.began:
        bounds = chance.choice([0, 1, 7, 7, 100]), chance.choice([0, 0, 1, 4000, 20_000])
        pair.number = pair.some_number(chance)
        pair.write(chance, codes.KEEP_HISTORY, chance.choice(PATHS), *bounds)
        pair.number = 0


@step
def age(pair: HistoryPair, chance: Random) -> None:
    """Some of these commands are late, or come from a leader of before."""
    from_ms = pair.model.age_ms + chance.choice([0, 0, 0, 1])
    pair.lead(codes.AGE_KEPT, from_ms, max(0, from_ms + chance.choice([-1, 0, 333, 1000, 2500])))


@step
def purge(pair: HistoryPair, chance: Random) -> None:
    if pair.model.began and chance.random() < 0.5:
        pair.write(chance, codes.PURGE_HISTORY, pair.some_key(chance))


@step
def lock(pair: HistoryPair, chance: Random) -> None:
    if pair.model.leases and chance.random() < 0.3:
        lease = chance.choice(sorted(pair.model.leases))
        pair.write(chance, codes.PUT, b"/a/lock/%x" % lease, b"holder", lease, 0)


@step
def raise_revision(pair: HistoryPair, chance: Random) -> None:
    if chance.random() < 0.1:
        pair.write(chance, codes.RAISE_REVISION, pair.model.revision + chance.choice([0, 1, 3]))


# ---------------------------------------------------------------- snapshots


@step
def restore_a_backup(pair: HistoryPair, chance: Random) -> None:
    if chance.random() < 0.1:
        pair.catch_up(chance)
        for machine in (pair.machine, pair.twin):
            machine.await_bump()
        pair.machine = machine_of(b"".join(pair.machine.snapshot()))
        pair.lead(codes.RAISE_RESTORED, max(pair.model.revision, pair.model.index + pair.model.id_offset) + 3)
        pair.met["backups"] += 1


@step
def install_a_snapshot(pair: HistoryPair, chance: Random) -> None:
    """The machine gets the state of its twin, as a follower from its leader. Or they only change places."""
    pair.catch_up(chance)
    if chance.random() < 0.2:
        pair.install(b"".join(pair.twin.snapshot()))
    elif chance.random() < 0.2:
        pair.compare(chance)
    else:
        pair.machine, pair.twin = pair.twin, pair.machine


@step
def take_snapshots(pair: HistoryPair, chance: Random) -> None:
    """Several are under way at once, and some are abandoned. Each is of the moment at which it began."""
    if chance.random() < 0.3:
        pair.catch_up(chance)
        pair.snapshots.append((pair.machine.snapshot(), [], b"".join(pair.twin.snapshot())))
    for each in pair.snapshots.copy():
        pieces, content, expected = each
        for _ in range(chance.choice([1, 5, 40])):
            content.append(next(pieces, None))
        if content[-1] is None:
            assert b"".join(filter(None, content)) == expected
            pair.met["snapshots"] += 1
        if content[-1] is None or chance.random() < 0.1:
            pair.snapshots.remove(each)


# ---------------------------------------------------------------- reads


def some_log(pair: HistoryPair, chance: Random) -> list[Any]:
    def sometimes(value: Any) -> Any:
        return value if chance.random() < 0.25 else type(value)()

    span, flags = pair.some_range(chance), sometimes(codes.KEYS_ONLY)
    if chance.random() < 0.4:
        span, flags = tree_range(chance.choice(PATHS[1:])), flags | codes.TREE_ONLY
    filters = [
        *(pair.some_revision(chance), pair.some_key(chance), pair.some_revision(chance)),
        *(pair.some_time(chance), chance.choice([1, 2, 5]), chance.choice(AUTHORS)),
    ]
    return [codes.LOG, *span, flags, *map(sometimes, filters)]


def check_log(pair: HistoryPair, read: list[Any], number: int = 0) -> None:
    """All pages together have each known row once, and each page has the stamps of its rows."""
    model, rows, place = pair.model, [], read[4:6]
    is_tree = bool(read[3] & codes.TREE_ONLY)
    while place is not None:
        body = (user_tag_of(number) if number else b"") + msgpack.packb([*read[:4], *place, *read[6:]])
        result = msgpack.unpackb(pair.machine.query([body])[0])
        if not model.may_read(number, *read[1:3], is_tree=is_tree):
            assert result[0] == codes.PERMISSION_DENIED
            return
        assert result[:3] == [codes.OK, model.revision, model.floor_of(read[1], b"" if is_tree else read[2])]
        assert result[3] != place, "a page without progress"
        place, page, stamps = result[3:]
        revisions = dict.fromkeys(after[3] for _, after in page)
        assert len(revisions) <= (read[8] or len(revisions))
        assert stamps == [model.stamps[each] for each in revisions if each in model.stamps], read
        rows += page
        pair.met["later pages"] += place is not None
    assert rows == (expected := model.log(read)), f"{read}: {rows} instead of {expected}"
    pair.met["kept rows"] += any(before and after[3] < model.floor for before, after in rows)
    pair.met["rows of an author"] += bool(rows and read[9])
    pair.met["purged values"] += any(after[4] and not after[2] for _, after in rows)


@step
@step
def log(pair: HistoryPair, chance: Random) -> None:
    check_log(pair, some_log(pair, chance), pair.some_number(chance))


def disturbed(pair: HistoryPair, chance: Random, read: list[Any]) -> list[Any]:
    """Returns the result of a read between whose steps the machine writes, compacts and takes snapshots."""
    [answer] = pair.machine.begin_query([msgpack.packb(read)], QueryBudget(is_brief=True))
    for result in [answer] if isinstance(answer, bytes) else answer:
        if result is not None:
            break
        pair.met["disturbed steps"] += 1
        chance.choice([KINDS["put"], KINDS["delete"], KINDS["compact"], tell_time, keep, age])(pair, chance)
        if chance.random() < 0.3:
            content = b"".join(pair.machine.snapshot())
            if chance.random() < 0.3:
                pair.install(content)
    found: list[Any] = msgpack.unpackb(result)
    return found


@step
def disturbed_log(pair: HistoryPair, chance: Random) -> None:
    """The page has no wrong row or stamp, and lacks no row after the floor that it names."""
    read, model = some_log(pair, chance), pair.model
    read[3] &= ~codes.KEYS_ONLY
    _, revision, floor, following, page, stamps = disturbed(pair, chance, read)
    assert all(stamp == model.stamps[stamp[0]] for stamp in stamps)
    for before, after in page:
        assert model.is_asked(after, read) and after[3] <= revision
        assert any(after == row[1] and before in (None, row[0]) for row in model.rows_at(after[3]))
        assert after[3] not in model.stamps or model.stamps[after[3]] in stamps
    last_revision, last_key = following or (0, b"")
    expected = [
        row
        for at in range(revision, floor, -1)
        for row in model.rows_at(at)
        if model.is_asked(row[1], read) and (-at, row[1][0]) < (-last_revision, last_key)
    ]
    assert [row for row in page if row[1][3] > floor] == expected, read


@step
def change(pair: HistoryPair, chance: Random) -> None:
    revision, pair.number = pair.some_revision(chance), pair.some_number(chance)
    expected = pair.model.query([codes.CHANGE, revision, b""], pair.number)
    mark, rows, from_key, more = user_tag_of(pair.number) if pair.number else b"", [], b"", True
    while more and expected[0] == codes.OK:
        [given] = pair.machine.query([mark + msgpack.packb([codes.CHANGE, revision, from_key])])
        *head, more, page, stamp = msgpack.unpackb(given)
        assert [*head, stamp] == [*expected[:3], expected[5]]
        rows += page
        from_key = more and page[-1][1][0] + b"\0"
    if expected[0] == codes.OK:
        assert rows == expected[4]
    else:
        pair.query([codes.CHANGE, revision, b""])
    pair.number = 0


@step
def moment(pair: HistoryPair, chance: Random) -> None:
    """The tree at the revision that is found is the one of that time."""
    path, time_ms, model = chance.choice(PATHS), pair.some_time(chance), pair.model
    if found := pair.ask(chance, [codes.MOMENT, path, time_ms])[2]:
        then = max([model.began[0], *(at for at, stamp in model.stamps.items() if stamp[1] <= time_ms)])
        for key in KEYS:
            if key == path or key.startswith(path + b"/"):
                assert model.contents[found].get(key) == model.contents[then].get(key)
        pair.met["kept moments"] += found < model.floor


@step
def stamps(pair: HistoryPair, chance: Random) -> None:
    events = [event for events in pair.model.events[-40:] for event in events]
    asked = [(event[1], event[4]) for event in chance.sample(events, min(len(events), 5))]
    asked += [(record[0], record[3]) for record in pair.model.contents[-1].values()]
    asked.append((pair.some_key(chance), pair.some_revision(chance)))
    pair.ask(chance, [codes.STAMPS, *(part for each in asked for part in each)])


@step
def kept_paths(pair: HistoryPair, chance: Random) -> None:
    pair.ask(chance, [codes.KEPT_PATHS])


@step
@step
def from_kept(pair: HistoryPair, chance: Random) -> None:
    revision, limit = pair.some_revision(chance), chance.choice([0, 0, 1, 3])
    flags = chance.choice([0, 0, protocol.KEYS_ONLY, protocol.COUNT_ONLY])
    read = [codes.FROM_KEPT, codes.RANGE, *pair.some_range(chance), limit, revision, flags]
    if chance.random() < 0.3:
        read[1:] = codes.CHILDREN, chance.choice(PATHS), limit, b"", revision
    pair.met["kept reads"] += pair.ask(chance, read)[0] == codes.OK and 0 < revision < pair.model.floor
    expected = pair.model.query(read)
    if revision and expected[0] == codes.OK:
        result = disturbed(pair, chance, read)
        assert result[2:] == expected[2:] or result[0] == pair.model.query(read)[0] == codes.COMPACTED


def check_all(pair: HistoryPair, chance: Random) -> None:
    """Reads everything that is known, from both machines."""
    pair.catch_up(chance)
    for _ in range(2):
        check_log(pair, [codes.LOG, *EVERYTHING, 0, 0, b"", 0, 0, 0, ""])
        pair.query([codes.KEPT_PATHS])
        for path, kept in pair.model.paths.items():
            for revision in range(kept.floor, pair.model.revision + 1):
                if pair.model.events[revision] or revision == kept.floor:
                    pair.query([codes.FROM_KEPT, codes.RANGE, *below(path), 0, revision, 0])
        pair.machine, pair.twin = pair.twin, pair.machine
    pair.compare(chance)
