"""Decides which connections to a port may stay: limits their number, and refuses unknown keys.

Knows zmq's monitors and its ZAP protocol, and nothing of frames. ZeroMQ itself accepts connections until the
process has no descriptors left, and then no file can be opened either. So libzmq reports each connection that
opens or closes, and asks before a handshake ends (ZAP, RFC 27). A connection above the limit is refused for
now, and its client tries again by itself. The number of peers is not limited.

A connection that is refused for now gets no answer. It keeps its descriptor until the time for its handshake
is over, which slows its client down. An answer that says "later" would end some connections at once, as a
wrong key does. The number of refused connections is limited, too: those above it are cut at once, to leave
descriptors for the peers. If the guard does not know a key yet, the answer waits until it does.
"""

import struct
import sys
import time
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import takewhile
from typing import NamedTuple

import zmq
from zmq.utils import z85

from actors.authenticated_connections import KeyedConnections, NoRoom
from actors.backlog import Backlog, BacklogWatch
from actors.connection_permissions import AskLater
from actors.connection_tracker import ConnectionTracker
from actors.drop_counters import Counters
from actors.sockets import EVENTS, POLLIN, Socket, cut, descriptor, is_in_handshake, received_bytes
from actors.transport import PEER_PORT, TransportLimits

_EVENT = struct.Struct("=HI")
_ZAP_ENDPOINT = "inproc://zeromq.zap.01"
_ZAP_VERSION = b"1.0"
_WELCOME = b"200"
_FAILED = zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL | zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL
_FAILED |= zmq.EVENT_HANDSHAKE_FAILED_AUTH
# A client with such a mistake gets no error from ZeroMQ, only silence.
_KEY_REMEDIES: dict[int, str] = {
    zmq.PROTOCOL_ERROR_ZMTP_MECHANISM_MISMATCH: "give keys to both the client and the node, or to neither",
    zmq.PROTOCOL_ERROR_ZMTP_CRYPTOGRAPHIC: "check the client's cluster key, unless it is being rotated",
}
_REFUSED = b"400"  # for good: libzmq gives up the socket of this client
# How many reports and questions one turn handles. The rest waits for the next turn.
_MAX_IN_TURN = 256
FULL_LOOK_SECONDS = 0.25  # between two searches for overdue handshakes at a full port
_MAX_WAITING = 4096  # questions that the guard cannot answer yet; then the oldest is refused for now


class ConnectionCounter:
    """Counts the connections of one port, and decides which to let in. The time is passed in.

    A question does not say which descriptor it is about. But no refused connection outlives the time for a
    handshake. So all older connections were let in. The number of young ones that were let in is at most the
    number that this class admitted within that time.

    A connection that is cut may have asked already. In a crowd, such questions would take every place that
    becomes free. So after an overflow, no connection stays without a place for a while. Once the refused ones
    have ended, every question is then answered with yes.
    """

    __slots__ = (
        "_crowded_until",
        "_let_in_at",
        "_most",
        "_most_open",
        "_old",
        "_untaken",
        "_young",
        "_youth_seconds",
    )

    def __init__(self, most: int, handshake_seconds: float, most_open: int = sys.maxsize) -> None:
        self._most = most
        self._most_open = most_open  # including the refused ones
        self._crowded_until = 0.0
        self._youth_seconds = 1.25 * handshake_seconds  # a report may be late
        self._young: dict[int, float] = {}  # descriptor to when it was accepted, the oldest first
        self._old: set[int] = set()
        self._untaken: dict[int, float] = {}  # like `_young`, until take_accepted() has returned them
        self._let_in_at: deque[float] = deque()  # when young connections were let in

    def __len__(self) -> int:
        """Returns the number of connections, including refused ones."""
        return len(self._young) + len(self._old)

    def __iter__(self) -> Iterator[int]:
        """Yields the descriptors, those of young connections first."""
        yield from reversed(self._young)
        yield from self._old

    def __contains__(self, number: object) -> bool:
        return number in self._young or number in self._old

    def add(self, number: int, now: float) -> bool:
        """Counts a new connection, or returns False if it has to be cut."""
        self.discard(number)
        if len(self) >= self._most_open:
            self._crowded_until = now + 2 * self._youth_seconds
        if now < self._crowded_until and len(self) >= self._most:
            return False
        self._young[number] = self._untaken[number] = now
        return True

    def discard(self, number: int) -> None:
        self._young.pop(number, None)
        self._untaken.pop(number, None)
        self._old.discard(number)

    def take_accepted(self, since: float, until: float) -> list[int]:
        """Returns the connections that were accepted between these times, each in one call only."""
        earlier = list(takewhile(lambda number: self._untaken[number] < until, self._untaken))
        return [number for number in earlier if self._untaken.pop(number) >= since]

    def let_in(self, now: float) -> bool:
        """Decides whether one of the young connections may stay."""
        born_before = now - self._youth_seconds
        while self._young and self._young[oldest := next(iter(self._young))] < born_before:
            del self._young[oldest]
            self._old.add(oldest)
        while self._let_in_at and self._let_in_at[0] < born_before:
            self._let_in_at.popleft()
        has_room = len(self) <= self._most or len(self._old) + len(self._let_in_at) < self._most
        if has_room:
            self._let_in_at.append(now)
        return has_room


class _ZapRequest(NamedTuple):
    """May this connection stay? If nobody answers, libzmq ends it when the time for its handshake is over."""

    connection: bytes  # a routing id, for the answer
    request_id: bytes
    port: str
    public_key: bytes  # empty without keys
    asked_at: float
    address: str  # the host that it comes from


@dataclass(slots=True, eq=False)
class _LimitedPort:
    """One port; owned by the ConnectionLimit."""

    name: str
    monitor: Socket
    connections: ConnectionCounter
    keyed: KeyedConnections | None  # None: there are no keys
    origins: ConnectionTracker = field(default_factory=ConnectionTracker)  # filled only without keys
    excess: set[int] = field(default_factory=set)  # descriptors of connections to cut
    backlog: Backlog | None = None  # None: its unread bytes cannot be counted
    unasked: set[int] = field(default_factory=set)  # descriptors that were accepted since the last question
    full_at: float = float("-inf")  # when a connection last found no room
    has_failed: bool = False  # the last report was of a handshake that failed


class ConnectionLimit:
    """Counts and refuses connections; owned by a ZeroMqTransport, used by its thread."""

    def __init__(
        self, context: zmq.Context[Socket], listen_to: Callable[[int], object], limits: TransportLimits
    ) -> None:
        """Calls `listen_to` with descriptors. The owner calls `serve` when one of them becomes readable."""
        self._context = context
        self._listen_to = listen_to
        self._limits = limits
        self._ports: dict[str, _LimitedPort] = {}
        self.paused_ports: set[str] = set()  # their new connections wait, as for a key that is not known yet
        self.crowded_ports: set[str] = set()  # their new connections wait until more frames are read
        self.look_at: float | None = None  # when to call cut_overdue(); None: no port is full
        self._watch: BacklogWatch | None = None
        self._waiting: deque[_ZapRequest] = deque(maxlen=_MAX_WAITING)  # the guard does not know their keys
        self._due: deque[_ZapRequest] = deque(maxlen=_MAX_WAITING)  # may be answered now
        self._questions = context.socket(zmq.ROUTER)
        self._questions.set(zmq.LINGER, 0)
        self._questions.bind(_ZAP_ENDPOINT)
        listen_to(descriptor(self._questions))

    def apply_to(self, socket: Socket, port: str, keyed: KeyedConnections | None = None) -> None:
        """Judge the connections of a socket. Call this before it is bound."""
        socket.set(zmq.ZAP_DOMAIN, port.encode())
        endpoint = f"inproc://connections-of-{port}"
        events = zmq.EVENT_ACCEPTED | zmq.EVENT_DISCONNECTED | _FAILED
        # The connections of a listener that is closed end without a report.
        socket.monitor(endpoint, events | zmq.EVENT_CLOSED)
        monitor = self._context.socket(zmq.PAIR)
        monitor.set(zmq.LINGER, 0)
        # Unlimited, because a full queue of reports would block the I/O thread. A report has a few bytes, and
        # there are no more than a machine can open and close connections in one turn of the loop.
        monitor.set(zmq.RCVHWM, 0)
        monitor.connect(endpoint)
        monitor.get(EVENTS)  # its descriptor signals reports only after this call has found none
        self._listen_to(descriptor(monitor))
        limits = self._limits
        most, most_open = limits.client_connections, limits.client_connections + limits.refused_connections
        if port == PEER_PORT:
            most = most_open = sys.maxsize
        seconds = limits.full_handshake_seconds or limits.client_handshake_seconds
        connections = ConnectionCounter(most, seconds, most_open)
        self._ports[port] = _LimitedPort(port, monitor, connections, keyed)

    def bound_bytes(self, socket: Socket, port: str) -> Backlog:
        """Bounds what a socket receives in bytes. Call this after `apply_to`, and before it is bound."""
        self._watch = self._watch or BacklogWatch()
        socket.set(zmq.RCVHWM, self._limits.unread_frames)
        backlog = Backlog(self._limits.unread_bytes, has_heartbeats=port == PEER_PORT)
        self._ports[port].backlog = backlog
        return backlog

    def note_drained(self, backlog: Backlog) -> None:
        assert self._watch is not None
        self._watch.note_drained(backlog)

    def connections(self, port: str) -> int:
        return len(self._ports[port].connections)

    def origins(self, port: str) -> ConnectionTracker:
        return self._ports[port].origins

    def clogged_ports(self) -> list[str]:
        """Returns the ports whose places or memory are taken by connections that libzmq will never free."""
        return [name for name, port in self._ports.items() if self._is_clogged(port)]

    def _is_clogged(self, port: _LimitedPort) -> bool:
        limits = self._limits
        if port.backlog is None or not port.backlog.gone:
            return False
        stuck = port.backlog.stuck(
            time.monotonic() - (limits.full_handshake_seconds or limits.client_handshake_seconds)
        )
        most = limits.client_connections
        if len(port.connections) >= most and len(stuck) > most // 8:
            return True
        return sum(each.held_bytes for each in stuck) > limits.unread_bytes

    def cut_senders(self, port: str, most_bytes: int) -> None:
        """Cuts the connections that have sent more than this in all. Their clients connect again."""
        for number in self._ports[port].connections:
            if received_bytes(number) > most_bytes:
                cut(number)

    def serve(self, counters: Counters) -> bool:
        """Handle the reports, and then answer the questions.

        True if more is waiting: call this again in the next turn, because no descriptor will signal it.
        """
        more = [self._take_reports(port, counters) for port in self._ports.values()]
        if self.crowded_ports:
            self.crowded_ports.clear()
            self.ask_again()
        for port in self._ports.values():
            self._cut_excess(port, counters)
        for _ in range(_MAX_IN_TURN):
            question = self._next_question()
            if question is None:
                return any(more) or bool(self.crowded_ports)
            self._answer(question, counters)
        return True

    def _note_full(self, port: _LimitedPort, now: float) -> None:
        if self._limits.full_handshake_seconds and port.name != PEER_PORT:
            port.full_at, self.look_at = now, self.look_at or now

    def cut_overdue(self, now: float) -> None:
        """Ends the handshakes that have had their time at a port that is full. Call this at `look_at`."""
        seconds, self.look_at = self._limits.full_handshake_seconds, None
        since = now - self._limits.client_handshake_seconds  # libzmq has ended all earlier handshakes
        for port in self._ports.values():
            for number in port.connections.take_accepted(since, min(now - seconds, port.full_at + seconds)):
                if is_in_handshake(number, has_keys=port.keyed is not None):
                    cut(number)
            if now < port.full_at + seconds:
                self.look_at = now + FULL_LOOK_SECONDS

    def ask_again(self) -> None:
        """Queue the questions that waited for the guard, so that `serve` answers them."""
        self._due += self._waiting
        self._waiting.clear()

    def _next_question(self) -> _ZapRequest | None:
        oldest = time.monotonic() - self._limits.client_handshake_seconds
        while self._due:
            question = self._due.popleft()
            if question.asked_at >= oldest:  # otherwise its connection has ended
                return question
        if not int(self._questions.get(EVENTS)) & POLLIN:
            return None
        # Two parts for the ROUTER. Then: version, request id, domain, address, routing id, mechanism, and
        # what the mechanism adds, which is the public key.
        connection, _, _, request_id, port, host, _, _, *key = self._questions.recv_multipart(zmq.DONTWAIT)
        address = host.decode(errors="replace")
        return _ZapRequest(connection, request_id, port.decode(), b"".join(key), time.monotonic(), address)

    def close(self) -> None:
        if self._watch is not None:
            self._watch.close()
        self._questions.close()
        for port in self._ports.values():
            port.monitor.close()

    def _take_reports(self, port: _LimitedPort, counters: Counters) -> bool:
        """Handles the reports of a port. Returns True if there may be more, for the next turn."""
        connections, now = port.connections, time.monotonic()
        for _ in range(_MAX_IN_TURN):
            if not int(port.monitor.get(EVENTS)) & POLLIN:
                return False
            event, number = _EVENT.unpack(port.monitor.recv_multipart(zmq.DONTWAIT)[0])
            self._look_for_old_protocol(port, event, number, counters)
            if event & _FAILED:
                if (
                    event == zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL
                    and number in _KEY_REMEDIES
                    and port.name != PEER_PORT
                ):
                    counters.report("handshake_failed", f"port={port.name} remedy={_KEY_REMEDIES[number]!r}")
                continue
            if port.backlog is not None:
                self._follow_backlog(port, port.backlog, event, number, counters)
            if port.keyed is not None:
                self._pass_on(port.keyed, event, number)
            if event == zmq.EVENT_ACCEPTED:
                port.origins.open(number)
                if not connections.add(number, now):
                    port.excess.add(number)
                if len(connections) > self._limits.client_connections:
                    self._note_full(port, now)
                continue
            for ended in [number] if event == zmq.EVENT_DISCONNECTED else [*connections, *port.excess]:
                port.origins.close(ended)
                connections.discard(ended)
                port.excess.discard(ended)
                port.unasked.discard(ended)
        return True

    def _look_for_old_protocol(self, port: _LimitedPort, event: int, number: int, counters: Counters) -> None:
        """libzmq ends a connection that speaks no ZMTP 3 without a question, and reports no failure."""
        if event == zmq.EVENT_ACCEPTED:
            port.unasked.add(number)
        elif event == zmq.EVENT_DISCONNECTED and number in port.unasked:
            port.unasked.remove(number)
            if not port.has_failed and not int(self._questions.get(EVENTS)) & POLLIN:
                remedy = "use a library that speaks ZMTP 3, as ZeroMQ 4 does"
                counters.report("connection_wrong_protocol", f"port={port.name} remedy={remedy!r}")
        port.has_failed = bool(event & _FAILED)

    def _follow_backlog(
        self, port: _LimitedPort, backlog: Backlog, event: int, number: int, counters: Counters
    ) -> None:
        assert self._watch is not None
        if event == zmq.EVENT_ACCEPTED:
            self._watch.begin(backlog, number)
        else:
            for ended in [number] if event == zmq.EVENT_DISCONNECTED else [*backlog.inflows]:
                self._watch.end(backlog, ended)
        while backlog.cuts:
            sizes = f"unread_bytes={backlog.cuts.popleft()} most={backlog.most_bytes}"
            remedy = "wait for answers before sending more"
            counters.report("connection_cut", f"port={port.name} {sizes} remedy={remedy!r}")

    def _cut_excess(self, port: _LimitedPort, counters: Counters) -> None:
        while port.excess:
            cut(port.excess.pop())
            counters.report("connection_refused", f"port={port.name} most={self._limits.client_connections}")

    def _answer(self, question: _ZapRequest, counters: Counters) -> None:
        port = self._ports[question.port]
        user_id: str | None = ""
        while self._take_reports(port, counters):  # the report of this connection must come first
            pass
        self._cut_excess(port, counters)
        port.unasked.clear()
        if port.backlog is not None and port.backlog.is_crowded():
            self.crowded_ports.add(port.name)
        if port.name in self.paused_ports or port.name in self.crowded_ports:
            self._waiting.append(question)
            return
        if port.keyed is not None:
            try:
                user_id = port.keyed.admit(question.public_key, question.asked_at, question.address)
            except AskLater:
                self._waiting.append(question)
                return
            except NoRoom as reason:
                counters.report("connection_refused", f"port={port.name} {reason}")
                self._note_full(port, time.monotonic())
                return
        if user_id is None:
            key = z85.encode(question.public_key).decode()
            counters.report("key_refused", f"port={port.name} key={key}")
            if port.name != PEER_PORT:  # a peer has to try again: its key may be known a moment later
                self._reply(question, _REFUSED, b"")
        elif port.connections.let_in(time.monotonic()):
            self._reply(question, _WELCOME, (user_id or port.origins.admit()).encode())
        else:
            counters.report("connection_refused", f"port={port.name} most={self._limits.client_connections}")
            self._note_full(port, time.monotonic())

    def _reply(self, question: _ZapRequest, status: bytes, user_id: bytes) -> None:
        parts = [question.connection, b"", _ZAP_VERSION, question.request_id, status, b"", user_id, b""]
        self._questions.send_multipart(parts, zmq.DONTWAIT)

    def _pass_on(self, keyed: KeyedConnections, event: int, number: int) -> None:
        if event == zmq.EVENT_ACCEPTED:
            keyed.open(number)
        elif event == zmq.EVENT_DISCONNECTED:
            keyed.close(number)
        else:
            keyed.close_all()
