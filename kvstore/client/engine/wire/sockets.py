"""The client's ZeroMQ sockets. They move bytes, and report the beginning and the end of connections.

ZeroMQ hides connections, but failover has to know of them. So each connection has a socket of its own, with a
socket monitor that reports its events.

The descriptor of a ZeroMQ socket is edge-triggered: it signals only changes. So after a socket was sent to or
received from, it must be drained before anybody waits for its descriptor again. Such a socket is called
touched.

A program may leave its client alone for months. So libzmq makes one attempt to connect, and only drain()
makes further ones. Each attempt adds reports to a monitor, and a full monitor stops libzmq's I/O thread,
which all clients of the process share.

May know: ZeroMQ; nothing of what the bytes say. One thread at a time uses them, and nothing here blocks.
"""

import os
import struct
import time
from collections.abc import Callable, Collection
from typing import Any, Final, Protocol
from weakref import WeakSet, finalize

import zmq

from actors.libzmq_start_check import check_start
from kvstore.client.engine.timeouts import HANDSHAKE_SECONDS
from kvstore.client.engine.wire.credentials import HANDSHAKE_FAILED, HUNG_UP, KeyRefusal, KeyRing
from kvstore.client.engine.wire.resolver import HostResolver
from kvstore.client.engine.wire.zmtp_greeting import ZmtpGreeting
from kvstore.system.this_system import has_ended
lazy from kvstore.system.key_files import ClientKeys

# Plain integers, because looking up an enum member takes longer than reading the option.
_EVENTS: Final = int(zmq.EVENTS)
_POLLIN: Final = int(zmq.POLLIN)
_DONTWAIT: Final = int(zmq.DONTWAIT)

_EVENT: Final = struct.Struct("=HI")  # a monitor's message: the event, and its detail
_REFUSED: Final = int(zmq.EVENT_CONNECT_RETRIED | zmq.EVENT_CLOSED)
_CLOSED: Final = int(zmq.EVENT_CLOSED)
_LOST: Final = int(zmq.EVENT_DISCONNECTED)
_OPENED: Final = int(zmq.EVENT_CONNECTED)  # before the handshake; its detail is the descriptor
_CONNECTED: Final = int(zmq.EVENT_HANDSHAKE_SUCCEEDED)
_NEVER: Final = float("inf")
_MAX_RECEIVED_AT_ONCE: Final = 1000  # from one socket, before the others have their turn
MAX_REPLY_BYTES: Final = 256 << 20
MAX_UNSENT_FRAMES: Final = 1000
# libzmq drops further ones without a word, so this is more than can begin and end at once. The connection to
# a node that takes none is closed within seconds.
MAX_UNSENT_SUBSCRIPTIONS: Final = 1 << 19
# From a node's watch port; none is larger than 64 KiB. Further messages wait at the node. If it has no room
# for them either, the watch finds a gap.
MAX_UNREAD_MESSAGES: Final = 2048
_MESSAGES_PER_LOOK: Final = 16  # of a watch; see _drain_messages()
# A node that wants other keys hangs up after four or five round trips. One that cannot judge them yet, or has
# too many clients, does so after the time that it gives a handshake: two seconds at least. This limit tells
# them apart if a round trip takes less than 0.35 s.
AT_ONCE_SECONDS: Final = 1.75
QUICK_SECONDS: Final = 0.1  # see credentials.QUICK_ATTEMPTS
GREETING_PAUSE_SECONDS: Final = 0.5  # until an endpoint is asked again for its mechanism
FIRST_RETRY_SECONDS: Final = 0.02  # after a refused attempt to connect; the pause doubles
LONGEST_RETRY_SECONDS: Final = 0.25
MAX_SOCKETS: Final = 32_768  # in this process; libzmq's default is 1023

_OPTIONS: Final = {
    zmq.LINGER: 0,
    zmq.SNDHWM: MAX_UNSENT_FRAMES,
    zmq.RCVHWM: 0,  # no limit: a node sends only what it was asked for
    zmq.MAXMSGSIZE: MAX_REPLY_BYTES,
    # Milliseconds: twelve days. With -1 for "never", libzmq would drop the answers that came before the end.
    zmq.RECONNECT_IVL: 1 << 30,
    zmq.HANDSHAKE_IVL: HANDSHAKE_SECONDS * 1000,
    # The kernel finds a half-open connection within 3 to 4 seconds, even while nothing is sent. The core and
    # the watches find out sooner if an answer or an event is missing. Heartbeats of ZMTP stay off: if a
    # connection breaks while its receive queue is full, libzmq 4.3.5 aborts the process at the next
    # heartbeat. The queue of a watch is full while its program is busy.
    zmq.TCP_KEEPALIVE: 1,
    zmq.TCP_KEEPALIVE_IDLE: 1,  # seconds
    zmq.TCP_KEEPALIVE_INTVL: 1,
    zmq.TCP_KEEPALIVE_CNT: 3,  # for systems without the next option, a limit of time
    zmq.TCP_MAXRT: 3000,
}

_STARTED: Final[WeakSet[zmq.Context[Any]]] = WeakSet()  # contexts that had room for their first socket


class WireListener(Protocol):
    """Receives the reports of the sockets. The engine implements it."""

    def on_connected(self, connection: int) -> None: ...

    def on_refused(self, connection: int) -> None: ...

    def on_lost(self, connection: int) -> None: ...

    def on_key_refused(self, connection: int, refusal: KeyRefusal) -> None:
        """A node runs, but rejects the keys of this client. The connection is of no use."""
        ...

    def on_unusable(self, connection: int, reason: str) -> None:
        """No socket could be opened for the connection. It can only be closed."""
        ...

    def on_frame(self, connection: int, payload: bytes) -> None: ...

    def on_message(self, connection: int, parts: list[bytes]) -> None: ...


class PrivateWire(Protocol):
    """Makes some connections without ZeroMQ, and reports their news by itself."""

    @property
    def streams(self) -> Collection[int]:
        """The numbers of its connections."""
        ...

    def open(self, connection: int, endpoint: str) -> bool:
        """Returns False if it cannot make this one."""
        ...

    def send(self, connection: int, frame: bytes) -> bool: ...

    def close(self, connection: int) -> None: ...


class _MonitoredSocket:
    """One socket with its monitor. Owned by the wire."""

    __slots__ = (
        "__weakref__",
        "attempt",
        "awaits_handshake",
        "descriptor",
        "end_reports",
        "endpoint",
        "is_closed",
        "is_subscriber",
        "keys",
        "link",
        "monitor",
        "monitor_descriptor",
        "number",
        "opened_at",
        "receive",
        "report",
        "retry_seconds",
        "send",
        "socket",
    )

    def __init__(
        self,
        number: int,
        endpoint: str,
        keys: ClientKeys | None,
        socket: zmq.Socket[bytes],
        listener: WireListener,
        *,
        is_subscriber: bool,
    ) -> None:
        for option, value in _OPTIONS.items():
            socket.setsockopt(option, value)
        if is_subscriber:
            socket.setsockopt(zmq.RCVHWM, MAX_UNREAD_MESSAGES)
            socket.setsockopt(zmq.SNDHWM, MAX_UNSENT_SUBSCRIPTIONS)
        self.number = number
        self.endpoint = endpoint
        self.keys = keys
        self.opened_at = time.monotonic()
        self.attempt = 1  # see KeyRing.next_attempt()
        self.retry_seconds = FIRST_RETRY_SECONDS
        # Another socket may have to take its place, and frames would be lost.
        self.awaits_handshake = keys is not None
        self.socket = socket
        # The method of the base class: it skips the search for options that are never used here.
        self.send: Callable[[bytes, int], object] = super(zmq.Socket, socket).send
        self.is_closed = False  # nothing more is reported, even while its socket waits for finish_closing()
        self.is_subscriber = is_subscriber
        self.link = -1  # the descriptor of a watch's connection, which belongs to libzmq; -1 if there is none
        self.receive: Callable[[int], Any] = socket.recv_multipart if is_subscriber else socket.recv
        self.report: Callable[[int, Any], None] = listener.on_message if is_subscriber else listener.on_frame
        self.monitor: zmq.Socket[bytes] = socket.get_monitor_socket(
            _REFUSED | _LOST | _CONNECTED | HANDSHAKE_FAILED | (_OPENED if is_subscriber else 0)
        )
        self.monitor.setsockopt(zmq.LINGER, 0)
        # A report to a closed monitor stops the I/O thread, too. So the reports must end first, also if a
        # program drops its client without closing it.
        self.end_reports = finalize(self, _end_reports, socket, os.getpid())
        self.end_reports.atexit = False
        self.descriptor: int = socket.getsockopt(zmq.FD)  # type: ignore[assignment]
        self.monitor_descriptor: int = self.monitor.getsockopt(zmq.FD)  # type: ignore[assignment]

    def has_broken_link(self) -> bool:
        """Tells whether the connection of a watch has ended, though libzmq may not have reported it."""
        return self.link >= 0 and has_ended(self.link)


def _end_reports(socket: zmq.Socket[bytes], process_id: int) -> None:
    if process_id == os.getpid() and not socket.closed:  # a forked child must not touch its parent's sockets
        socket.disable_monitor()


class ZmqWire:
    """The sockets of one client."""

    def __init__(self, listener: WireListener, keys: ClientKeys | None = None) -> None:
        self._listener = listener
        self._keys = KeyRing(keys)
        self._context: zmq.Context[Any] = zmq.Context.instance()
        # A connection takes three sockets, with its monitor. The limit can only be set before the first
        # socket. On Windows, libzmq refuses one as high as ours.
        self._context.set(zmq.MAX_SOCKETS, min(MAX_SOCKETS, int(self._context.get(zmq.SOCKET_LIMIT))))
        self._connections: dict[int, _MonitoredSocket] = {}
        self._unclosed: set[_MonitoredSocket] = set()  # also those that are half opened or half closed
        self._by_socket: dict[int, _MonitoredSocket] = {}  # by descriptor
        self._by_monitor: dict[int, int] = {}  # descriptor to number
        self._touched: set[_MonitoredSocket] = set()  # connections whose sockets must be drained
        self._noticed: set[int] = set()  # numbers of connections whose monitors must be drained
        self.reported = 0  # how many events and frames were reported so far
        self._unusable: set[int] = set()  # numbers whose endpoints cannot be connected to, to be reported
        self._missing: dict[int, str] = {}  # numbers without a socket, and why, to be reported
        # By the number of the connection whose node hung up and is asked why.
        self._greetings: dict[int, ZmtpGreeting] = {}
        self._retries: dict[int, tuple[float, bytes]] = {}  # by number: when, and the address that refused
        self._greeted_at: dict[str, float] = {}  # by endpoint
        # Called for each new descriptor to wait for (True), and for each one that is closed (False).
        self.on_descriptor: Callable[[int, bool], None] = _ignore
        # Tells whether sockets must stay open for now. Whoever says so has to call finish_closing() later.
        self.defers_closing: Callable[[], bool] = lambda: False
        self._closing: list[_MonitoredSocket] = []  # closed connections whose sockets are still open
        self.private: PrivateWire | None = None
        self.linger_seconds = 0.0  # a closed connection may still send for this long
        self._resolver = HostResolver(lambda *change: self.on_descriptor(*change))
        self.why_unknown = self._resolver.why_unknown

    # -- the wire, as the core and the watches see it ----------------------------------------------------

    def open(self, connection: int, endpoint: str) -> None:
        if self.private is None or not self.private.open(connection, endpoint):
            self._open(connection, endpoint, zmq.DEALER)

    def open_subscriber(self, connection: int, endpoint: str) -> None:
        self._open(connection, endpoint, zmq.SUB)

    def prefetch_address(self, endpoint: str) -> None:
        self._resolver.prefetch_address(endpoint)

    def _open(self, number: int, endpoint: str, kind: int, attempt: int = 1) -> None:
        opened = self._make(number, endpoint, kind)
        if opened is None:
            return
        self._unclosed.add(opened)
        opened.attempt = attempt
        self._connections[number] = opened
        self._by_socket[opened.descriptor] = opened
        self._by_monitor[opened.monitor_descriptor] = number
        self.on_descriptor(opened.descriptor, True)
        self.on_descriptor(opened.monitor_descriptor, True)
        try:
            self._resolver.connect(number, opened.socket, endpoint)
        except OSError as error:
            self._missing[number] = error.strerror or str(error)
        except zmq.ZMQError:
            self._unusable.add(number)  # a node may have reported an invalid endpoint
        # A descriptor signals arrivals only after its socket was found empty once.
        self._touched.add(opened)
        self._noticed.add(number)

    def _make(self, number: int, endpoint: str, kind: int) -> _MonitoredSocket | None:
        """Returns None if this process has no descriptor or socket left. drain() reports that later, because
        the caller is in the middle of something."""
        socket: zmq.Socket[bytes] | None = None
        try:
            if self._context not in _STARTED:
                check_start(io_threads=1)
                _STARTED.add(self._context)
            socket = self._context.socket(kind)
            keys = self._keys.prepare(socket, endpoint)
            return _MonitoredSocket(
                number, endpoint, keys, socket, self._listener, is_subscriber=kind == zmq.SUB
            )
        except (zmq.ZMQError, OSError) as error:
            if socket is not None:
                socket.close(0)
            self._missing[number] = error.strerror or str(error)
            return None

    def close(self, connection: int) -> None:
        if self.private is not None:
            self.private.close(connection)
        self._missing.pop(connection, None)
        self._retries.pop(connection, None)
        greeting = self._greetings.pop(connection, None)
        if greeting is not None:
            self.on_descriptor(greeting.descriptor, False)
            greeting.close()
        closed = self._connections.pop(connection, None)
        if closed is None:
            return
        self._touched.discard(closed)
        self._noticed.discard(connection)
        self._resolver.end(connection)
        del self._by_socket[closed.descriptor]
        del self._by_monitor[closed.monitor_descriptor]
        self.on_descriptor(closed.descriptor, False)
        self.on_descriptor(closed.monitor_descriptor, False)
        closed.end_reports()
        self._close_sockets(closed)

    def _close_sockets(self, closed: _MonitoredSocket) -> None:
        closed.is_closed = True
        self._closing.append(closed)
        if not self.defers_closing():
            self.finish_closing()

    def finish_closing(self) -> None:
        """Closes the sockets of closed connections. Nobody may be waiting for their descriptors."""
        while self._closing:
            closed = self._closing.pop()
            closed.monitor.close(0)
            closed.socket.close(int(self.linger_seconds * 1000))
            self._unclosed.discard(closed)

    def send(self, connection: int, frame: bytes) -> bool:
        found = self._connections.get(connection)
        if found is None:
            private = self.private
            return private is not None and connection in private.streams and private.send(connection, frame)
        if connection in self._resolver or found.awaits_handshake:
            return False  # if the host turned out to have another address or key, the frame would be lost
        try:
            found.send(frame, _DONTWAIT)
        except zmq.Again:
            return False
        self._touched.add(found)
        return True

    def subscribe(self, connection: int, topic: bytes) -> None:
        self._set(connection, zmq.SUBSCRIBE, topic)

    def unsubscribe(self, connection: int, topic: bytes) -> None:
        self._set(connection, zmq.UNSUBSCRIBE, topic)

    def _set(self, connection: int, option: int, topic: bytes) -> None:
        found = self._connections.get(connection)
        if found is not None:
            found.socket.setsockopt(option, topic)
            self._touched.add(found)

    # -- what arrived ------------------------------------------------------------------------------------

    @property
    def has_touched(self) -> bool:
        """Whether drain() must be called before anybody waits for descriptors."""
        return bool(self._touched or self._noticed or self._missing)

    def take_first(self, descriptor: int) -> bool:
        """Reports the first frame at a readable descriptor, and returns True if there was one.

        drain() reports the rest, and everything of a subscriber. An unknown descriptor is that of a closed
        socket.
        """
        found = self._by_socket.get(descriptor)
        if found is not None:
            self._touched.add(found)
            return not found.is_subscriber and self._receive(found)
        if descriptor in self._by_monitor:
            self._noticed.add(self._by_monitor[descriptor])
        elif descriptor == self._resolver.descriptor:
            self._unusable.update(self._resolver.take_answers())
        return False

    def touch_all(self) -> None:
        """Makes drain() check all sockets, even if no descriptor signalled an arrival."""
        self._touched.update(self._connections.values())
        self._noticed.update(self._connections)
        self._unusable.update(self._resolver.take_answers())

    def drain(self) -> None:
        """Reports what arrived at the touched sockets. A socket that still has more stays touched."""
        if self._resolver.descriptor >= 0:  # otherwise no name was ever looked up
            self._resolver.seek()
        if self._greetings:
            self._take_greetings()
        if self._noticed or self._missing or self._unusable:
            self._report_changes()
        if self._retries:
            self._retry()
        if self._touched:
            touched, self._touched = self._touched, set()
            for found in touched:
                if found.is_subscriber:
                    self._drain_events(found)  # they tell which connection is the present one
                    self._drain_messages(found)
                else:
                    self._drain_frames(found)

    @property
    def retry_at(self) -> float:
        """When drain() has to make the next attempt to connect, by the monotonic clock, or infinity."""
        return min(self._retries.values())[0] if self._retries else _NEVER

    def _retry(self) -> None:
        """Connects again where that is due. Frames that waited for the former attempt are dropped."""
        now = time.monotonic()
        for number, (due_at, address) in list(self._retries.items()):
            if due_at > now:
                continue
            del self._retries[number]
            found = self._connections[number]
            if found.socket.getsockopt(zmq.LAST_ENDPOINT) == address:  # otherwise its host has moved
                found.socket.disconnect(address.decode())
                found.socket.connect(address.decode())
                found.opened_at = now
                self._touched.add(found)

    def _report_changes(self) -> None:
        """Reports connections that were made, refused or lost."""
        missing, self._missing = self._missing, {}
        for number, reason in missing.items():
            self.reported += 1
            self._listener.on_unusable(number, reason)
        unusable, self._unusable = self._unusable, set()
        for number in unusable:
            if number in self._connections:
                self.reported += 1
                self._listener.on_refused(number)
        noticed, self._noticed = self._noticed, set()
        for number in noticed:
            found = self._connections.get(number)
            if found is not None:
                self._drain_events(found)

    def _drain_events(self, found: _MonitoredSocket) -> None:
        monitor = found.monitor
        while not found.is_closed and has_input(monitor):
            report, address = monitor.recv_multipart(_DONTWAIT)
            event, detail = _EVENT.unpack_from(report)
            self.reported += 1
            if event == _OPENED:
                found.link = detail
            elif event == _CONNECTED:
                found.awaits_handshake = False
                self._retries.pop(found.number, None)
                self._resolver.end(found.number)
                self._listener.on_connected(found.number)
            elif event & HANDSHAKE_FAILED:
                self._on_handshake_failed(found, event, detail)
            elif event & _LOST:
                if not found.is_subscriber:  # see _drain_messages()
                    self._drain_frames(found)  # what arrived before the end: each answer saves a retry
                self._listener.on_lost(found.number)
            elif event == _CLOSED and found.number in self._resolver:
                pass  # it moved to another address; for a refusal the other event comes as well
            elif event & _REFUSED:
                if event != _CLOSED:
                    self._retries[found.number] = time.monotonic() + found.retry_seconds, address
                    found.retry_seconds = min(2 * found.retry_seconds, LONGEST_RETRY_SECONDS)
                self._listener.on_refused(found.number)

    def _on_handshake_failed(self, found: _MonitoredSocket, event: int, detail: int) -> None:
        """Tries another key, or finds out why the node refused. If neither is possible, the next event
        reports that the connection is lost."""
        now = time.monotonic()
        if event == HUNG_UP and now - found.opened_at > AT_ONCE_SECONDS:
            return
        may_greet = now >= self._greeted_at.get(found.endpoint, 0.0)
        is_quick = may_greet and now - found.opened_at < QUICK_SECONDS
        attempt = self._keys.next_attempt(found.endpoint, event, found.keys, found.attempt, is_quick=is_quick)
        if attempt:
            if not found.is_subscriber:  # its topics would have to be set again, which a watch does by itself
                self.close(found.number)
                self._open(found.number, found.endpoint, zmq.DEALER, attempt)
            return
        if event == HUNG_UP:
            if not found.is_subscriber and may_greet:
                self._greeted_at[found.endpoint] = now + GREETING_PAUSE_SECONDS
                self._ask_mechanism(found)
            return
        refusal = self._keys.refusal(event, detail)
        if refusal is not None:
            self._listener.on_key_refused(found.number, refusal)

    def _ask_mechanism(self, found: _MonitoredSocket) -> None:
        """Replaces a connection whose node hung up with a Greeting, and reports its end after the answer."""
        address = found.socket.getsockopt_string(zmq.LAST_ENDPOINT)  # without a name
        try:
            greeting = ZmtpGreeting(address)
        except OSError:
            return
        self.close(found.number)
        self._greetings[found.number] = greeting
        self.on_descriptor(greeting.descriptor, True)

    def _take_greetings(self) -> None:
        for number, greeting in list(self._greetings.items()):
            mechanism = greeting.take_mechanism()
            if mechanism is None or number not in self._greetings:
                continue
            self.close(number)
            self.reported += 1
            refusal = self._keys.refusal_by(mechanism)
            if refusal is None:
                self._listener.on_lost(number)
            else:
                self._listener.on_key_refused(number, refusal)

    def _drain_frames(self, found: _MonitoredSocket) -> None:
        """Reports all frames of a socket, up to a limit.

        Checking for a frame costs as much as receiving it. A receive that finds nothing costs more.
        """
        socket = found.socket
        for _ in range(_MAX_RECEIVED_AT_ONCE):
            if found.is_closed or not has_input(socket):  # each report may close it
                return
            self._receive(found)
        self._touched.add(found)

    def _drain_messages(self, found: _MonitoredSocket) -> None:
        """Reports the messages of a watch, up to a limit, and none after its connection has ended.

        While the queue of a watch is full, libzmq holds back what it has read from the connection, and does
        not report that this has ended. Once half of the queue was taken, it goes on. Then libzmq 4.3.5 aborts
        the process in two cases: if a heartbeat of ZMTP is among what it held back, or if another connection
        has taken the place of the broken one. So look for the end here, every few messages, and leave the
        rest alone. The watch gets it from the history.
        """
        socket = found.socket
        for count in range(_MAX_RECEIVED_AT_ONCE):
            if found.is_closed:
                return
            if count % _MESSAGES_PER_LOOK == 0 and found.has_broken_link():
                found.link = -1
                self.reported += 1
                self._listener.on_lost(found.number)
                return
            if not has_input(socket):
                return
            self._receive(found)
        self._touched.add(found)

    def _receive(self, found: _MonitoredSocket) -> bool:
        try:
            received = found.receive(_DONTWAIT)
        except zmq.Again:
            return False
        self.reported += 1
        found.report(found.number, received)
        return True

    def close_all(self) -> None:
        for number in [*self._connections, *self._greetings, *(self.private.streams if self.private else ())]:
            self.close(number)
        self._resolver.close()

    def replacement(self) -> ZmqWire:
        """Closes all sockets, whatever an exception has left of the tables here, and returns an object
        without any. Whoever waits for the descriptors must have forgotten them."""
        fresh = ZmqWire(self._listener)
        fresh._keys, fresh.on_descriptor = self._keys, self.on_descriptor
        fresh.defers_closing = self.defers_closing
        for each in self._unclosed:
            _end_reports(each.socket, os.getpid())
            each.end_reports.detach()
            fresh._unclosed.add(each)
            fresh._close_sockets(each)
        for greeting in self._greetings.values():
            greeting.close()
        self._resolver.close()
        return fresh


def _ignore(_descriptor: int, _is_open: bool) -> None:
    pass


def has_input(socket: zmq.Socket[bytes]) -> bool:
    events: Any = socket.getsockopt(_EVENTS)
    return bool(events & _POLLIN)
