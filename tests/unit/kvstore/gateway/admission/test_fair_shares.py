"""A leader's gateway by itself, with a loud and a quiet user: turns, rates and reserves."""

from collections import Counter, deque
from dataclasses import replace
from random import Random

import pytest

from kvstore import protocol
from kvstore.base.codes import LIMIT_TEXT
from kvstore.gateway import pending_requests
from kvstore.gateway.auth.allowed_public_keys import KnownKeys
from kvstore.gateway.clients.connections import CLIENT_PORT
from kvstore.gateway.gateway_actor import Spent
from kvstore.protocol import Refusal, put_body
from kvstore.protocol.leases import keepalive_body
from kvstore.protocol.users import user_tag_of
from raft.actor_messages import Applied, Propose, Read
from tests.unit.kvstore.gateway.lone_gateway import FOLLOWS, OK, Node

LOUD, QUIET = 12, 14  # the numbers of their keys
USERS = KnownKeys(
    9, [(LOUD, "loud/a", bytes(32)), (QUIET, "quiet/a", b"q" * 32)], [(11, "loud"), (13, "quiet")], [11, 13]
)


class Leader(Node):
    """Behind the gateway is a log that applies one write after the other, after a delay."""

    def __init__(self, *, delay_seconds: float = 0.002, write_seconds: float = 0.000_2) -> None:
        super().__init__(known=USERS)
        self.delay_seconds, self.write_seconds = delay_seconds, write_seconds
        self.log: deque[tuple[float, Propose]] = deque()  # with the time at which it is applied
        self.proposed: list[bytes] = []
        self.answered: Counter[int] = Counter()  # by key
        self.refusals: list[Refusal] = []
        self.sent_count: Counter[int] = Counter()
        self._busy_until = 0.0

    def send(
        self, key: int, bodies: list[bytes], timeout_ms: int = 60_000, kind: int = protocol.WRITE
    ) -> None:
        frame = protocol.encode_request(kind, self.sent_count[key] + 1, timeout_ms, bodies)
        self.sent_count[key] += len(bodies)
        self.around.actor.receive_frames(CLIENT_PORT, [(key.to_bytes(8, "big") + bytes(8), frame)])
        if kind == protocol.WRITE:
            self.collect()

    def put(self, key: int, count: int, timeout_ms: int = 60_000) -> None:
        first = self.sent_count[key]
        self.send(key, [put_body(0, 0, 0, b"%d" % (first + each), b"") for each in range(count)], timeout_ms)

    def collect(self) -> None:
        self.around.end_turn()
        happened, self.around.happened = self.around.happened, []
        for each in happened:
            if each[0] == CLIENT_PORT:
                reply = protocol.decode_reply(each[2])
                if isinstance(reply, Refusal):
                    self.refusals.append(reply)
                else:
                    self.answered[int.from_bytes(each[1][:8], "big")] += reply.request_count
            elif isinstance(each[1], Propose):
                self.proposed += each[1].bodies
                begin = max(self._busy_until, self.around.seconds + self.delay_seconds)
                self._busy_until = begin + len(each[1].bodies) * self.write_seconds
                self.log.append((self._busy_until, each[1]))

    def step(self) -> None:
        """Goes on to the next results, or to the gateway's deadline."""
        if self.log and self.log[0][0] <= self.around.actor._deadline:
            self.around.seconds, batch = self.log.popleft()
            slices = [(ticket, 0, count, OK * count) for ticket, count in zip(batch.tickets, batch.counts)]
            self.around.tell(Applied(slices), actor="applier")
        else:
            self.around.wait()
        self.collect()

    def run(self, seconds: float, callers: dict[int, int]) -> None:
        """Each key keeps this many puts under way."""
        until = self.around.seconds + seconds
        while self.around.seconds < until:
            for key, count in callers.items():
                if missing := count - self.sent_count[key] + self.answered[key]:
                    self.put(key, missing)
            self.step()

    def rates(self, callers: dict[int, int], seconds: float = 1.0) -> dict[int, float]:
        self.run(seconds, callers)
        before, began = self.answered.copy(), self.around.seconds
        self.run(seconds, callers)
        return {key: (self.answered[key] - before[key]) / (self.around.seconds - began) for key in callers}


@pytest.mark.parametrize("delay_seconds", [0.002, 0.035])
def test_a_quiet_user_is_quick_beside_a_flood_and_the_loud_one_keeps_its_rate(delay_seconds: float) -> None:
    leader = Leader(delay_seconds=delay_seconds)
    leader.run(0.1, {LOUD: 1})
    alone = leader.rates({LOUD: 3000}, 2.0)[LOUD]
    both = leader.rates({LOUD: 3000, QUIET: 1})
    assert 1 / both[QUIET] < 5 * (delay_seconds + leader.write_seconds)
    assert both[LOUD] > 0.75 * alone and alone > 0.85 / leader.write_seconds
    own = [body for body in leader.proposed if body.startswith(user_tag_of(LOUD))]
    assert own == [user_tag_of(LOUD) + put_body(0, 0, 0, b"%d" % number, b"") for number in range(len(own))]


def test_a_lone_burst_is_proposed_at_once() -> None:
    leader = Leader()
    leader.put(LOUD, 4096)
    assert len(leader.proposed) == 4096


def test_two_floods_get_equal_shares_however_many_callers_each_has() -> None:
    rates = Leader(write_seconds=0.000_5).rates({LOUD: 16_000, QUIET: 4000}, 8.0)
    assert 0.7 < rates[QUIET] / rates[LOUD] < 1.4


def flooded() -> Leader:
    leader = Leader()
    leader.run(1.5, {LOUD: 3000, QUIET: 1})
    leader.put(LOUD, 3000)
    leader.proposed.clear()
    return leader


def test_a_user_with_costly_writes_gets_fewer_of_them() -> None:
    leader = flooded()
    ticket, _ = leader.around.actor._pending.all()[-1]
    leader.around.tell(Spent(ticket, 0.05), actor="applier")
    while not leader.proposed:
        leader.step()
    assert len(leader.proposed) == 1


def test_a_renewal_waits_for_no_turn_even_inside_a_frame_of_the_flood() -> None:
    leader, put = flooded(), put_body(0, 0, 0, b"late", b"")
    leader.send(LOUD, [put, keepalive_body([5]), put])
    assert leader.proposed == [user_tag_of(LOUD) + keepalive_body([5])]


def test_writes_that_wait_are_known_not_to_be_applied() -> None:
    leader = flooded()
    leader.put(LOUD, 7, timeout_ms=400)
    began = leader.around.seconds
    while not leader.refusals:
        leader.step()
    assert leader.refusals.pop()[1:3] == (7, protocol.OVERLOADED) and leader.around.seconds < began + 0.4
    leader.around.tell(FOLLOWS)
    leader.collect()
    assert {refusal.code for refusal in leader.refusals} == {protocol.NOT_LEADER}


def test_who_fills_the_waiting_requests_is_named_and_leaves_room(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pending_requests, "MAX_REQUESTS", 100)
    leader = Leader()
    leader.put(LOUD, 100)
    leader.put(LOUD, 1)
    leader.put(QUIET, 5)
    leader.send(LOUD, [keepalive_body([5])])
    [refusal] = leader.refusals
    assert refusal.message.startswith(LIMIT_TEXT) and "waiting_requests" in refusal.message
    assert "loud holds 100" in refusal.message and len(leader.proposed) == 106


def limited(requests: int, size_bytes: int = 0) -> Leader:
    leader = Leader()
    leader.around.tell(replace(USERS, rates=[(11, requests, size_bytes)]))
    return leader


def test_a_user_gets_its_rate_in_order_and_a_change_holds_at_once() -> None:
    leader = limited(100)
    rates = leader.rates({LOUD: 300, QUIET: 1}, 2.0)
    assert 90 < rates[LOUD] < 110 and rates[QUIET] > 300 and not leader.refusals
    leader.around.tell(USERS)
    leader.collect()
    own = [body for body in leader.proposed if body.startswith(user_tag_of(LOUD))]
    count = leader.sent_count[LOUD]
    assert own == [user_tag_of(LOUD) + put_body(0, 0, 0, b"%d" % number, b"") for number in range(count)]


def test_writes_that_cannot_be_in_time_are_refused_at_once_and_so_are_those_of_a_proxy() -> None:
    leader = limited(10)
    leader.put(LOUD, 100, timeout_ms=2400)
    leader.send(
        0, [user_tag_of(11) + put_body(0, 0, 0, b"a", b""), user_tag_of(13) + put_body(0, 0, 0, b"b", b"")]
    )
    late, of_proxy = leader.refusals
    assert late.request_count in (70, 71) and "loud may send 10 requests a second" in late.message
    assert of_proxy[:3] == (1, 1, protocol.OVERLOADED) and leader.proposed[-1].startswith(user_tag_of(13))


def test_the_bytes_of_answers_count() -> None:
    leader = limited(0, 1000)
    leader.send(LOUD, [b"read"], kind=protocol.READ)
    leader.around.tell(Applied([(leader.sent(Read).tickets[0], 0, 1, OK + bytes(3000))]), actor="applier")
    leader.send(LOUD, [b"read"], kind=protocol.READ)
    leader.collect()
    assert "1000 bytes a second" in leader.refusals.pop().message
    leader.around.seconds += 2.1
    leader.send(LOUD, [b"read"], kind=protocol.READ)
    assert leader.sent(Read).bodies == [user_tag_of(LOUD) + b"read"]


@pytest.mark.parametrize("seed", range(4))
def test_every_write_gets_one_answer_and_nothing_stays_counted(seed: int) -> None:
    chance, leader = Random(seed), limited(2000)
    for _ in range(60):
        count = chance.choice((1, 1, 3, 50, 700))
        leader.put(chance.choice((0, LOUD, QUIET)), count, chance.choice((150, 500, 60_000)))
        for _ in range(chance.randrange(3)):
            leader.step()
    gateway = leader.around.actor
    while gateway._pending:
        leader.step()
    refused = sum(refusal.request_count for refusal in leader.refusals)
    assert leader.answered.total() + refused == leader.sent_count.total()
    assert gateway._scheduler.fair_queue._bulk == gateway._pending._size_bytes == 0
    for tenant in gateway._callers.tenants():
        assert tenant.in_flight == tenant.waiting_requests == tenant.waiting_bytes == 0
