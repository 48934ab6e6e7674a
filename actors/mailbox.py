"""The queue of one actor for frames from its own process. Knows zmq and bytes, not messages."""

from collections import defaultdict, deque
from contextlib import ExitStack

import zmq

from actors import sockets
from actors.sockets import DONTWAIT, Socket


class Mailbox:
    """A ROUTER on inproc://, and one DEALER to it that all senders share; owned by its transport.

    A context has 1023 sockets, so a DEALER for each pair of actors would allow only 31 actors.
    """

    __slots__ = ("_counts", "_most_frames", "_receive", "_send", "_senders", "close")

    def __init__(self, context: zmq.Context[Socket], actor: str, most_frames: int) -> None:
        """`most_frames` may wait for each sender, so that a flood of one costs no other its frames."""
        with ExitStack() as undo:
            router = undo.enter_context(context.socket(zmq.ROUTER))
            dealer = undo.enter_context(context.socket(zmq.DEALER))
            for socket in (router, dealer):
                socket.set(zmq.LINGER, 0)
                socket.set(zmq.SNDHWM, 0)  # `put` bounds the queue
                socket.set(zmq.RCVHWM, 0)
            sockets.bind(router, f"inproc://{actor}")
            sockets.connect(dealer, f"inproc://{actor}")
            self.close = undo.pop_all().close
        self._send, self._receive = sockets.quick_send(dealer), router.recv
        self._most_frames = most_frames
        self._senders: deque[str] = deque()  # of the waiting frames, in their order
        self._counts: defaultdict[str, int] = defaultdict(int)  # how often each name is in `_senders`

    def put(self, sender: str, frame: bytes) -> bool:
        """Returns False, and drops the frame, if too many of this sender wait."""
        if self._counts[sender] >= self._most_frames:
            return False
        self._send(frame, DONTWAIT)
        self._counts[sender] += 1
        self._senders.append(sender)
        return True

    def take(self) -> tuple[str, bytes]:
        """Returns the oldest frame with its sender. There must be one."""
        sender = self._senders.popleft()
        self._counts[sender] -= 1
        self._receive(DONTWAIT)  # the routing id
        return sender, self._receive(DONTWAIT)
