"""Each quick way accepts only what the general way accepts, and gives the same bytes and the same state."""

import random
from typing import Any

import msgpack
import pytest
from sortedcontainers import SortedList

from kvstore.base import codes
from kvstore.protocol import open_session_body, put_body, transaction_encoding
from kvstore.protocol.command_decoding import decode_write
from kvstore.protocol.leases import grant_body
from kvstore.protocol.transaction_encoding import encode_list, read_transaction_body
from kvstore.protocol.users import user_body, user_tag_of
from kvstore.state_machine import reads, state_machine, updates
from kvstore.store.fast_sorted_inserts import keys_between
from tests.unit.kvstore.state_machine.machine_log import Log

KEYS = [b"/app/a", b"/app/b", b"/read/a", b"/blind/a", b"/other"]
ODD = [
    *(True, False, None, 1.0, 0.0, -1, 0, 1, 2, 4, 6, 16, 2**63, "", "/app/a", b"", b"/app/b", b"k" * 4097),
    *([], [1], {}, {"a": 1}, msgpack.ExtType(1, b""), msgpack.Timestamp(1)),
]


def with_a_user() -> tuple[Log, bytes, list[int]]:
    """Returns the log, the user's mark, and its session and root's. Lease 1 is the user's and 2 root's."""
    log = Log()
    rights = [(3, b"/app"), (codes.READS, b"/read"), (codes.WRITES, b"/blind")]
    log.apply(
        user_body(0, 0, 0, codes.ADD_USER, "web"),
        *(user_body(0, 0, 0, codes.GRANT, "web", allows, codes.TREE, path, b"") for allows, path in rights),
        user_body(0, 0, 0, codes.ADD_KEY, "web", b"1", b"k" * 32),
    )
    mark = user_tag_of(log.machine.applied_index)
    log.apply(mark + grant_body(0, 0, 0, 60, 1), grant_body(0, 0, 0, 60, 2))
    [[_, _, own]] = log.apply(mark + open_session_body(b"w" * 16))
    return log, mark, [own, log.open_session()]


def an_update(rng: random.Random, session: int, sequence: int) -> bytes:
    """Every third one has an odd item, or lacks one, or has one too many."""
    key = rng.choice(KEYS[: rng.choice((2, 5))])
    header = [session, sequence, max(1, sequence - rng.randrange(3)), codes.TXN]
    compare = [rng.choice((1, 1, 2, 3)), codes.EQUAL, key, b"", rng.choice((0, 0, 1, 2))]
    put = [codes.PUT, key, b"v" * rng.randrange(3), rng.choice((0, 0, 0, 1, 2, 3)), 0]
    write = put if rng.random() < 0.6 else [codes.DELETE, key, b"", 0]
    get = [codes.RANGE, key, b"", 0, 0, 0]
    if rng.random() < 0.33:
        part: list[Any] = rng.choice((header, compare, write, get))
        at = rng.randrange(len(part))
        part[at : at + rng.choice((0, 1, 1, 1, 1))] = rng.choices(ODD, k=rng.choice((0, 1, 1, 1, 1)))
    lists: list[Any] = [encode_list([compare]), encode_list([write]), encode_list([get] * rng.randrange(2))]
    if rng.random() < 0.05:
        at = rng.randrange(3)
        lists[at] = rng.choice((lists[at] * 2, lists[at][:-1], msgpack.packb(b"12345"), *ODD))
    return msgpack.packb(header + lists)


@pytest.mark.parametrize("seed", range(4))
def test_an_update_has_the_result_and_the_effect_of_the_general_way(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    rng = random.Random(seed)
    quick, mark, sessions = with_a_user()
    bodies = [
        rng.choice((mark, b"")) + an_update(rng, rng.choice(sessions), number - rng.choice((0, 0, 0, 0, 2)))
        for number in range(3, 1500)
    ]
    done = []

    def noted(*arguments: Any) -> Any:
        done.append(updates.apply_update(*arguments))
        return done[-1]

    def outcomes(log: Log) -> list[Any]:
        machine = log.machine
        return [(machine.apply(machine.applied_index + 1, [body]), machine.fingerprint()) for body in bodies]

    monkeypatch.setattr(state_machine, "apply_update", noted)
    seen = outcomes(quick)
    assert sum(map(bool, done)) > 300
    monkeypatch.setattr(state_machine, "decode_update", lambda _: None)
    general = with_a_user()[0]
    assert outcomes(general) == seen
    assert general.machine.digest() == quick.machine.digest()


def test_a_small_transaction_is_decoded_as_with_the_guard(monkeypatch: pytest.MonkeyPatch) -> None:
    rng = random.Random(1)
    bodies = [an_update(rng, 1, 1) for _ in range(3000)]
    unguarded = repr([*map(decode_write, bodies)])
    monkeypatch.setattr(transaction_encoding, "_SMALL_BYTES", -1)
    assert repr([*map(decode_write, bodies)]) == unguarded


def a_range(rng: random.Random) -> list[Any]:
    key, end = rng.choice(((b"k1", b""), (b"k", b"l"), (b"k3", b"k6"), (b"k7", b"\0"), (b"k5", b"k2")))
    target = rng.randrange(6)
    bounds = [rng.choice((0, 0, rng.randrange(60))) for _ in range(4)]
    selection = [target, rng.randrange(2) if target else 0, *bounds] if rng.random() < 0.8 else []
    return [codes.RANGE, key, end, rng.randrange(4), 0, rng.choice((0, 0, 1, 2, 4, 5)), *selection]


def test_a_small_read_has_the_answer_that_it_gets_in_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    rng, log = random.Random(1), Log()
    log.apply(*[put_body(0, 0, 0, b"k%d" % rng.randrange(20), b"%d" % rng.randrange(5)) for _ in range(60)])
    log.delete(b"k4")
    bodies = [msgpack.packb(a_range(rng)) for _ in range(500)]
    for _ in range(300):
        bodies.append(
            read_transaction_body(b"", encode_list(a_range(rng) for _ in range(rng.randrange(3))), b"")
        )
    answers = log.machine.query(bodies)
    for name in ("small_range", "small_transaction"):
        monkeypatch.setattr(reads, name, lambda *_: None)
    assert log.machine.query(bodies) == answers


def test_keys_between_two_bounds_are_those_that_the_library_finds() -> None:
    rng = random.Random(1)
    index = SortedList(b"%03d" % number for number in range(0, 200, 2))
    index._reset(4)
    for _ in range(2000):
        start, end = (b"%03d" % rng.randrange(210) for _ in range(2))
        high, most = rng.choice((end, None)), rng.randrange(30)
        assert keys_between(index, start, high, most) == [*index.irange(start, high, (True, False))][:most]
