"""What a node makes of names, samples and subscriptions, whatever a client sends."""

from contextlib import suppress
from random import Random

import msgpack
import pytest

from kvstore import protocol
from kvstore.gateway.clients.callers import MAX_NAMED_USERS, OTHERS, Callers
from kvstore.gateway.clients.watchers import Watchers
from kvstore.gateway.monitoring.hot_paths import KEPT_BYTES, MAX_SAMPLES, HotPaths, key_of
from kvstore.protocol import MalformedFrame, clients
from kvstore.protocol.clients import ClientLoad, Program
from kvstore.protocol.limits import Bound
from kvstore.protocol.transaction_encoding import encode_list, read_transaction_body, transaction_body
from kvstore.protocol.users import user_tag_of
from kvstore.protocol.watch import stream_topic
from kvstore.watch.limits import WATCH_LIMITS, limits_of
from tests.harness.fake_dependencies import ALWAYS_OPEN


def bodies_with(key: bytes) -> list[tuple[bytes, bool]]:
    put = encode_list([(protocol.PUT, key, bytes(2000), 0, 0)])
    compare = encode_list([(3, 0, key, b"", 70_000)])
    return [
        (protocol.put_body(2**40, 300, 299, key, bytes(2000)), True),
        (user_tag_of(7) + protocol.delete_body(1, 2, 1, key), True),
        (transaction_body(1, 2, 1, compare, put, b""), True),
        (transaction_body(1, 2, 1, b"", put, b""), True),
        (read_transaction_body(compare, b"", b""), False),
        (protocol.range_body(key, b"\0"), False),
        (protocol.children_body(key), False),
    ]


def damaged(chance: Random, body: bytes) -> bytes:
    place = chance.randrange(min(len(body), 40))
    return body[:place] + chance.randbytes(chance.randrange(3)) + body[place + 1 :] * chance.randrange(2)


@pytest.mark.parametrize("seed", range(3))
def test_the_key_of_a_sample_is_found_and_no_body_raises(seed: int) -> None:
    chance = Random(seed)
    for _ in range(100):
        key = chance.randbytes(chance.randrange(1, 400))
        for body, is_write in bodies_with(key):
            assert key_of(body[:KEPT_BYTES], is_write) == key
            assert isinstance(key_of(damaged(chance, body)[:KEPT_BYTES], is_write), bytes)


def test_a_bounded_sample_finds_the_hot_key_and_the_busy_path() -> None:
    paths = HotPaths()
    for _ in range(5):
        for frame in range(100):
            keys = [each for number in range(50) for each in (b"/hot", b"/jobs/%d-%d" % (frame, number))]
            paths.left -= len(keys)
            paths.take([protocol.put_body(0, 0, 0, key, b"") for key in keys], True)
        assert len(paths._samples) <= 2 * MAX_SAMPLES
        paths.next_period()
    found = {load.path: load.writes for load in paths.busiest(5.0)}
    assert found.keys() == {b"/hot", b"/jobs/"} and all(3500 < rate < 6500 for rate in found.values())


@pytest.mark.parametrize("seed", range(3))
def test_a_request_about_clients_is_decoded_or_refused(seed: int) -> None:
    chance, program = Random(seed), Program("a\n\udc80", "host", 7)
    assert clients.parse_name_topic(clients.name_topic(program)) == Program("a\n?", "host", 7)
    report = [[ClientLoad("web", reads=2.5)], [Bound("front_watches", "", 9, 10, "web", 9)]]
    bodies = [clients.encode_verb(clients.REPORT, *report), clients.encode_verb(clients.INTRODUCE, program)]
    assert clients.decode_verb(bodies[0]) == (clients.REPORT, report)
    for _ in range(500):
        with suppress(MalformedFrame):
            msgpack.packb(clients.decode_verb(damaged(chance, chance.choice(bodies))))
    topic = clients.name_topic(program)
    assert not any(clients.parse_name_topic(topic[:end]) for end in range(len(topic)))


def test_users_have_a_bounded_number_of_labels() -> None:
    callers = Callers(has_keys=True, address_of=lambda _: "", is_open=lambda _: False)
    for number in range(1, 100):
        caller = callers.meet(number.to_bytes(8, "big"))
        caller.user, caller.received_bytes = f"user-{number}", 1
    for second in range(1, 6):
        callers.tick(second)
    assert len(callers.totals) == MAX_NAMED_USERS + 1 and callers.totals[OTHERS][2] == 99 - MAX_NAMED_USERS
    assert list(callers) == []


def test_a_watch_is_paid_for_by_its_oldest_subscriber_and_a_limit_counts_a_user_s_own() -> None:
    allowed = {1: 2}
    watchers = Watchers(
        {**WATCH_LIMITS, "watches": 4},
        limits_of,
        lambda key: (key, f"user-{key}"),
        lambda user: allowed.get(user, 0),
        *ALWAYS_OPEN,
    )
    first, second = (watchers.watcher(key.to_bytes(8, "big")) for key in (1, 2))
    topics = [stream_topic(b"/%d" % number, b"") for number in range(7)]
    refusals = [watchers.join(first, topic) for topic in topics[:3]]
    assert refusals == [None, None, Bound("user_watches", "user-1", 2, 2, "user-1", 2)]
    assert [watchers.join(second, topic) for topic in topics[:4]] == [None] * 4
    for topic in topics[:2]:
        watchers.leave(first, topic)
    assert watchers.join(second, topics[4]) == Bound("watches", "", 4, 4, "user-2", 4)
    assert watchers.join(first, topics[4]) is None
    watchers.is_open = lambda _: False
    watchers.sweep()
    assert watchers.nearly_full() == [] and not +watchers._used


def test_a_user_gets_few_watches_of_very_long_keys() -> None:
    watchers = Watchers(WATCH_LIMITS, limits_of, lambda key: (key, "web"), lambda user: 0, *ALWAYS_OPEN)
    watcher = watchers.watcher((1).to_bytes(8, "big"))
    refusals = [watchers.join(watcher, stream_topic(b"%04d" % number * 1000, b"")) for number in range(400)]
    assert 200 < refusals.count(None) < 400 and refusals[-1].kind == "watch_bytes"
