"""Channels at whole nodes in memory: one hop, no retry, no silent gap, and a bound on all that waits."""

from random import Random

import pytest

from kvstore import protocol
from kvstore.gateway.clients import relay
from kvstore.node import watch_channels
from kvstore.protocol import Refusal, Results, channels
from kvstore.protocol.watch import NO_EPOCH, decode_stream_message, stream_topic
from tests.harness.draws import draws
from tests.harness.memory_cluster import MemoryCluster

TOPIC = stream_topic(b"/a", b"")
END = b""


class Desk:
    """A connection to a follower, and the frames between the gateways."""

    def __init__(self, seed=1):
        self.cluster = cluster = MemoryCluster(seed)
        self.leader = cluster.leader()
        cluster.run(0.5)
        self.near, self.other = (name for name in cluster.names if name != self.leader)
        self.connection = self.connect()
        self.loses = lambda frame: False
        cluster.network.route = lambda frame: self.loses(frame) or cluster.network.deliver(frame)
        self._next_id = 0

    def connect(self):
        return self.cluster.network.connect_client(f"ipc:///memory/{self.near}/client")

    def actor(self, node, name="gateway"):
        return self.cluster.systems[node]._by_name[name].actor

    def send(self, frame, node=None, channel=1):
        self.connection.send(channels.request_head(channel, self.leader if node is None else node) + frame)

    def put(self, value, node=None, channel=1):
        self._next_id += 1
        body = protocol.put_body(0, 0, 0, b"/a", value)
        self.send(protocol.encode_request(protocol.WRITE, self._next_id, 2000, [body]), node, channel)

    def frames(self, seconds=0.1):
        self.cluster.run(seconds)
        return [channels.split_reply(payload)[1] for payload in self.connection.receive()]

    def replies(self):
        return [frame and protocol.decode_reply(frame) for frame in self.frames()]

    def version(self):
        [result] = self.cluster.client(self.leader).call(protocol.READ, [protocol.range_body(b"/a")])
        return result[4][0][4] if result[4] else 0

    def write(self, count, size=1):
        writer = self.cluster.client(self.leader)
        for _ in range(count):
            writer.call(protocol.WRITE, [protocol.put_body(0, 0, 0, b"/a", bytes(size))])

    def subscribe(self, topic=TOPIC, channel=1):
        self.send(channels.SUBSCRIBE + topic, channels.OWN_WATCHES, channel)

    def events(self):
        messages = [parts for frame in self.frames() for parts in channels.decode_messages(frame)]
        return [event for parts in messages for event in decode_stream_message(*parts[1:])[1]]

    def streams(self):
        return self.cluster.status(self.near)["watch_streams"]


@pytest.fixture
def desk():
    return Desk()


def between_gateways(frame):
    return frame.plane == "peer" and b"gateway" in frame.parts[0]


def test_a_channel_has_one_hop(desk):
    desk.put(b"1", desk.other)
    assert [reply.code for reply in desk.replies()] == [protocol.NOT_LEADER]
    desk.send(
        channels.request_head(2, desk.leader) + protocol.encode_request(protocol.STATUS, 9, 99, []),
        desk.other,
    )
    assert [reply.code for reply in desk.replies()] == [protocol.BAD_FRAME]
    assert desk.version() == 0


def test_a_lost_request_ends_the_channel_and_no_later_one_overtakes_it(desk):
    desk.put(b"1")
    assert [type(reply) for reply in desk.replies()] == [Results]
    desk.loses = lambda frame: between_gateways(frame) and b"lost" in frame.parts[1]
    for value in (b"lost", b"3", b"4"):
        desk.put(value)
        desk.cluster.run(0.02)
    assert (desk.replies(), desk.version()) == ([END], 1)
    desk.put(b"5", channel=2)
    assert ([type(reply) for reply in desk.replies()], desk.version()) == ([Results], 2)


def test_a_lost_answer_is_not_asked_for_again_and_ends_the_channel(desk):
    desk.loses = lambda frame: between_gateways(frame) and frame.source == desk.leader
    desk.put(b"1")
    assert desk.replies() == []
    desk.loses = lambda frame: False
    desk.send(protocol.encode_request(protocol.STATUS, 9, 1000, []))
    assert (desk.replies(), desk.version()) == ([END], 1)


def test_a_channel_ends_with_its_far_node(desk):
    desk.put(b"1")
    desk.replies()
    desk.cluster.crash(desk.leader)
    assert desk.replies() == [END]


@pytest.mark.parametrize("node", ["unknown", "itself"])
def test_nothing_is_sent_to_a_node_that_is_no_peer(desk, node):
    sent = []
    desk.loses = lambda frame: frame.plane == "peer" and b"secret" in frame.parts[1] and sent.append(frame)
    desk.put(b"secret", {"unknown": "n9", "itself": desk.near}[node])
    assert (desk.replies(), sent) == ([END], [])


def test_what_waits_for_a_silent_node_is_bounded_and_leaves_room_for_others(desk, monkeypatch):
    monkeypatch.setattr(relay, "MAX_BYTES", 100_000)
    desk.loses = between_gateways
    for _ in range(12):
        desk.put(bytes(9_700))
    assert [(type(each), each.code) for each in desk.replies()] == [(Refusal, protocol.OVERLOADED)] * 2
    desk.connection, desk.loses = desk.connect(), lambda frame: False
    desk.put(bytes(9_700))
    assert [type(reply) for reply in desk.replies()] == [Results]


def test_both_ends_forget_a_client_that_has_gone(desk):
    desk.put(b"1")
    desk.subscribe(channel=2)
    desk.frames()
    near, far, applier = desk.actor(desk.near), desk.actor(desk.leader), desk.actor(desk.near, "applier")
    assert far._connections._relayed and desk.streams() == 1
    near._dependencies.transport.is_open = lambda port, connection: False
    desk.cluster.run(2.5)
    relay, watches = near._relay, applier.channels
    assert not (relay._channels or relay._open or relay._under_way_bytes or relay._bytes_of)
    assert not (far._connections._relayed or watches._channels or watches._unread_bytes or desk.streams())


def test_a_stream_lasts_while_the_watch_port_or_a_channel_has_it(desk):
    at_port = desk.cluster.network.connect_subscriber(f"ipc:///memory/{desk.near}/watch")
    at_port.subscribe(TOPIC)
    desk.subscribe()
    desk.frames()
    at_port.unsubscribe(TOPIC)
    desk.write(1)
    assert len(desk.events()) == 1
    at_port.subscribe(TOPIC)
    desk.send(channels.UNSUBSCRIBE + TOPIC, channels.OWN_WATCHES)
    desk.write(1)
    assert (desk.events(), desk.streams()) == ([], 1)
    at_port.unsubscribe(TOPIC)
    desk.cluster.run(0.1)
    assert desk.streams() == 0


def test_a_watcher_that_reports_nothing_gets_a_bounded_amount_and_then_its_end(desk, monkeypatch):
    monkeypatch.setattr(watch_channels, "MAX_UNREAD_BYTES", 100_000)
    desk.subscribe()
    desk.frames()
    desk.write(20, 30_000)
    assert 0 < sum(map(len, desk.frames())) <= 100_000
    assert desk.frames(watch_channels.STALL_SECONDS + 2)[-1] == END
    assert desk.streams() == 0


def test_a_watcher_that_reports_gets_all(desk, monkeypatch):
    monkeypatch.setattr(watch_channels, "MAX_UNREAD_BYTES", 100_000)
    desk.subscribe()
    for _ in range(10):
        desk.send(channels.encode_received(1 << 60), channels.OWN_WATCHES)
        desk.write(1, 60_000)
        assert len(desk.events()) == 1


def test_beyond_the_most_channels_a_stream_is_refused(desk, monkeypatch):
    monkeypatch.setattr(watch_channels, "MAX_CHANNELS", 1)
    desk.subscribe()
    desk.connection = desk.connect()
    desk.subscribe()
    [[parts]] = map(channels.decode_messages, desk.frames())
    assert decode_stream_message(*parts[1:])[0].epoch == NO_EPOCH


@pytest.mark.parametrize("seed", draws(range(4)))
def test_nodes_outlive_any_frames_of_channels_and_any_losses(seed):
    desk, chance = Desk(seed), Random(seed)
    desk.loses = lambda frame: between_gateways(frame) and chance.random() < 0.05
    topics = (TOPIC, b"", b"\0", b"/a", b"\0C", b"\0R", b"\0N\x93", b"\0I12345678", b"\0S" + bytes(9000))
    for step in range(1500):
        node = chance.choice(("", "", desk.leader, desk.leader, desk.other, desk.near, "n9"))
        channel = step // 40 + chance.randrange(2)
        match chance.randrange(5):
            case 0:
                desk.put(b"x", node, channel)
            case 1 | 2:
                desk.send(bytes([chance.choice((0, 1, 1, 2, 3))]) + chance.choice(topics), node, channel)
            case 3:
                desk.send(chance.randbytes(chance.randrange(12)), node, channel)
            case 4:
                desk.connection.send(b"\x02" + chance.randbytes(chance.randrange(14)))
        if chance.random() < 0.2:
            desk.cluster.run(0.005)
    desk.loses = lambda frame: False
    desk.cluster.run(0.1)
    desk.connection = desk.connect()
    desk.subscribe()
    desk.frames()
    desk.write(1)
    assert len(desk.events()) == 1


def test_a_channel_gets_pulses_under_its_first_topic_until_it_withdraws_that(desk):
    def topics_heard():
        desk.frames()
        return {parts[0] for frame in desk.frames(1.0) for parts in channels.decode_messages(frame)}

    first, second = b"\x00H11111111", b"\x00H22222222"
    for topic in TOPIC, first, second:
        desk.subscribe(topic)
    assert topics_heard() == {first}
    desk.send(channels.UNSUBSCRIBE + first, channels.OWN_WATCHES)
    assert topics_heard() == {TOPIC}
