"""A client reaches the leader a both directly and through the follower b, and chooses between the ways."""

import heapq
from itertools import count

from msgpack import packb

from kvstore.client.engine.timeouts import DIRECT_AGAIN_SECONDS
from kvstore.protocol import OK, STATUS, WRITE, decode_request, encode_results
from kvstore.protocol.channels import CHANNEL_BYTE, reply_head, split_request
from tests.unit.kvstore.client.fake_wire import Desk, endpoint_of

STEP_SECONDS, QUICK_SECONDS, SLOW_SECONDS = 0.05, 0.01, 1.3


class TwoWays(Desk):
    """Its nodes answer probes and writes by themselves, after the delay of their way."""

    def __init__(self):
        super().__init__("b")
        self.delays = {"direct": SLOW_SECONDS, "relayed": QUICK_SECONDS, "follower": QUICK_SECONDS}
        self._due, self._order, self._connected, self._ways = [], count(), set(), []
        self._has_session = False  # the first write opens it
        self.wire.send = self._answer

    def _answer(self, connection, frame):
        head, name, way = b"", "a", "direct"
        if frame.startswith(CHANNEL_BYTE):
            channel, _, frame = split_request(frame)
            head, way = reply_head(channel), "relayed"
        elif self.wire.past[connection] == endpoint_of("b"):
            name, way = "b", "follower"
        if frame:
            kind, first, _, bodies, _ = decode_request(frame)
            status = self.status(name) | {"watch_id": 7}
            written = [OK, 2, None if self._has_session else 7]
            results = {STATUS: [[OK, status]], WRITE: [written] * len(bodies)}[kind]
            self._has_session |= kind == WRITE
            self._ways += [way] * (kind == WRITE)
            answer = head + encode_results(first, len(results), b"".join(map(packb, results)))
            heapq.heappush(self._due, (self.now + self.delays[way], next(self._order), connection, answer))
        return True

    def write_for(self, seconds):
        """Writes all the time. Returns the ways that the writes took."""
        self._ways = []
        for _ in range(round(seconds / STEP_SECONDS)):
            self.put(seconds=30.0)
            self.flush()
            self.pass_time(STEP_SECONDS)
            for connection in sorted(self.wire.endpoints.keys() - self._connected):
                self._connected.add(connection)
                self.core.failover.on_connected(connection, self.now)
            while self._due and self._due[0][0] <= self.now:
                _, _, connection, answer = heapq.heappop(self._due)
                if connection in self.wire.endpoints:
                    self.receive(connection, answer)
        return set(self._ways)


def test_a_quick_relayed_link_is_not_traded_for_a_slow_direct_one():
    assert TwoWays().write_for(4 * DIRECT_AGAIN_SECONDS) == {"relayed"}


def test_the_direct_link_takes_over_once_it_is_quick():
    desk = TwoWays()
    desk.write_for(DIRECT_AGAIN_SECONDS)
    desk.delays["direct"] = QUICK_SECONDS
    desk.write_for(2 * DIRECT_AGAIN_SECONDS)
    assert desk.write_for(1.0) == {"direct"}


def test_the_direct_link_takes_over_if_both_are_slow():
    desk = TwoWays()
    desk.write_for(DIRECT_AGAIN_SECONDS)
    desk.delays["relayed"] = SLOW_SECONDS
    desk.write_for(2 * DIRECT_AGAIN_SECONDS)
    assert desk.write_for(1.0) == {"direct"}
