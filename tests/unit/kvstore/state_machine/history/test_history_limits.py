"""What the model of the history cannot show: the cost of a log, bounds, and bodies or snapshots that are
broken."""

import sys
from random import Random
from typing import Any

import msgpack
import pytest

from kvstore import protocol
from kvstore.base import codes
from kvstore.protocol import history
from kvstore.protocol.key_paths import tree_range
from kvstore.protocol.transaction_encoding import encode_list, transaction_body
from kvstore.state_machine.chores import Chores
from kvstore.state_machine.snapshot_format import CorruptState
from kvstore.store import kept
from raft.core.errors import StateDamaged
from raft.state_machine import restore_all
from tests.harness.bodies import keep_body
from tests.harness.old_commands import begin_body
from tests.promises.golden.commands import DATE_MS, kept_paths
from tests.unit.kvstore.state_machine.machine_log import TO_VERSION_3, Log

SWITCH = TO_VERSION_3
ODD: list[Any] = [None, True, -1, 0, 1, 7, 2**63, 2**64 - 1, float("inf"), "", "x", b"", b"/x/", [], [[]], {}]
READS = [
    history.log_body(b"\0", b"\0", since_ms=1, author="root"),
    history.log_body(*tree_range(b"/kept"), codes.TREE_ONLY),
    history.change_body(6),
    history.moment_body(b"/kept", DATE_MS + 2000),
    history.stamps_body([(b"/kept/old", 3), (b"/a", 8)]),
    history.kept_paths_body(),
    history.from_kept(protocol.range_body(b"/kept/", b"/kept0", revision=4)),
    history.from_kept(protocol.children_body(b"/kept", revision=4)),
]


def recording() -> Log:
    log = Log()
    log.apply(begin_body(DATE_MS), SWITCH)
    return log


def filled() -> Log:
    log = recording()
    log.apply(history.name_body(log.open_session(), "", "billing", "web1"), *kept_paths())
    log.put(b"/a")
    return log


def puts(keys: Any) -> list[bytes]:
    return [protocol.put_body(0, 0, 0, key, b"v") for key in keys]


# ---------------------------------------------------------------- costs and bounds


def calls_of(log: Log, read: bytes) -> tuple[int, list[Any]]:
    """Returns how many functions a read calls, and its result."""
    events: list[str] = []
    sys.setprofile(lambda _frame, event, _argument: events.append(event))
    try:
        result = log.ask(read)
    finally:
        sys.setprofile(None)
    return events.count("call") + events.count("c_call"), result


@pytest.mark.parametrize("others", [b"/other/%d", b"/app-%d"], ids=["elsewhere", "neighbours"])
@pytest.mark.parametrize("is_kept", [False, True])
def test_the_log_of_one_key_takes_no_more_steps_in_a_larger_store(others: bytes, is_kept: bool) -> None:
    counts = []
    for size in (10, 10_000):
        log = recording()
        log.apply(keep_body(0, 0, 0, b"", 60 * is_kept, 0), *puts([b"/app"] * 3))
        log.apply(*puts(others % number for number in range(size)))
        if is_kept:
            log.apply(protocol.compact_body(0, 0, 0, log.machine.revision))
            while log.machine.kept_history().is_sweeping:
                log.machine.tidy()
        calls, result = calls_of(log, history.log_body(*tree_range(b"/app"), codes.TREE_ONLY))
        assert [stamp[0] for stamp in result[5]] == [4, 3, 2] and result[3] is None
        counts.append(calls)
    assert counts[1] <= counts[0] + 10


def test_a_snapshot_frees_the_stamps_that_no_version_needs() -> None:
    log = recording()
    log.put(b"/old")
    for number in range(1, 100):
        log.apply(history.time_body(DATE_MS + number), history.with_message(*puts([b"/busy"]), str(number)))
    log.apply(protocol.compact_body(0, 0, 0, log.machine.revision))
    list(log.machine.snapshot())
    stamps = log.machine.history.stamps
    assert list(stamps.times.starts) == list(stamps.authors.starts) == [2, 101]


def test_a_leader_goes_on_until_a_lowered_bound_holds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kept, "DROPPED_ROWS", 10)
    log = recording()
    log.apply(keep_body(0, 0, 0, b"/a", 3600, 0), *puts([b"/a"] * 100))
    log.apply(keep_body(0, 0, 0, b"/a", 3600, 5000))
    chores, rounds = Chores(log.machine), 0
    while commands := chores.due_commands(0.0):
        log.apply(*commands)
        rounds += 1
    assert rounds == 10 and 4000 < log.ask(history.kept_paths_body())[3][0][3] <= 5000


def test_too_many_paths_are_refused_with_advice() -> None:
    log = recording()
    paths = [b"/%d" % number for number in range(codes.MAX_KEPT_PATHS + 1)]
    *kept_ones, refused = log.apply(*(keep_body(0, 0, 0, path, 60, 0) for path in paths))
    assert {result[0] for result in kept_ones} == {codes.OK}
    assert refused[0] == codes.TOO_LARGE and "release one" in refused[1]


# ---------------------------------------------------------------- nodes that ran 0.2


def test_a_node_that_passed_over_the_beginning_as_0_2_still_gives_the_same_results() -> None:
    """It went back to 0.2 after all were upgraded, and was upgraded again. Otherwise it would be fenced."""
    steady, returned = Log(), Log()
    steady.apply(begin_body(DATE_MS), *puts([b"/a"]))
    returned.apply(None, *puts([b"/a"]))
    later = [SWITCH, *kept_paths()[1:]]
    assert returned.apply(*later) == steady.apply(*later)
    restore_all(returned.machine, list(returned.machine.snapshot()))
    assert returned.machine.fingerprint() == steady.machine.fingerprint()


def test_before_the_switch_the_history_changes_neither_store_nor_fingerprint() -> None:
    new, old = Log(), Log()
    for body in (begin_body(DATE_MS), *kept_paths()):
        is_known = body.startswith(b"\x98\0\0\0\1")  # a plain put
        new.apply(body)
        old.apply(body if is_known else None)
        assert new.machine.fingerprint() == old.machine.fingerprint()


# ---------------------------------------------------------------- what is broken


def bent(item: Any, chance: Random) -> Any:
    """Returns a nested list with one part replaced, left out or repeated."""
    if type(item) is not list or not item or chance.random() < 0.03:
        return chance.choice(ODD)
    place, draw = chance.randrange(len(item)), chance.random()
    parts = [bent(item[place], chance)] if draw < 0.8 else [item[place]] * chance.choice([0, 2])
    return [*item[:place], *parts, *item[place + 1 :]]


def test_a_broken_body_gets_an_error_and_changes_nothing() -> None:
    chance, log, refused = Random(1), filled(), 0
    then = encode_list([(codes.PUT, b"/kept/a", b"1", 0, 0)])
    large = protocol.put_body(0, 0, 0, b"/large", bytes(20_000))
    writes = [*kept_paths(), history.name_body(3, "", "a", "b"), begin_body(5)]
    writes += [
        history.with_message(each, "why") for each in (transaction_body(0, 0, 0, b"", then, b""), large)
    ]
    for _ in range(3000):
        body = chance.choice(writes + READS)
        head = codes.INTERNAL_BYTE * body.startswith(codes.INTERNAL_BYTE)
        broken = head + msgpack.packb(bent(msgpack.unpackb(body[len(head) :]), chance))
        revision = log.machine.revision
        result = log.ask(broken) if body in READS else log.apply(broken)[0]
        if result[0] != codes.OK:
            refused += 1
            assert type(result[1]) is str and log.machine.revision == revision
    assert refused > 2000
    restore_all(Log().machine, log.machine.snapshot())


def test_a_message_that_is_too_long_is_refused_with_its_bound() -> None:
    fits = "ä" * (codes.MAX_MESSAGE_BYTES // 2)
    done, refused = recording().apply(
        *(history.with_message(*puts([b"/a"]), each) for each in (fits, fits + "!"))
    )
    assert done[0] == codes.OK
    assert refused == [codes.BAD_REQUEST, "a message is text of at most 256 bytes"]


def test_a_broken_snapshot_is_refused_or_gives_a_machine_that_works() -> None:
    """Stamps have no checksum but that of the file, so another plausible time or name is not noticed."""
    unpacker = msgpack.Unpacker()
    unpacker.feed(b"".join(filled().machine.snapshot()))
    chance, items, refused = Random(1), list(unpacker), 0
    start = next(place for place, item in enumerate(items) if item[:2] == [0, DATE_MS])
    for _ in range(2000):
        log, end = Log(), bent(items[start:], chance)
        try:
            restore_all(log.machine, map(msgpack.packb, items[:start] + (end if type(end) is list else [])))
        except CorruptState:
            refused += 1
            continue
        log.apply(*kept_paths())
        assert {log.ask(read)[0] for read in READS} <= {codes.OK, codes.COMPACTED}
        restore_all(Log().machine, log.machine.snapshot())
    assert refused > 1500


def test_a_snapshot_that_ends_within_the_history_is_refused() -> None:
    content = b"".join(filled().machine.snapshot())
    for missing in (1, 2, 30, 300):
        with pytest.raises(CorruptState, match="ends too early"):
            restore_all(Log().machine, [content[:-missing]])


def test_a_kept_value_that_went_bad_in_memory_gets_into_no_snapshot() -> None:
    log = filled()
    rows = log.machine.history.kept.paths[b"/kept"].changes[0].rows
    before, after = rows[0]
    rows[0] = ((before[0], b"bent", *before[2:]), after)
    with pytest.raises(StateDamaged, match="/kept"):
        list(log.machine.snapshot())
