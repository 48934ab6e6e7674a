"""The network between the hosts of a lab: each directed link between two hosts has settings of its own.

`Forwarder` hands on IP packets in the process of `tests.lab.network`. With `Switch` the lab and its faults
change links from outside.
"""

import heapq
import os
import select
import socket
import struct
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from random import Random
from typing import Any

LARGEST_PACKET = 1 << 16
BURST = 64  # packets of one host, until it is the next one's turn
# A slow link keeps at most this much waiting, as a router does, and drops what comes then.
LONGEST_QUEUE_SECONDS = 1.0
TCP = 6
FIN, SYN, RST, ACK = 1, 2, 4, 16


@dataclass(frozen=True, slots=True)
class Settings:
    """Of one directed link. Without any, packets are handed on at once."""

    loss: float = 0.0  # the share of packets that vanish; nothing passes with 1
    delay_seconds: float = 0.0
    jitter_seconds: float = 0.0  # at most this much comes on top; the order stays
    bytes_per_second: float = 0.0  # 0 for any number
    # Answers each TCP segment with a reset, as a firewall does that forgot its connections.
    resets: bool = False
    closed_port: int = 0  # packets to this port vanish
    largest_bytes: int = LARGEST_PACKET  # larger packets vanish, as behind a wrong MTU


USUAL = Settings()


class Switch:
    """The lab's hold on its network. A change holds when the call returns."""

    def __init__(self, ask: Callable[..., Any]) -> None:
        self._ask = ask

    def cut(self, source: str, target: str) -> None:
        """Let nothing pass from one host to another. The way back is a link of its own."""
        self.change(source, target, Settings(loss=1.0))

    def change(self, source: str, target: str, settings: Settings = USUAL) -> None:
        """Give a directed link these settings. Without any it is as it was at first."""
        fields = {name: getattr(settings, name) for name in Settings.__slots__}
        self._ask("link", source=source, target=target, settings=fields)

    def heal(self) -> None:
        """Make every link as it was at first."""
        self._ask("heal")


class Link:
    """From one host to another. Owned by the forwarder."""

    __slots__ = ("free_at", "is_usual", "last_due", "settings", "source", "target")

    def __init__(self, source: int, target: int) -> None:
        self.source = source
        self.target = target
        self.settings = USUAL
        self.is_usual = True  # whether the settings are
        self.free_at = 0.0  # when a slow link has sent all that it took
        self.last_due = 0.0  # no packet arrives before an earlier one


class Forwarder:
    """Hands on packets between descriptors, each the network interface of a host."""

    def __init__(self, rng: Random, now: Callable[[], float] = time.monotonic) -> None:
        self._rng = rng
        self._now = now
        self._poll = select.epoll()
        self._others: dict[int, Callable[[], None]] = {}
        self._ports: dict[str, tuple[int, list[bytes]]] = {}
        self._links: dict[int, dict[bytes, Link]] = {}  # by the source's descriptor and the target's address
        self._waiting: list[tuple[float, int, Link, bytes]] = []  # a heap; the number keeps the order
        self._number = 0

    def attach(self, name: str, descriptor: int, addresses: Iterable[str]) -> None:
        """Connect a host to all others."""
        packed = [
            socket.inet_pton(socket.AF_INET6 if ":" in each else socket.AF_INET, each) for each in addresses
        ]
        links = self._links[descriptor] = {}
        for other, others in self._ports.values():
            link, back = Link(descriptor, other), Link(other, descriptor)
            links.update(dict.fromkeys(others, link))
            self._links[other].update(dict.fromkeys(packed, back))
        self._ports[name] = descriptor, packed
        self._poll.register(descriptor, select.EPOLLIN)

    def listen(self, descriptor: int, act: Callable[[], None]) -> None:
        """Call `act` when the descriptor, which is no host's, can be read."""
        self._others[descriptor] = act
        self._poll.register(descriptor, select.EPOLLIN)

    def change(self, source: str, target: str, settings: Mapping[str, Any]) -> None:
        link = self._links[self._ports[source][0]][self._ports[target][1][0]]
        link.settings = replace(USUAL, **settings)
        link.is_usual = link.settings == USUAL

    def heal(self) -> None:
        for links in self._links.values():
            for link in links.values():
                link.settings, link.is_usual = USUAL, True

    def turn(self) -> None:
        """Wait for packets, and hand on those that came and those that are due."""
        wait = max(0.0, self._waiting[0][0] - self._now()) if self._waiting else -1
        for descriptor, _ in self._poll.poll(wait):
            if act := self._others.get(descriptor):
                act()
            else:
                self._take(descriptor, self._links[descriptor])
        while self._waiting and self._waiting[0][0] <= self._now():
            _, _, link, packet = heapq.heappop(self._waiting)
            if link.settings.loss < 1:
                send(link.target, packet)

    def close(self) -> None:
        """Close the interfaces."""
        self._poll.close()
        for descriptor in self._links:
            os.close(descriptor)

    def _take(self, source: int, links: dict[bytes, Link]) -> None:
        for _ in range(BURST):
            try:
                packet = os.read(source, LARGEST_PACKET)
            except BlockingIOError:
                return
            except OSError:  # the host is no more
                self._poll.unregister(source)
                return
            # Whatever has no known target is dropped: what hosts say to all, and what is no IP packet.
            link = links.get(packet[16:20] if packet[:1] < b"\x60" else packet[24:40])
            if link is None:
                continue
            if link.is_usual:
                send(link.target, packet)
            else:
                self._hold(link, packet)

    def _hold(self, link: Link, packet: bytes) -> None:
        """Do to a packet what the settings of its link say."""
        settings, now = link.settings, self._now()
        if settings.resets and (answer := reset_for(packet)):
            send(link.source, answer)
            return
        if self._rng.random() < settings.loss or len(packet) > settings.largest_bytes:
            return
        if settings.closed_port and target_port(packet) == settings.closed_port:
            return
        if settings.bytes_per_second:
            if link.free_at > now + LONGEST_QUEUE_SECONDS:
                return
            link.free_at = max(now, link.free_at) + len(packet) / settings.bytes_per_second
            now = link.free_at
        due = now + settings.delay_seconds + self._rng.random() * settings.jitter_seconds
        link.last_due = due = max(due, link.last_due)
        self._number += 1
        heapq.heappush(self._waiting, (due, self._number, link, packet))


def send(descriptor: int, packet: bytes) -> None:
    """Hand a packet to a host. One that the host refuses is lost, as on any network."""
    try:
        os.write(descriptor, packet)
    except OSError:
        pass


def target_port(packet: bytes) -> int:
    start = (packet[0] & 15) * 4 if packet[0] >> 4 == 4 else 40
    return int.from_bytes(packet[start + 2 : start + 4])


def reset_for(packet: bytes) -> bytes | None:
    """The packet that resets the connection of this one, for its sender. None if it is no TCP segment."""
    if packet[0] >> 4 == 4:
        kind, start, addresses = packet[9], (packet[0] & 15) * 4, packet[12:20]
    else:
        kind, start, addresses = packet[6], 40, packet[8:40]
    segment = packet[start:]
    if kind != TCP or len(segment) < 20 or segment[13] & RST:
        return None
    source, target, sequence, acknowledged, offset, flags = struct.unpack_from("!HHIIBB", segment)
    half = len(addresses) // 2
    back = addresses[half:] + addresses[:half]
    if flags & ACK:
        answer = struct.pack("!HHIIBBHHH", target, source, acknowledged, 0, 5 << 4, RST, 0, 0, 0)
    else:  # it opens a connection, which is refused
        follows = sequence + len(segment) - (offset >> 4) * 4 + bool(flags & SYN) + bool(flags & FIN)
        answer = struct.pack("!HHIIBBHHH", target, source, 0, follows % (1 << 32), 5 << 4, RST | ACK, 0, 0, 0)
    total = checksum(back + struct.pack("!HH", TCP, len(answer)) + answer)
    answer = answer[:16] + struct.pack("!H", total) + answer[18:]
    if half == 16:
        return struct.pack("!IHBB", 6 << 28, len(answer), TCP, 64) + back + answer
    header = struct.pack("!BBHHHBBH", 0x45, 0, 20 + len(answer), 0, 0, 64, TCP, 0) + back
    return header[:10] + struct.pack("!H", checksum(header)) + header[12:] + answer


def checksum(data: bytes) -> int:
    """The checksum of the internet protocols, of an even number of bytes."""
    total = sum(struct.unpack(f"!{len(data) // 2}H", data))
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return ~total & 0xFFFF
