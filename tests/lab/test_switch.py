"""What links do to packets. Pairs of sockets stand in for the hosts, so no rights are needed."""

import socket
import struct
from random import Random

import pytest

from tests.lab.switch import ACK, LONGEST_QUEUE_SECONDS, RST, SYN, Forwarder, checksum

ADDRESSES = {"a": ("10.77.0.1", "fd77::1"), "b": ("10.77.0.2", "fd77::2")}
DELIVER = 0.01  # seconds from one look to the next


class Wire:
    """A forwarder between two hosts, and the time that it is told."""

    def __init__(self) -> None:
        self.now = 0.0
        self.forwarder = Forwarder(Random(1), lambda: self.now)
        self.sockets = {}
        for name, addresses in ADDRESSES.items():
            self.sockets[name], port = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
            self.sockets[name].setblocking(False)
            port.setblocking(False)
            self.forwarder.attach(name, port.detach(), addresses)

    def send(self, source: str, *packets: bytes) -> None:
        """Send packets, and let the switch take them."""
        for packet in packets:
            self.sockets[source].send(packet)
        self.forwarder.turn()

    def received(self, name: str) -> list[bytes]:
        found = []
        while True:
            try:
                found.append(self.sockets[name].recv(1 << 16))
            except BlockingIOError:
                return found

    def wait(self, seconds: float) -> None:
        """Let time pass, with a packet that nobody gets to wake the switch."""
        self.now += seconds
        self.send("a", b"nobody")


@pytest.fixture
def wire():
    wire = Wire()
    yield wire
    wire.forwarder.close()
    for opened in wire.sockets.values():
        opened.close()


def packet(source: str, target: str, content: bytes = b"", kind: int = 17, family: int = 4) -> bytes:
    """An IP packet."""
    if family == 6:
        addresses = [socket.inet_pton(socket.AF_INET6, ADDRESSES[each][1]) for each in (source, target)]
        return struct.pack("!IHBB", 6 << 28, len(content), kind, 64) + b"".join(addresses) + content
    addresses = [socket.inet_aton(ADDRESSES[each][0]) for each in (source, target)]
    head = struct.pack("!BBHHHBBH", 0x45, 0, 20 + len(content), 0, 0, 64, kind, 0)
    return head + b"".join(addresses) + content


@pytest.mark.parametrize("family", [4, 6])
def test_a_link_that_is_cut_passes_nothing_one_way_and_all_the_other_way(wire, family):
    there, back = packet("a", "b", b"there", family=family), packet("b", "a", b"back", family=family)
    wire.forwarder.change("a", "b", {"loss": 1.0})
    wire.send("a", there)
    wire.send("b", back)
    assert (wire.received("b"), wire.received("a")) == ([], [back])
    wire.forwarder.heal()
    wire.send("a", there)
    assert wire.received("b") == [there]


def test_a_delayed_packet_comes_when_its_time_has_come_and_none_overtakes_another(wire):
    wire.forwarder.change("a", "b", {"delay_seconds": 1.0, "jitter_seconds": 2.0})
    packets = [packet("a", "b", bytes([number])) for number in range(20)]
    wire.send("a", *packets)
    wire.wait(0.99)
    assert wire.received("b") == []
    arrived = []
    for _ in range(201):
        wire.wait(DELIVER)
        arrived.append(wire.received("b"))
    assert [each for some in arrived for each in some] == packets
    assert sum(map(bool, arrived)) > 1, "they all came together, so there was no jitter"


def test_what_is_on_its_way_when_a_link_is_cut_does_not_arrive(wire):
    wire.forwarder.change("a", "b", {"delay_seconds": 1.0})
    wire.send("a", packet("a", "b"))
    wire.forwarder.change("a", "b", {"loss": 1.0})
    wire.wait(2.0)
    assert wire.received("b") == []


def test_a_slow_link_takes_its_time_for_each_packet_and_drops_what_it_cannot_keep(wire):
    one = packet("a", "b", bytes(980))  # 1000 bytes
    wire.forwarder.change("a", "b", {"bytes_per_second": 10_000.0})
    wire.send("a", *[one] * 30)
    counts = []
    for _ in range(25):
        wire.wait(0.1001)
        counts.append(len(wire.received("b")))
    kept = 10 * int(LONGEST_QUEUE_SECONDS) + 1
    assert counts == [1] * kept + [0] * (25 - kept)


def test_some_packets_are_lost(wire):
    wire.forwarder.change("a", "b", {"loss": 0.5})
    wire.send("a", *[packet("a", "b")] * 60)
    wire.wait(0)
    assert 10 < len(wire.received("b")) < 50


@pytest.mark.parametrize("family", [4, 6])
def test_a_segment_is_answered_with_a_reset_that_its_sender_believes(wire, family):
    wire.forwarder.change("a", "b", {"resets": True})
    for flags, content, sequence, acknowledged, answer_flags in (
        (ACK, b"data", 5000, 0, RST),  # where the other host would have gone on
        (SYN, b"", 0, 101, RST | ACK),  # a refused connection
    ):
        segment = struct.pack("!HHIIBBHHH", 7001, 7002, 100, 5000, 5 << 4, flags, 0, 0, 0) + content
        wire.send("a", packet("a", "b", segment, kind=6, family=family))
        (answer,) = wire.received("a")
        assert wire.received("b") == []
        head, answer = answer[:-20], answer[-20:]
        assert (
            head[-8 if family == 4 else -32 :]
            == packet("b", "a", family=family)[-8 if family == 4 else -32 :]
        )
        assert struct.unpack("!HHIIBB", answer[:14]) == (7002, 7001, sequence, acknowledged, 80, answer_flags)
        addresses = head[12:20] if family == 4 else head[8:40]
        assert checksum(addresses + struct.pack("!HH", 6, 20) + answer) == 0
        assert family == 6 or checksum(head) == 0


def test_a_reset_is_not_answered(wire):
    wire.forwarder.change("a", "b", {"resets": True})
    segment = struct.pack("!HHIIBBHHH", 7001, 7002, 100, 5000, 5 << 4, RST, 0, 0, 0)
    wire.send("a", packet("a", "b", segment, kind=6))
    assert wire.received("a") == []


@pytest.mark.parametrize("settings", [{}, {"resets": True}, {"delay_seconds": 0.1}])
def test_malformed_packets_do_not_end_the_switch(wire, settings):
    wire.forwarder.change("a", "b", settings)
    rng = Random(2)
    good = packet("a", "b", struct.pack("!HHIIBBHHH", 1, 2, 3, 4, 80, 255 - RST, 0, 0, 0), kind=6)
    for _ in range(2000):
        bad = bytearray(good if rng.random() < 0.5 else packet("a", "b", good, kind=6, family=6))
        for _ in range(rng.randint(0, 3)):
            bad[rng.randrange(len(bad))] = rng.randrange(256)
        wire.send("a", bytes(bad[: rng.randint(1, len(bad))]))
        wire.received("a")
        wire.received("b")
    wire.forwarder.heal()
    wire.wait(1)
    wire.received("b")
    wire.send("a", good)
    assert wire.received("b") == [good]


@pytest.mark.parametrize("family", [4, 6])
def test_a_link_may_drop_only_large_packets_and_those_for_one_port(wire, family):
    closed, passing, large = (
        packet("a", "b", struct.pack("!HH", *ports) + bytes(size), family=family)
        for ports, size in (((9, 7101), 0), ((7101, 9), 1300), ((9, 9), 1400))
    )
    wire.forwarder.change("a", "b", {"closed_port": 7101, "largest_bytes": 1400})
    wire.send("a", closed, passing, large)
    assert wire.received("b") == [passing]
