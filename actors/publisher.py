"""An XPUB socket whose subscribers cannot stall the loop. Knows zmq and frames, nothing of messages.

libzmq keeps subscriptions in a tree with a node for each byte. It adds all that have arrived before it shows
the first, and walks the whole tree whenever a subscriber leaves. That can take seconds, and happens inside
whichever call comes next on the socket.

So the loop looks at the socket's descriptor before each use. If libzmq has such work, another thread makes
the call, without the interpreter's lock. The loop waits a moment for it, which is nearly always enough.
Otherwise it goes on without the socket, and holds back what it publishes.

The thread comes back only when no work is left, and subscribers that hear nothing make more: they leave, and
connect again. So after a second the port counts as *jammed*, and its transport stops the supply of work.

Work that arrives in the microseconds between the look and the use is still done by the loop.
"""

import select
import threading
import time
from collections import deque
from collections.abc import Callable
from queue import Empty, SimpleQueue
from typing import Final

import zmq

from actors import sockets
from actors.drop_counters import Counters
from actors.errors import LibraryCannotStart
from actors.send_wait_budget import SendWaitBudget
from actors.sockets import DONTWAIT, EVENTS, POLLIN, SENDMORE, Socket

# How long one turn of the loop waits for the thread, in all. This is far less than an election timeout. It is
# more than a usual turn, so the work that arrives during one turn is done in the next, and messages get out.
PATIENCE_SECONDS: Final = 0.05
JAM_SECONDS: Final = 1.0
# What is held back at most. Further messages are dropped, as for a subscriber that does not read.
MAX_HELD: Final = 16_384
MAX_HELD_BYTES: Final = 64 << 20


class Publisher:
    """Owned by a transport, whose poll it shares."""

    def __init__(
        self, name: str, socket: Socket, poller: select.poll, wake: Callable[[], None], counters: Counters
    ) -> None:
        """The thread calls `wake` when it gives back a socket for which the loop has not waited."""
        self._name = name
        self._socket = socket
        self._send = sockets.quick_send(socket)
        self._poller = poller
        self._wake = wake
        self._counters = counters
        self._descriptor = sockets.descriptor(socket)
        self._signal = select.poll()
        self._signal.register(self._descriptor, select.POLLIN)
        self._patience_seconds = PATIENCE_SECONDS  # what is left of it in this turn
        self._for_room = SendWaitBudget()
        self._was_used = False  # in this turn
        self.is_away = False  # the thread has the socket, and the loop has gone on
        self.is_jammed = False  # from JAM_SECONDS without the socket until all its frames are read
        self._jam_due: float | None = None  # None: the loop has had the socket since it last went on
        self._held: deque[list[bytes]] = deque()
        self._held_bytes = 0
        self._orders: SimpleQueue[bool] = SimpleQueue()  # False ends the thread
        self._results: SimpleQueue[Exception | None] = SimpleQueue()  # one for each order
        self._thread = threading.Thread(target=self._serve, name=f"subscriptions-{name}", daemon=True)
        try:
            self._thread.start()
        except RuntimeError as error:
            raise LibraryCannotStart("no thread can be started: there are too many of them") from error

    def publish(self, parts: list[bytes]) -> bool:
        """Returns False if the message was dropped and counted."""
        if self._is_free():
            return self._send_parts(parts)
        if len(self._held) >= MAX_HELD or self._held_bytes >= MAX_HELD_BYTES:
            self._counters.report("publisher_full", f"port={self._name}")
            return False
        self._held.append(parts)
        self._held_bytes += sum(map(len, parts))
        return True

    def receive(self) -> zmq.Frame | None:
        """Returns the first part of a subscriber's frame; None if there is none, or the socket is away.

        After a frame, the caller may use the socket to read further parts, and to apply a judgement.
        """
        if not self._is_free():
            return None
        try:
            return self._socket.recv(DONTWAIT, copy=False)
        except zmq.Again:
            return None

    def end_turn(self) -> bool:
        """Called before each wait. Returns whether there are frames that the descriptor will not signal."""
        if not self._was_used:
            return False
        has_frames = self._is_free() and bool(int(self._socket.get(EVENTS)) & POLLIN)
        self.is_jammed &= self.is_away or has_frames
        self._was_used, self._patience_seconds = self.is_away or self.is_jammed, PATIENCE_SECONDS
        return has_frames

    def notices_jam(self, now: float) -> bool:
        """Returns True once for each JAM_SECONDS in which the loop has not had the socket."""
        if self._jam_due is None or now < self._jam_due:
            return False
        self.is_jammed, self._jam_due = True, now + JAM_SECONDS
        self._counters.report("publisher_jammed", f"port={self._name}")
        return True

    def take_back(self) -> None:
        """Waits until the thread has ended its work, for what cannot be done without the socket."""
        if self.is_away:
            self.is_away = False
            self._poller.modify(self._descriptor, select.POLLIN)
            _check(self._results.get())

    def close(self) -> None:
        """Ends the thread. The owner then closes the socket."""
        self._orders.put(False)
        self._thread.join()

    def _is_free(self) -> bool:
        """Returns whether the loop can use the socket now, without doing long work for libzmq."""
        self._was_used = True
        if self.is_away:
            if self._results.empty():
                return False
            self.take_back()
        while not self.is_away and self._catch_up():
            self._jam_due = None
            if not self._held:
                return True
            parts = self._held.popleft()
            self._held_bytes -= sum(map(len, parts))
            self._send_parts(parts)
        return False

    def _catch_up(self) -> bool:
        """Lets the thread do what libzmq has to do. Returns False if the loop has to go on meanwhile."""
        if not self._signal.poll(0):
            return True
        began = time.monotonic()
        self._orders.put(True)
        try:
            _check(self._results.get(timeout=max(0.0, self._patience_seconds)))
        except Empty:
            self.is_away, self._jam_due = True, self._jam_due or began + JAM_SECONDS
            self._poller.modify(self._descriptor, 0)  # its signal would wake the loop again and again
            self._wake()  # the thread may have ended just before it could see `is_away`
        self._patience_seconds -= time.monotonic() - began
        return not self.is_away

    def _send_parts(self, parts: list[bytes]) -> bool:
        """Returns False if a subscriber had no room. The others get the message."""
        if self._offer(parts):
            return True
        for _ in self._for_room.pauses():
            if not self._catch_up():  # which also tells the socket of new room
                self._held.appendleft(parts)
                self._held_bytes += sum(map(len, parts))
                return True
            if self._offer(parts):
                return True
        # libzmq now leaves the full queue out until it has room, and does not tell how much it misses.
        self._socket.set(zmq.XPUB_NODROP, 0)
        self._offer(parts)
        self._socket.set(zmq.XPUB_NODROP, 1)
        self._counters.report("publisher_full", f"port={self._name}")
        return False

    def _offer(self, parts: list[bytes]) -> bool:
        """Sends to all subscribers or to none. Only a first part can find a queue full."""
        try:
            for part in parts[:-1]:
                self._send(part, SENDMORE)
            self._send(parts[-1], DONTWAIT)
        except zmq.Again:
            return False
        return True

    def _serve(self) -> None:
        """Runs in the thread."""
        while self._orders.get():
            try:
                do_pending_work(self._socket)
            except Exception as error:
                self._results.put(error)
            else:
                self._results.put(None)
            if self.is_away:
                self._wake()


def _check(result: Exception | None) -> None:
    if result is not None:
        raise result


def do_pending_work(socket: Socket) -> None:
    """Asking for the socket's events would do the same, but would keep the interpreter's lock."""
    zmq.zmq_poll([(socket, POLLIN)], 0)
