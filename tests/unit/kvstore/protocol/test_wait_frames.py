"""TURN, PLACE and WAIT: bad input is refused, and changes nothing. ASSENT_FUZZ_SECONDS runs longer."""

import os
from random import Random

import msgpack
import pytest

from kvstore import protocol
from kvstore.base.codes import WAIT
from kvstore.protocol import BAD_REQUEST, OK, MalformedFrame, Refusal, leases
from kvstore.protocol.locks import place_body, turn_body
from tests.harness.draws import draws
from tests.harness.memory_cluster import MemoryCluster
from tests.harness.odd_turns import right_turn, wrong_turn
from tests.unit.kvstore.state_machine.plain_locks import GONE, HELD

FIRST = int(os.environ.get("ASSENT_FUZZ_SEED", "0"))
SEEDS = draws(range(FIRST, FIRST + 4 + int(os.environ.get("ASSENT_FUZZ_SECONDS", "0"))))
OTHER_OPERATIONS = protocol.range_body(b"/7"), protocol.delete_body(0, 0, 0, b"/7/7", b"")


@pytest.mark.parametrize(("count", "is_right"), [(0, False), (1, True), (256, True), (257, False)])
def test_a_frame_has_up_to_256_waits(count, is_right):
    bodies = [turn_body(b"/l", 0, 1, 1, 0)] * count
    frame = protocol.encode_request(WAIT, 5, 0, bodies)
    if is_right:
        assert protocol.decode_request(frame) == (WAIT, 5, 0, bodies, 0)
    else:
        with pytest.raises(MalformedFrame):
            protocol.decode_request(frame)


def answers_of(client):
    """Returns the code of each request, and the state if there is one, by request id."""
    found = []
    for reply in client.replies():
        if isinstance(reply, Refusal):
            results = [[reply.code]] * reply.request_count
        else:
            results = protocol.split_results(reply.blob, reply.request_count)
        for number, (code, *rest) in enumerate(results, reply.first_request_id):
            found.append((number, (code, rest[1] if code == OK else None)))
    return [answer for _, answer in sorted(found)]


@pytest.mark.parametrize("seed", SEEDS)
def test_each_body_gets_its_own_answer_and_a_wrong_one_changes_nothing(seed):
    rng, cluster = Random(seed), MemoryCluster(1, 1)
    client = cluster.client(name := cluster.leader())
    writes = leases.grant_body(0, 0, 0, 3600, 7), protocol.put_body(0, 0, 0, b"/7/7", b"", lease=7)
    [_, [_, token, _]] = client.call(protocol.WRITE, list(writes))
    machine = cluster.systems[name]._by_name["applier"].actor._store
    for _ in range(150):
        kind = rng.choice([WAIT, WAIT, protocol.READ, protocol.STALE_READ])
        choices = [
            (turn_body(b"/7", 0, 7, token, 60_000), (OK, HELD)),
            (place_body(b"/7", 1, 7, token, 60_000), (OK, HELD)),
            (msgpack.packb(right_turn(rng)), (OK, GONE)),
            (turn_body(b"", 0, 7, token, 0), (protocol.EMPTY_KEY, None)),
            (turn_body(b"k" * 4097, 0, 7, token, 0), (protocol.TOO_LARGE, None)),
            *((wrong_turn(rng), (BAD_REQUEST, None)) for _ in range(5)),
            *((body, (BAD_REQUEST, None)) for body in OTHER_OPERATIONS if kind == WAIT),
        ]
        bodies, expected = zip(*rng.sample(choices, rng.randint(1, 6)))
        client.ask(kind, list(bodies))
        cluster.run(0.03)
        assert answers_of(client) == list(expected), (kind, bodies)
    assert machine.revision == token and not machine.watch_hub.lines.by_name
    assert client.call(protocol.METRICS, [])[0][1]["watch_waits"] == 0
