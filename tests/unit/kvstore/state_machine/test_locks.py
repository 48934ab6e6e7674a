"""The store asks for the time often enough, whatever is written: no turn of the applier goes on without end.

Times are not measured here: how many commands, and how many bytes, come between two questions is counted.
"""

import msgpack
import pytest

from kvstore import protocol
from kvstore.base import codes
from kvstore.base.codes import (
    ADD_KEY,
    ADD_USER,
    AGE_KEPT,
    BEGIN_HISTORY,
    CHANGE_USER,
    COUNT_QUOTAS,
    KEEP_HISTORY,
    NAME_SESSION,
    PURGE_HISTORY,
    RAISE_RESTORED,
    SET_QUOTA,
    SWITCH_RULES,
    TELL_TIME,
)
from kvstore.protocol import IGNORE_VALUE, MAX_PUT_BYTES, PREV_KV, put_body
from kvstore.protocol.history import name_body
from kvstore.protocol.transaction_encoding import encode_list, transaction_body
from kvstore.protocol.users import user_body, user_tag_of
from kvstore.protocol.watch import stream_topic
from kvstore.state_machine.apply_budget import MAX_RESULTS_BYTES, UNASKED_BYTES, UNASKED_PUTS
from tests.harness.old_commands import version_bodies
from tests.unit.kvstore.state_machine.machine_log import Log

GET = (protocol.RANGE, b"k", b"", 0, 0, 0)
MANY = 4096  # what is handed out at once
LARGE = b"x" * (MAX_PUT_BYTES - len(b"k"))


def plain(key: bytes, value: bytes = b"v", **options: int) -> bytes:
    return put_body(0, 0, 0, key, value, **options)


def turns_of(log: Log, bodies: list[bytes]) -> list[int]:
    """How many commands each turn applies, if the time is up whenever it is asked for."""
    counts = []
    while bodies:
        results = log.machine.apply_some(log.machine.applied_index + 1, bodies, is_time_up=lambda: True)
        assert results
        counts.append(len(results))
        del bodies[: len(results)]
    return counts


def internal(*items: int) -> bytes:
    body: bytes = protocol.INTERNAL_BYTE + msgpack.packb(items)
    return body


def of(operation: int, *arguments: object) -> bytes:
    body: bytes = msgpack.packb((0, 0, 0, operation, *arguments))
    return body


# Whatever may take long is asked behind: one a turn, be it carried out or refused.
OTHERS: dict[int, bytes] = {
    protocol.DELETE: protocol.delete_body(0, 0, 0, b"\x00", b"\x00"),
    protocol.COMPACT: of(protocol.COMPACT, 2),
    protocol.RAISE_REVISION: of(protocol.RAISE_REVISION, 9),
    protocol.TXN: transaction_body(
        0, 0, 0, b"", encode_list([(protocol.RANGE, b"\x00", b"\x00", 0, 0, 0)]), encode_list([GET] * 8)
    ),
    protocol.LEASE_GRANT: of(protocol.LEASE_GRANT, 0, 10),
    protocol.LEASE_REVOKE: of(protocol.LEASE_REVOKE, 1),
    protocol.LEASE_KEEPALIVE: of(protocol.LEASE_KEEPALIVE, 1),
    protocol.LEASE_TICK: internal(protocol.LEASE_TICK, 1, 1),
    protocol.LEASE_EXPIRE: internal(protocol.LEASE_EXPIRE, 1),
    RAISE_RESTORED: internal(RAISE_RESTORED, 9),
    protocol.OPEN_SESSION: protocol.open_session_body(b"0123456789abcdef"),
    protocol.CLOSE_SESSION: of(protocol.CLOSE_SESSION),
    CHANGE_USER: user_body(0, 0, 0, ADD_USER, "web"),
    SET_QUOTA: of(SET_QUOTA, b"", 9, 9),
    COUNT_QUOTAS: internal(COUNT_QUOTAS, 1),
    SWITCH_RULES: internal(SWITCH_RULES, 3),
    KEEP_HISTORY: of(KEEP_HISTORY, b"", 9, 9),
    PURGE_HISTORY: of(PURGE_HISTORY, b"k"),
    BEGIN_HISTORY: internal(BEGIN_HISTORY, 1),
    TELL_TIME: internal(TELL_TIME, 1),
    NAME_SESSION: name_body(1, "", "billing", "web1"),
    AGE_KEPT: internal(AGE_KEPT, 0, 1),
    codes.RAISE_VERSION: internal(codes.RAISE_VERSION, 4, 1),
    codes.CLOCK_STEPPED: internal(codes.CLOCK_STEPPED, 1, 2, 1),
    codes.SET_TIME: of(codes.SET_TIME),
    codes.KEEP_LATER: of(codes.KEEP_LATER, b"", 9, 9, 9),
    codes.PIN_HISTORY: of(codes.PIN_HISTORY, b"a", b"b", 1, 9),
    codes.NOTE_ARCHIVE: of(codes.NOTE_ARCHIVE, "a", 1, 0, 0),
    codes.FORGET_ARCHIVE: of(codes.FORGET_ARCHIVE, ""),
    codes.CONFIRM_USERS: of(codes.CONFIRM_USERS),
    codes.PUT_TTL: of(codes.PUT_TTL, b"k", b"", 9, 0, b""),
    codes.ENQUEUE: of(codes.ENQUEUE, b"q", 0, 0, b"", 0, b"job"),
    codes.TAKE: of(codes.TAKE, b"q", 1, 0),
    codes.WORK: of(codes.WORK, b"q", 1, 1, 0, b"\x90"),
    codes.DONE_WITH: of(codes.DONE_WITH, b"q", 1, b"", 1, 0, b""),
}
SHORT: dict[int, bytes] = {
    codes.ADD: of(codes.ADD, b"n", b"1"),
    codes.RATE: of(codes.RATE, b"r", 9, 9, 0, 0, 1),
    codes.FINISH: of(codes.FINISH, b"q", 1, 0, 0, 0, "", 0),
}


def test_there_is_no_other_operation() -> None:
    sessions = {protocol.OPEN_SESSION, protocol.CLOSE_SESSION}
    assert {protocol.PUT, *OTHERS, *SHORT} == {*Log().machine._commands, *sessions}


@pytest.mark.parametrize("body", [*OTHERS.values(), b"", b"\x90" * 2000], ids=lambda body: body[:12].hex())
def test_the_time_is_asked_for_behind_each_command_that_is_no_put(body: bytes) -> None:
    log = Log()
    log.put(b"k")
    if body in [OTHERS.get(code) for code in codes.RECIPES]:
        log.apply(*version_bodies(6, 1))
    assert set(turns_of(log, [body] * 50)) == {1}


@pytest.mark.parametrize("operation", SHORT)
def test_the_short_commands_of_recipes_count_as_puts_do(operation: int) -> None:
    log = Log()
    log.apply(*version_bodies(6, 1))
    assert 1 < max(turns_of(log, [SHORT[operation]] * 200)) <= UNASKED_PUTS


def test_short_transactions_and_single_deletes_count_by_the_keys_that_they_look_at() -> None:
    log = Log()
    log.apply(*[plain(b"k%d" % number) for number in range(UNASKED_PUTS)])
    for body in (
        transaction_body(0, 0, 0, b"", encode_list([GET]), b""),
        protocol.delete_body(0, 0, 0, b"k", b""),
    ):
        assert UNASKED_PUTS // 4 < max(turns_of(log, [body] * 200)) <= UNASKED_PUTS
    of_all = transaction_body(0, 0, 0, b"", encode_list([(protocol.RANGE, b"k", b"l", 0, 0, 0)]), b"")
    assert set(turns_of(log, [of_all] * 20)) == {1}


def test_the_time_is_asked_for_behind_what_a_user_may_not_do() -> None:
    """It may have been a long transaction, which was decoded first."""
    log = Log()
    foreign = log.open_session()
    log.apply(user_body(0, 0, 0, ADD_USER, "web"), user_body(0, 0, 0, ADD_KEY, "web", b"1", b"k" * 32))
    mark = user_tag_of(log.machine.applied_index)
    for session, sequence in ((foreign, 1), (0, 0)):
        body = mark + transaction_body(
            session, sequence, 0, b"", b"", encode_list([(protocol.DELETE, b"k", b"", 0)])
        )
        assert set(turns_of(log, [body] * 20)) == {1}


def test_the_time_is_asked_for_at_least_once_in_so_many_plain_puts() -> None:
    log = Log()
    counts = turns_of(log, [plain(b"k%d" % number) for number in range(MANY)])
    assert max(counts) <= UNASKED_PUTS
    assert min(counts[:-1]) > UNASKED_PUTS // 2  # a call for each would be too dear


@pytest.mark.parametrize(
    ("prepare", "body", "touched_bytes"),
    [
        (plain(b"k", LARGE), plain(b"k", b"", flags=IGNORE_VALUE), MAX_PUT_BYTES),
        (plain(b"k", LARGE), plain(b"k", b"", flags=IGNORE_VALUE | PREV_KV), 2 * MAX_PUT_BYTES),
        (plain(b"k", LARGE[:65536]), plain(b"k", LARGE[:65536]), 2 * 65536),
        (plain(b"other"), plain(b"k", LARGE[: 1 << 19], flags=PREV_KV), 1 << 19),
        (plain(b"k", LARGE[:5000]), plain(b"k", b"", flags=IGNORE_VALUE), 5000),
    ],
    ids=["kept", "kept-and-returned", "overwritten", "new", "kept-5000"],
)
def test_the_time_is_asked_for_whenever_so_many_bytes_were_touched(
    prepare: bytes, body: bytes, touched_bytes: int
) -> None:
    """Twelve bytes of request may look at a megabyte, and copy it."""
    log = Log()
    log.apply(prepare)
    assert max(turns_of(log, [body] * 60)) <= UNASKED_BYTES // touched_bytes + 1


def test_an_empty_value_in_the_place_of_a_large_one_counts_as_the_large_one() -> None:
    """Its checksum is computed anew."""
    log = Log()
    log.apply(*[plain(b"k%d" % number, LARGE[: 1 << 18]) for number in range(40)])
    assert max(turns_of(log, [plain(b"k%d" % number, b"") for number in range(40)])) == 1


def test_remembered_results_count_as_often_as_they_are_given() -> None:
    """A command that is asked again does nothing, and may have a result of a megabyte."""
    log = Log()
    session = log.open_session()
    log.put(b"k", LARGE)
    body = put_body(session, 1, 1, b"k", b"", flags=IGNORE_VALUE | PREV_KV)
    log.apply(body)
    assert set(turns_of(log, [body] * 20)) == {1}


@pytest.mark.parametrize(
    ("topics", "most"),
    [
        ([stream_topic(b"k", b"l%d" % number) for number in range(64)], 4),
        ([stream_topic(*protocol.prefix_range(b"k" * size)) for size in range(1, 513)], 1),
        ([stream_topic(b"k", b"l%d" % number) for number in range(16)], 13),
        ([stream_topic(b"other%d" % number, b"") for number in range(1000)], UNASKED_PUTS),
    ],
    ids=["ranges", "prefixes", "few-ranges", "other-keys"],
)
def test_the_time_is_asked_for_more_often_where_many_watch_one_key(topics: list[bytes], most: int) -> None:
    log = Log()
    log.machine.watch_hub.subscribed([b"\x01" + topic for topic in topics])
    counts = turns_of(log, [plain(b"k" * 512) for _ in range(200)])
    assert max(counts) <= most
    assert most < UNASKED_PUTS or max(counts) > UNASKED_PUTS // 2


def test_the_watchers_are_told_before_the_time_is_asked_for() -> None:
    """To tell them may take longer than the command itself."""
    log = Log()
    log.machine.watch_hub.subscribed([b"\x01" + stream_topic(b"k", b"")])
    seen: list[tuple[int, int]] = []

    def is_time_up() -> bool:
        seen.append((log.machine.watch_hub.revision, log.machine.revision))
        return False

    log.machine.apply_some(1, [plain(b"k")] * 500 + [OTHERS[protocol.DELETE]] * 2, is_time_up=is_time_up)
    assert len(seen) > 500 // UNASKED_PUTS
    assert all(told == applied for told, applied in seen)


@pytest.mark.parametrize("flags", [PREV_KV | IGNORE_VALUE, 0], ids=["puts", "transactions"])
def test_results_of_one_call_have_a_bound_whatever_the_time_is(flags: int) -> None:
    """Fifty kilobytes of requests must not become gigabytes of results on every node."""
    log = Log()
    log.put(b"k", LARGE)
    body = plain(b"k", b"", flags=flags) if flags else OTHERS[protocol.TXN]
    results = log.machine.apply_some(2, [body] * 100)
    size_bytes = sum(len(result) for result in results if result is not None)
    assert MAX_RESULTS_BYTES <= size_bytes < MAX_RESULTS_BYTES + 3 * MAX_PUT_BYTES
    whole = Log()
    whole.put(b"k", LARGE)
    assert len(whole.machine.apply(2, [body] * 100)) == 100  # who asks for all gets all


def test_in_however_small_pieces_the_state_is_the_same() -> None:
    bodies = [plain(b"k%d" % (number % 7), b"v" * number) for number in range(300)]
    one, other = Log(), Log()
    one.machine.apply(1, bodies)
    turns_of(other, bodies)
    assert one.machine.digest() == other.machine.digest()
