"""Well-formed ZeroMQ clients with drawn habits, which check each answer against its request.

Knows the protocol as docs/protocol.md has it, and uses no code of Assent's own client.
"""

import random
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass

import msgpack
import zmq

from kvstore.system.key_files import ClientKeys

WRITE, READ, STALE_READ = 1, 2, 3
RESULTS = 129
OK, SPACE_EXCEEDED, LEASE_NOT_FOUND, BAD_FRAME = 0, 11, 16, 38
BUSY = {32, 33, 34, 36, 37, 39, 40}  # what a node may say to any request while it is overloaded
KNOWN_KEYS = 64  # the search has written them, and nobody changes them
QUIET_TOPIC = b"/quiet/"
TIMEOUT_MS = 10_000
SILENCE_SECONDS = 15.0  # a node answers soon after a request's timeout at the latest
GREEDY_SECONDS = 2.0  # a client that may lose answers gives up after this silence
MOST_SENT_BYTES = 900 << 20
ENVELOPED = ("REQ", "DEALER with delimiter", "DEALER with hops", "REQ behind proxy", "DEALER behind proxy")
SUBSCRIBERS = ("SUB", "XSUB")
Socket = zmq.Socket[bytes]


class Harm(Exception):
    """A node has broken a promise."""


@dataclass(frozen=True)
class Habit:
    style: str
    routing_id: bytes
    before: str  # "twin": another copy with this routing id stays. "predecessor": one left a request open
    options: dict[str, int]
    operations: tuple[str, ...]
    value_bytes: int
    requests: int
    window: int  # requests that it sends before it reads
    leaves: str  # "answered", "midway" or "unread"

    @property
    def is_modest(self) -> bool:
        """Whether it stays within the stated limits, so that it must get every answer."""
        waiting = min(self.window, self.requests)
        most = 10_000 if self.options["rcvhwm"] == 0 and "range" not in self.operations else 500
        return waiting <= most and waiting * self.value_bytes <= 4 << 20


def draw(rng: random.Random) -> Habit:
    style = rng.choice([*["DEALER"] * 6, *ENVELOPED, "SUB", "XSUB", "XSUB"])
    routing_id = rng.choice([b"", b"", b"worker", b"w" + rng.randbytes(rng.choice([4, 254]))])
    options = {
        "rcvhwm": rng.choice([0, 1000]),
        "sndhwm": rng.choice([10, 1000]),
        "immediate": rng.randrange(2),
    }
    if interval_ms := rng.choice([0, 0, 1, 100]):
        # With a limit on its own queue, libzmq could abort this process, too.
        options |= {"heartbeat_ivl": interval_ms, "heartbeat_timeout": 60_000, "rcvhwm": 0}
    operations = rng.choice(
        [("get",), ("range",), ("put",), ("lost put",), ("get", "stale", "put", "lost put")]
    )
    # Only puts that fail are large. They take the whole way, and leave the store with room for others.
    value_bytes = rng.choice([10, 70_000, 1 << 20, 1 << 20]) if "lost put" in operations else 10
    requests = min(rng.choice([3, 100, 900, 10_000, 80_000]), MOST_SENT_BYTES // value_bytes)
    window = 1 if style.startswith("REQ") else rng.choice([1, 50, requests, requests])
    if window < requests:
        requests = min(requests, 40 * window, (64 << 20) // value_bytes)
    before = rng.choice(["", "twin", "predecessor"]) if routing_id else ""
    leaves = rng.choice(["answered", "answered", "midway", "unread"])
    return Habit(style, routing_id, before, options, operations, value_bytes, requests, window, leaves)


def known_key(number: int) -> bytes:
    return b"/known/%02d" % (number % KNOWN_KEYS)


def frame(kind: int, request_id: int, body: list[object]) -> bytes:
    return b"\x01" + msgpack.packb([kind, request_id, TIMEOUT_MS, [msgpack.packb(body)]])


def request(operation: str, number: int, request_id: int, value: bytes = b"") -> bytes:
    if operation in ("put", "lost put"):
        lease = 0 if operation == "put" else 404
        return frame(
            WRITE, request_id, [0, 0, 0, 1, b"/put/%d" % (number % 8), value if lease else b"", lease, 0]
        )
    end = b"/known0" if operation == "range" else b""
    return frame(
        STALE_READ if operation == "stale" else READ, request_id, [16, known_key(number), end, 0, 0, 0]
    )


def answers_in(payload: bytes) -> Iterator[tuple[int, list[object]]]:
    """Yields each request id of a reply with its result or refusal, which both begin with their code."""
    kind, first_id, count, *rest = msgpack.unpackb(payload[1:])
    results = msgpack.Unpacker()
    results.feed(rest[0] if kind == RESULTS else b"")
    for request_id in range(first_id, first_id + count):
        yield request_id, next(results) if kind == RESULTS else rest


def fits(operation: str, number: int, answer: list) -> bool:
    if answer[0] in BUSY:
        return True
    if operation == "lost put":
        return answer[0] in (LEASE_NOT_FOUND, SPACE_EXCEEDED)
    if operation == "put":
        return answer[0] == SPACE_EXCEEDED or (answer[0], answer[2:]) == (OK, [None])
    numbers = range(number % KNOWN_KEYS, KNOWN_KEYS) if operation == "range" else [number]
    wanted = [[known_key(each)] * 2 for each in numbers]  # each value is its key
    return answer[0] == OK and len(answer) == 5 and [record[:2] for record in answer[4]] == wanted


def make_socket(context: zmq.Context, kind: int, keys: ClientKeys | None, **options: object) -> Socket:
    socket = context.socket(kind)
    if keys is not None:
        options |= {"curve_serverkey": keys.cluster_keys[0]}
        options |= {"curve_publickey": keys.pair.public, "curve_secretkey": keys.pair.secret}
    for name, value in {"linger": 0, **options}.items():
        setattr(socket, name, value)
    return socket


class Visitor:
    """One program with one habit; owned by one thread. `visit` raises Harm."""

    def __init__(self, habit: Habit, seed: int, keys: ClientKeys | None) -> None:
        self._habit, self._rng, self._keys = habit, random.Random(seed), keys
        self._open: dict[tuple[tuple[bytes, ...], int], tuple[str, int]] = {}  # by envelope and request id
        self._sockets: list[Socket] = []  # kept until their context closes them
        self.checked = 0  # answers and events

    def visit(self, client: str, watch: str, slow_moment: Callable[[], None]) -> None:
        habit = self._habit
        context = zmq.Context()
        try:
            if habit.style in SUBSCRIBERS:
                self._subscribe(context, watch)
                return
            with self._other_copy(context, client, slow_moment), self._connected(context, client) as ends:
                self._ask(*ends)
        finally:
            context.destroy(0)

    def _socket(self, context: zmq.Context, kind: int, keys: ClientKeys | None, **options: object) -> Socket:
        self._sockets.append(make_socket(context, kind, keys, **options))
        return self._sockets[-1]

    def _outward(self, context: zmq.Context, kind: int) -> Socket:
        named = {"routing_id": self._habit.routing_id} if self._habit.routing_id else {}
        return self._socket(context, kind, self._keys, **self._habit.options, **named)

    @contextmanager
    def _other_copy(
        self, context: zmq.Context, client: str, slow_moment: Callable[[], None]
    ) -> Iterator[None]:
        """A predecessor leaves a request open, whose id is this program's first, and whose answer fits none.

        A twin has none open: the protocol says that the newer of two open connections may get its answer.
        """
        if not self._habit.before:
            yield
            return
        with self._outward(context, zmq.DEALER) as other:
            other.connect(client)
            if other.poll(5000, zmq.POLLOUT):
                other.send(request("stale", 0, 0))
                other.poll(int(1000 * SILENCE_SECONDS))  # a result, or the refusal of its routing id
            if self._habit.before == "predecessor":
                slow_moment()
                with suppress(zmq.Again):
                    other.send(frame(READ, 1, [16, b"/none", b"", 0, 0, 0]), zmq.DONTWAIT)
                time.sleep(0.05)
                other.close()
                time.sleep(0.05)
            yield

    @contextmanager
    def _connected(self, context: zmq.Context, client: str) -> Iterator[tuple[Socket, Socket]]:
        """Yields the program's socket, and one that tells of each cut of the connection to the node."""
        style = self._habit.style
        outward = self._outward(context, zmq.REQ if style == "REQ" else zmq.DEALER)
        cuts = outward.get_monitor_socket(zmq.EVENT_DISCONNECTED)
        self._sockets.append(cuts)
        outward.connect(client)
        if not style.endswith("proxy"):
            yield outward, cuts
            return
        front = self._socket(context, zmq.ROUTER, None, sndhwm=0)
        front.bind("inproc://proxy")
        inner = self._socket(context, zmq.REQ if style.startswith("REQ") else zmq.DEALER, None, rcvhwm=0)
        inner.connect("inproc://proxy")
        has_left = threading.Event()
        proxy = threading.Thread(target=_forward, args=(front, outward, has_left))
        proxy.start()
        try:
            yield inner, cuts
        finally:
            has_left.set()
            proxy.join()

    def _ask(self, socket: Socket, cuts: Socket) -> None:
        habit, rng = self._habit, self._rng
        value = bytes(habit.value_bytes)
        last = rng.randrange(1, habit.requests + 1) if habit.leaves == "midway" else habit.requests
        socket.sndtimeo = socket.rcvtimeo = int(
            1000 * (SILENCE_SECONDS if habit.is_modest else GREEDY_SECONDS)
        )
        with suppress(zmq.Again):
            for number in range(last):
                while len(self._open) >= habit.window:
                    self._take(socket.recv_multipart())
                envelope, request_id = self._place_of(number)
                asked = self._open[envelope, request_id] = rng.choice(habit.operations), rng.randrange(1000)
                socket.send_multipart([*envelope, request(*asked, request_id, value)])
            while self._open and habit.leaves == "answered":
                self._take(socket.recv_multipart())
            return
        was_cut = bool(cuts.poll(0))
        if habit.is_modest and not (was_cut and habit.before == "twin"):
            raise Harm(f"{'cut' if was_cut else 'silence'}: {len(self._open)} open, {self.checked} answered")

    def _place_of(self, number: int) -> tuple[tuple[bytes, ...], int]:
        """Returns the envelope and the id of a request. Different envelopes have the same ids."""
        if self._habit.style == "DEALER with hops":
            return (b"outer", b"hop %d" % (number % 4), b""), number // 4 + 1
        has_delimiter = self._habit.style in ("DEALER with delimiter", "DEALER behind proxy")
        return (b"",) if has_delimiter else (), number + 1

    def _take(self, parts: list[bytes]) -> None:
        *envelope, payload = parts
        for request_id, answer in answers_in(payload):
            if answer[0] == BAD_FRAME and self._habit.routing_id and self._keys is not None:
                self._open.clear()  # an encrypted node may refuse a routing id
                continue
            asked = self._open.pop((tuple(envelope), request_id), None)
            if asked is None or not fits(*asked, answer):
                raise Harm(f"wrong answer: {asked} with id {request_id} in {envelope} got {answer!r:.200}")
            self.checked += 1

    def _subscribe(self, context: zmq.Context, watch: str) -> None:
        habit, rng = self._habit, self._rng
        socket = self._socket(context, getattr(zmq, habit.style), self._keys, **habit.options)
        socket.connect(watch)
        socket.poll(200)
        topics = [QUIET_TOPIC, b"/put/", b"/none/" + rng.randbytes(rng.choice([1, 4000]))]
        # As a program does that treats all of its sockets alike.
        envelope = rng.choice([[], [b""], [b""], [b"hop", b""]])
        pause_seconds = rng.choice([0.001, 0.1, 0.1])  # with pauses, a node reads each message alone
        wanted: set[bytes] = set()
        for _ in range(min(habit.requests, int(2 / pause_seconds))):
            topic = rng.choice(topics)
            wanted ^= {topic}
            is_wanted = topic in wanted
            if habit.style == "SUB":
                socket.set(zmq.SUBSCRIBE if is_wanted else zmq.UNSUBSCRIBE, topic)
            else:
                socket.send_multipart([*envelope, bytes([is_wanted]) + topic])
            time.sleep(pause_seconds)
            while habit.leaves != "unread" and socket.poll(0):
                event = socket.recv_multipart()
                if len(event) != 3 or not event[0].startswith(tuple(topics)):
                    raise Harm(f"wrong event: {event!r:.200}")
                self.checked += 1


def _forward(front: Socket, back: Socket, has_left: threading.Event) -> None:
    """A ROUTER/DEALER proxy, which takes a request only while it can pass it on."""
    poller = zmq.Poller()
    while not has_left.is_set():
        poller.register(back, zmq.POLLIN)
        poller.register(front, zmq.POLLIN if back.poll(0, zmq.POLLOUT) else 0)
        for socket, _ in poller.poll(5):
            with suppress(zmq.Again):  # the connection was cut just now
                (front if socket is back else back).send_multipart(socket.recv_multipart(), zmq.DONTWAIT)
