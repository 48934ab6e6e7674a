"""Small answers that a client does not read are bounded, in JSON, in binary and through a relay."""

import json

import pytest

from kvstore import protocol
from kvstore.base import codes
from kvstore.gateway.replies.send_queues import FLOOR_BYTES, LAST_BYTES
from kvstore.process.headroom import NODE_FLOOR_BYTES
from kvstore.protocol import Results, channels
from tests.harness.memory_cluster import MemoryCluster

WAYS = ["json", "binary", "relayed"]


class Desk:
    """A follower whose memory and kernel the test plays."""

    def __init__(self, way, value_bytes, free_bytes):
        self.cluster = cluster = MemoryCluster(1)
        self.way, self.leader, self.reads, self.cut, self.channel = way, cluster.leader(), False, set(), 0
        cluster.client(self.leader).call(
            protocol.WRITE, [protocol.put_body(0, 0, 0, b"k", b"v" * value_bytes)]
        )
        cluster.run(0.5)
        near = next(name for name in cluster.names if name != self.leader)
        self.connection = cluster.network.connect_client(f"ipc:///memory/{near}/client")
        dependencies = cluster.systems[near]._by_name["gateway"].actor._dependencies
        dependencies.process.has_memory_for = lambda _, floor_bytes: (
            free_bytes >= (floor_bytes or NODE_FLOOR_BYTES)
        )
        dependencies.transport.update_outflow = lambda port, _, outflow: self.reads and outflow.update(None)
        dependencies.transport.cut_if_stuck = lambda port, connection, _: self.cut.add(connection)

    def served(self, count):
        """Sends gets, ten at a time. Returns how many got their value."""
        self.channel += 1
        frame = protocol.encode_request(protocol.READ, 1, 2000, [protocol.range_body(b"k")])
        relayed = channels.request_head(self.channel, self.leader) + frame
        answers = []
        for _ in range(count // 10):
            for _ in range(10):
                self.connection.send(
                    {"json": b'{"op":"get","key":"k"}', "relayed": relayed}.get(self.way, frame)
                )
            self.cluster.run(0.05)
            answers += map(self._is_value, self.connection.receive())
        self.cluster.run(0.3)
        answers += map(self._is_value, self.connection.receive())
        assert len(answers) == count or (self.way == "relayed" and not answers[-1])
        return sum(answers)

    def _is_value(self, payload):
        if self.way == "json":
            answer = json.loads(payload)
            assert answer["ok"] or (answer["error"], answer["retry"]) == ("overloaded", True)
            return answer["ok"]
        if self.way == "relayed":
            return bool(channels.split_reply(payload)[1])  # an empty frame ends the channel
        reply = protocol.decode_reply(payload)
        assert isinstance(reply, Results) or reply.code == protocol.OVERLOADED
        return isinstance(reply, Results)


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("value_bytes", [1900, 60_000])
def test_a_client_gets_a_share_of_little_memory_and_all_answers_once_it_reads(way, value_bytes):
    desk = Desk(way, value_bytes, FLOOR_BYTES + 4 * 50 * value_bytes)
    assert 40 <= desk.served(100) <= 51
    desk.reads = True
    assert desk.served(100) == 100


@pytest.mark.parametrize("way", ["json", "binary"])
def test_in_much_memory_a_client_on_a_slow_link_gets_all_answers(way):
    assert Desk(way, 60_000, 1 << 30).served(600) == 600


@pytest.mark.parametrize(("free_bytes", "served"), [(NODE_FLOOR_BYTES, 20), (NODE_FLOOR_BYTES - 1, 0)])
def test_a_large_relayed_answer_needs_the_same_memory_as_a_direct_one(free_bytes, served):
    assert Desk("relayed", 300_000, free_bytes).served(20) == served


@pytest.mark.parametrize("way", WAYS)
def test_with_the_last_memory_only_a_client_that_does_not_read_is_cut(way):
    desk = Desk(way, 5000, LAST_BYTES - 1)
    desk.reads = True
    assert desk.served(50) == 50 and not desk.cut
    desk.reads = False
    desk.served(50)
    assert len(desk.cut) == 1


@pytest.mark.parametrize("way", WAYS)
def test_below_the_floor_a_connection_gets_so_little_that_hundreds_end_no_node(way):
    assert [Desk(way, value_bytes, FLOOR_BYTES - 1).served(10) for value_bytes in (5000, 60_000)] == [3, 1]


def test_the_answer_to_a_write_in_json_is_never_replaced():
    desk = Desk("json", 1900, 0)
    assert desk.served(20) < 20
    desk.connection.send(json.dumps({"op": "delete", "key": "k", "id": "€" * 128}).encode())
    desk.cluster.run(0.2)
    assert [json.loads(each)["deleted"] for each in desk.connection.receive()] == [1]


def test_large_binary_answers_that_were_read_leave_room_for_json_on_their_connection():
    """Both kinds of clients can be behind one proxy, and a client confirms nothing when it leaves."""
    desk = Desk("binary", 300_000, NODE_FLOOR_BYTES)
    desk.reads = True
    assert desk.served(20) == 20
    desk.cluster.client(desk.leader).call(protocol.WRITE, [protocol.put_body(0, 0, 0, b"k", b"v" * 5000)])
    desk.way = "json"
    assert desk.served(10) == 10


def test_a_large_job_waits_for_memory_and_another_large_answer_of_a_write_does_not():
    cluster, job = MemoryCluster(1, records_history=True), bytes(300_000)
    client = cluster.client(leader := cluster.leader())
    dependencies = cluster.systems[leader]._by_name["gateway"].actor._dependencies

    def reply_to(operation, *arguments, has_memory=True):
        dependencies.process.has_memory_for = lambda *_: has_memory
        client.ask(protocol.WRITE, [protocol.write_body(operation, 0, 0, 0, *arguments)])
        cluster.run(0.2)
        [reply] = client.replies()
        return reply

    reply_to(codes.LEASE_GRANT, 60, 7)
    reply_to(codes.ENQUEUE, b"/q", 0, 0, b"", 0, job)
    assert reply_to(codes.TAKE, b"/q", 7, 0, has_memory=False).code == protocol.OUTCOME_UNKNOWN
    assert job in bytes(reply_to(codes.TAKE, b"/q", 7, 0).blob)
    assert job in bytes(reply_to(codes.DELETE, b"/q/", b"/q0", codes.PREV_KV, has_memory=False).blob)
