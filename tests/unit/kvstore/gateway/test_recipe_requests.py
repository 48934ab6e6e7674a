"""What a leader adds to the commands of recipes: their time, refusals from a read, and wake-ups."""

import pytest

from kvstore import protocol
from kvstore.base.codes import WAIT
from kvstore.protocol import OK
from kvstore.protocol.history import with_message
from kvstore.protocol.leases import grant_body
from kvstore.protocol.locks import HELD, place_body
from tests.harness.memory_cluster import DATE, MemoryCluster
from tests.unit.kvstore.state_machine.recipes.recipe_log import QUEUE, add, body_of, enqueue, rate, take

HOUR_MS = 3_600_000


class Scene:
    def __init__(self):
        self.cluster = cluster = MemoryCluster(1, records_history=True)
        self.leader = cluster.leader()
        cluster.run(3.0)
        self.client = cluster.client(self.leader)
        self.machine = cluster.systems[self.leader]._by_name["applier"].actor._store

    def call(self, *bodies):
        """Returns the fields of each result. The requests of a frame may be answered in parts."""
        self.client.ask(protocol.WRITE, list(bodies))
        for _ in range(12):
            self.cluster.turn_all()
        replies = sorted(self.client.replies(), key=lambda reply: reply.first_request_id)
        results = [
            each for reply in replies for each in protocol.split_results(reply.blob, reply.request_count)
        ]
        assert [result[0] for result in results] == [OK] * len(bodies)
        return [result[2:] for result in results]

    @property
    def true_ms(self):
        return 1000 * (DATE + self.cluster.clock.now())


@pytest.mark.parametrize("wrong_seconds", [4, -4, 3600])
def test_a_leader_with_a_wrong_date_tells_the_middle_one(wrong_seconds):
    scene = Scene()
    scene.cluster.dates[scene.leader] = DATE + wrong_seconds
    scene.cluster.run(0.2)
    [[turn_ms, _]] = scene.call(body_of(rate()))
    assert turn_ms == pytest.approx(scene.true_ms, abs=100)


@pytest.mark.parametrize("message", ["", "why"])
def test_a_turn_has_the_time_of_its_millisecond_beside_other_writes(message):
    scene, body = Scene(), body_of(rate(limit=100))
    for _ in range(5):
        scene.call(body_of(add()))
        scene.cluster.clock.advance(0.003)
        [[turn_ms, _]] = scene.call(with_message(body, message) if message else body)
        assert turn_ms == pytest.approx(scene.true_ms, abs=1.5)


def test_a_flood_of_refusals_makes_no_entries():
    scene, body = Scene(), body_of(rate(period_ms=HOUR_MS))
    assert [turn != 0 for turn, _ in scene.call(body, body)] == [True, False]
    index = scene.machine.applied_index
    for _ in range(10):
        assert scene.call(*[body] * 10) == [[0, pytest.approx(HOUR_MS, abs=2)]] * 10
    assert scene.machine.applied_index == index


def test_what_a_read_does_not_refuse_is_carried_out_once():
    scene, refused = Scene(), rate(period_ms=HOUR_MS)
    [[session]] = scene.call(protocol.open_session_body(bytes(16)))
    first = body_of(refused, (session, 1, 1))
    [turn, _] = scene.call(first, body_of(refused))
    others = add(), refused, rate(limit=2, period_ms=HOUR_MS), enqueue(), add()
    retry, one, refusal, second, _, two = scene.call(first, *map(body_of, others))
    assert (retry, one, two, refusal[0], second[1]) == (turn, [b"1"], [b"2"], 0, 0)
    scene.call(body_of(refused))
    for given_back in turn, second:
        scene.call(body_of(rate(period_ms=HOUR_MS, unused_ms=given_back[0], takes=0)))
    assert scene.call(body_of(refused))[0][1] == 0


def test_jobs_wake_as_many_waiters_before_any_of_them_takes_one():
    scene, waiters = Scene(), []
    for lease in 1, 2, 3:
        _, [_, token] = scene.call(grant_body(0, 0, 0, 60, lease), body_of(take(lease, joins=1)))
        waiters.append(scene.cluster.client(scene.leader))
        waiters[-1].ask(WAIT, [place_body(QUEUE, 0, lease, token, 30_000)])

    def states_after(seconds):
        scene.cluster.run(seconds)
        return [[protocol.split_results(reply.blob, 1)[0][2] for reply in each.replies()] for each in waiters]

    assert states_after(0.1) == [[], [], []]
    scene.call(body_of(enqueue(b"a", b"b")), body_of(enqueue(b"later", delay_ms=1000)))
    assert states_after(0.9) == [[HELD], [HELD], []]
    assert states_after(0.2) == [[], [], [HELD]]
