"""Runs of plain puts have the effect that each has by itself, and cost half of it."""

from random import Random
from typing import Any

import msgpack
import pytest

from kvstore import protocol
from kvstore.base import codes
from kvstore.protocol import MAX_INTEGER, MAX_KEY_BYTES, put_body
from kvstore.protocol.command_checksum import command_checksum
from kvstore.protocol.command_decoding import UNGUARDED_BYTES, decode_write
from kvstore.protocol.users import user_body, user_tag_of
from kvstore.state_machine import put_batches
from kvstore.state_machine.put_batches import FEW_PUTS, decode_puts
from kvstore.state_machine.sessions import Sessions
from kvstore.store.checksums import LARGE_VALUE_BYTES
from tests.harness.counted_calls import calls_of
from tests.unit.kvstore.state_machine.machine_log import Log

PLAIN = (7, 3, 1, protocol.PUT, b"k", b"v", 0, 0)
NUMBERS = (-1, 0, 1, 2, 3, 4, 7, MAX_INTEGER, MAX_INTEGER + 1, True, 1.0, None, "1", b"1", [1])
BOUNDS: list[dict[str, int]] = [
    {"max_remembered_bytes": 4000, "max_session_bytes": 2500},
    {"max_remembered_bytes": 4000},
    {},
]
BYTES = (b"", b"k" * MAX_KEY_BYTES, b"k" * (MAX_KEY_BYTES + 1), bytes(UNGUARDED_BYTES), "k", 1, None, [b"k"])


def test_nothing_is_let_in_that_is_not_let_in_alone() -> None:
    """Whatever stands in the place of one item, and however many items there are."""
    good = msgpack.packb(PLAIN)
    changed: list[object] = []
    for place in range(len(PLAIN)):
        for item in (*NUMBERS, *BYTES):
            changed.append([*PLAIN[:place], item, *PLAIN[place + 1 :]])
    changed += [[*PLAIN, 0], PLAIN[:7], [], 5, None, b"12345678", "12345678", dict(enumerate(PLAIN))]
    bodies = [msgpack.packb(items) for items in changed]
    bodies += [b"", b"\xc1", good + b"\x00", good[:-1], b"\x98"]
    let_in = 0
    for body in bodies:
        puts = decode_puts([good, body, good])
        if puts is not None:
            command = decode_write(body)
            assert isinstance(command, list)
            assert [column[1] for column in puts] == [*command[:3], *command[4:6], command_checksum(body)]
            assert command[0] and command[3] == protocol.PUT and not any(command[6:])
            let_in += 1
    assert let_in > 20, "what is good is let in"


def any_log(chance: Random, sessions: list[int]) -> list[bytes | None]:
    """Mostly plain puts, some of them in frames; some are asked again, and some are anything else."""
    sequences = dict.fromkeys(sessions, 0)
    bodies: list[bytes | None] = []
    session, answered, restlessness = sessions[0], 0, chance.choice([0.05, 0.5])
    while len(bodies) < 1500:
        if chance.random() < restlessness:
            session = chance.choice(sessions)
            answered = sequences[session] - chance.choice([0, 5, 5, 5, 30])
        if chance.random() < 0.02:
            bodies += bodies[-chance.randrange(1, 20) :]  # a frame that was sent again
        key = b"k%d" % chance.randrange(40)
        value = bytes(chance.choice([0, 1, 100, LARGE_VALUE_BYTES, LARGE_VALUE_BYTES + 1]))
        luck = chance.random()
        sequence = sequences[session] = sequences[session] + 1
        acknowledged = max(1, answered)  # the same throughout a frame
        if luck < 0.9:
            bodies.append(put_body(session, sequence, acknowledged, key, value))
        elif luck < 0.93:
            bodies.append(chance.choice(bodies) if bodies else None)
        elif luck < 0.95:
            bodies.append(protocol.delete_body(session, sequence, acknowledged, key))
        elif luck < 0.97:
            bodies.append(put_body(session, sequence, acknowledged, key, value, lease=5))
        elif luck < 0.98:
            bodies.append(put_body(session + 1000, sequence, acknowledged, key, value))
        else:
            bodies.append(
                chance.choice([None, b"", b"\x98", put_body(0, 0, 0, key, value, flags=protocol.PREV_KV)])
            )
    return bodies


class Unhurried(Sessions):
    """Each command is looked for before it is carried out, and its result remembered after it."""

    def remember_new(self, *command) -> bool:
        return False


@pytest.mark.parametrize("seed", range(12))
def test_any_log_has_the_same_results_and_leaves_the_same_state_one_by_one(seed: int) -> None:
    chance = Random(seed)
    bounds = BOUNDS[seed % 3]
    together, alone = Log(sessions=Sessions(**bounds)), Log(sessions=Unhurried(**bounds))
    for log in (together, alone):
        sessions = [log.open_session(b"%016d" % number) for number in range(4)]
        log.apply(msgpack.packb((0, 0, 0, protocol.LEASE_GRANT, 60, 5)))
    bodies, at = any_log(chance, sessions), 0
    while at < len(bodies):
        some = bodies[at : at + chance.choice([1, FEW_PUTS, 50, 300])]
        assert together.apply(*some) == [result for body in some for result in alone.apply(body)]
        assert together.machine.fingerprint() == alone.machine.fingerprint()
        assert together.machine.size_bytes() == alone.machine.size_bytes()
        at += len(some)
    assert together.machine.digest() == alone.machine.digest()
    assert b"".join(together.machine.snapshot()) == b"".join(alone.machine.snapshot())


def with_users(log: Log) -> tuple[list[int], list[bytes]]:
    """Returns sessions and marks: of root, and of users that may write all, some or no keys of any_log()."""
    sessions, marks = [log.open_session(b"%016d" % 0)], [b""]
    for name, rights in {
        "all": [(b"k", b"l")],
        "some": [(b"k1", b"k2"), (b"k3", b"k4")],
        "none": [],
        "other": [(b"k", b"\x00")],
    }.items():
        log.apply(user_body(0, 0, 0, codes.ADD_USER, name))
        marks.append(user_tag_of(log.machine.applied_index))
        for right in rights:
            log.apply(
                user_body(
                    0,
                    0,
                    0,
                    codes.GRANT,
                    name,
                    codes.WRITES,
                    codes.KEY_RANGE,
                    *right,
                )
            )
        [[_, _, session]] = log.apply(marks[-1] + protocol.open_session_body(name.encode().ljust(16)))
        sessions.append(session)
    return sessions, marks


@pytest.mark.parametrize("seed", range(8))
def test_the_puts_of_users_have_the_same_results_and_leave_the_same_state_one_by_one(seed: int) -> None:
    """Mostly each in a session of its own, in runs of one user or of several."""
    chance = Random(seed)
    together, alone = Log(), Log(sessions=Unhurried())
    for log in (together, alone):
        sessions, marks = with_users(log)
        log.apply(msgpack.packb((0, 0, 0, protocol.LEASE_GRANT, 60, 5)))
    mark_of_session = dict(zip(sessions, marks))
    bodies = []
    for body in any_log(chance, sessions):
        command = decode_write(body) if body else b""
        session = command[0] if isinstance(command, list) else 0
        mark = mark_of_session.get(session, b"") if chance.random() < 0.995 else chance.choice(marks)
        bodies.append(body and mark + body)
    codes_met, at = set(), 0
    while at < len(bodies):
        some = bodies[at : at + chance.choice([1, FEW_PUTS, 50, 300])]
        results = together.apply(*some)
        assert results == [result for body in some for result in alone.apply(body)]
        assert together.machine.fingerprint() == alone.machine.fingerprint()
        codes_met |= {result[0] for result in results if result}
        at += len(some)
    assert together.machine.digest() == alone.machine.digest()
    assert codes_met >= {protocol.OK, protocol.PERMISSION_DENIED, protocol.SESSION_EXPIRED}


def calls_of_puts(count: int, first: int, log: Log, session: int, mark: bytes = b"") -> float:
    """Of functions, for each of so many puts that come together."""
    bodies: list[Any] = [
        mark + put_body(session, number, first, b"k%06d" % number, b"v")
        for number in range(first, first + count)
    ]
    return calls_of(lambda: log.machine.apply(log.machine.applied_index + 1, bodies)) / count


def test_a_put_among_many_takes_few_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    log = Log()
    session = log.open_session()
    among_many = calls_of_puts(1000, 1, log, session)
    monkeypatch.setattr(put_batches, "FEW_PUTS", 1 << 30)
    one_by_one = calls_of_puts(1000, 1001, log, session)
    assert among_many < 0.6 * one_by_one, f"{among_many} of {one_by_one}"


def test_a_put_of_a_user_among_many_takes_hardly_more_calls() -> None:
    log = Log()
    sessions, marks = with_users(log)
    calls, of_a_user = (calls_of_puts(1000, 1, log, sessions[place], marks[place]) for place in (0, 1))
    assert of_a_user < 1.5 * calls, f"{of_a_user} of {calls}"


def stops(log: Log, session: int) -> list[int]:
    """How many puts each call applies, if the time is up whenever it is asked for."""
    sizes = [0, 1, 100, 2000, 9000]
    bodies: list[bytes | None] = [
        put_body(session, number, 1, b"k%d" % (number % 90), bytes(sizes[number // 7 % 5]))
        for number in range(1, 1001)
    ]
    counts: list[int] = []
    while sum(counts) < len(bodies):
        some = bodies[sum(counts) :]
        counts.append(
            len(log.machine.apply_some(log.machine.applied_index + 1, some, is_time_up=lambda: True))
        )
    return counts


def test_the_time_is_asked_for_behind_the_same_puts_as_one_by_one(monkeypatch: pytest.MonkeyPatch) -> None:
    """For what they carry, and for what was there before."""
    together, alone = Log(), Log()
    counts = stops(together, together.open_session())
    monkeypatch.setattr(put_batches, "FEW_PUTS", 1 << 30)
    assert counts == stops(alone, alone.open_session())
    assert len(set(counts)) > 3


def calls_with_retries() -> float:
    log = Log()
    session = log.open_session()
    calls_of_puts(1000, 1, log, session)
    known = [put_body(session, number, 1, b"k", b"v") for number in range(1, 1001)]
    new = [put_body(session, number, 1, b"k", b"v") for number in range(1001, 2001)]
    mixed: list[bytes | None] = [body for pair in zip(new, known) for body in pair]
    return calls_of(lambda: log.machine.apply(log.machine.applied_index + 1, mixed)) / len(mixed)


def test_retries_between_new_puts_are_not_decoded_again_and_again(monkeypatch: pytest.MonkeyPatch) -> None:
    """After a change of the leader every client asks for all that it waits for again."""
    together = calls_with_retries()
    monkeypatch.setattr(put_batches, "FEW_PUTS", 1 << 30)
    alone = calls_with_retries()
    assert together < 1.25 * alone, f"{together} of {alone}"


@pytest.mark.parametrize("size_bytes", [1000, 6000])
def test_what_only_looks_like_puts_is_unpacked_once_and_little_at_a_time(
    size_bytes: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Thousands of items in the place of a value take milliseconds."""
    sham = msgpack.packb((1, 1, 1, protocol.PUT, b"k", [[]] * size_bytes, 0, 0))
    log, unpacked, since_asked = Log(), [], [0]

    def unpack(body: bytes, **limits: int) -> Any:
        unpacked.append(len(body))
        since_asked[-1] += len(body)
        return msgpack.unpackb(body)

    def is_time_up() -> bool:
        since_asked.append(0)
        return False

    monkeypatch.setattr(put_batches, "unpackb", unpack)
    results = log.machine.apply_some(1, [sham] * 200, is_time_up=is_time_up)
    assert len(results) == 200
    assert sum(unpacked) <= 200 * len(sham)
    assert 0 < max(since_asked) <= put_batches.MAX_RUN_BYTES
