"""Puts a load on a cluster and measures it: many connections, with many requests in flight.

May know: ZeroMQ and the client protocol. This is a client of its own, thinner than that of the library,
because it shares the machine with the nodes that it measures. The path of a reply, `_receive` and `_issue`,
does only what it must.

- One thread with one poller does everything.
- A connection fills a frame with as many requests as it has room for.
- A request counts as completed only when its own result came and is right.
"""

import random
import select
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, suppress
from dataclasses import asdict, dataclass, field
from itertools import chain, repeat
from typing import Any, Final, Literal

import zmq

from kvstore import protocol
from kvstore.base.copyable_error import CopyableError
from kvstore.client.engine.wire.credentials import encrypt
from kvstore.client.engine.wire.resolver import connect, numeric_endpoint
from kvstore.loadgen.status import node_statuses
from kvstore.loadgen.workloads import VALUES, CloseSessions, Connection, Gets, OpenSessions, Puts, Work
lazy from kvstore.system.key_files import ClientKeys

type LoadKind = Literal["put", "get", "local-get"]
KINDS: Final[tuple[LoadKind, ...]] = ("put", "get", "local-get")

MAX_CONNECTIONS: Final = 10_000
_MAX_SOCKETS: Final = 65_535  # libzmq's own limit
_TICK_SECONDS: Final = 0.02
_RETRY_PAUSE_SECONDS: Final = 0.05
_FIND_SECONDS: Final = 5.0
_LOOK_UP_SECONDS: Final = 2.0  # for the name of a host
_SILENT_ANSWERS: Final = 4  # a connection is silent after this many times what a first answer takes
_CLOSE_SECONDS: Final = 2.0
_MAX_SILENCE_SECONDS: Final = 16.0
_FRAME_BYTES: Final = protocol.MAX_FRAME_BYTES // 2
_REFUSALS_BEFORE_MOVE: Final = 10
# Plain integers, because looking up an enum member is slower.
_DONTWAIT: Final = int(zmq.DONTWAIT)
_EVENTS: Final = int(zmq.EVENTS)
_POLLIN: Final = int(zmq.POLLIN)

# Refusals after which the same bodies are sent again, to this node or another. A write keeps its session and
# sequence, so a retry never applies it twice.
_RETRIED: Final = frozenset(
    {
        protocol.NOT_LEADER,
        protocol.NO_LEADER,
        protocol.OVERLOADED,
        protocol.SHUTTING_DOWN,
        protocol.CONFLICT_WITH_LEADER,
        protocol.OUTCOME_UNKNOWN,
        protocol.DEADLINE_EXCEEDED,
        protocol.TRANSFERRING,
    }
)


class LoadRefused(CopyableError):
    """A setting's value is not what `expected` describes."""

    __slots__ = ("expected", "setting", "value")

    def __init__(self, setting: str, value: object, expected: str) -> None:
        super().__init__(f"{setting}: {value!r} is not {expected}")
        self.setting = setting
        self.value = value
        self.expected = expected


class LoadFailed(CopyableError):
    """The load did not begin: no node was reached, or the keys for it could not be written in time."""

    __slots__ = ("endpoints", "reason")

    def __init__(self, reason: str, endpoints: Sequence[str]) -> None:
        super().__init__(f"{reason} (endpoints: {', '.join(endpoints)})")
        self.reason = reason
        self.endpoints = list(endpoints)


@dataclass(slots=True, kw_only=True)
class LoadSettings:
    """The settings of one run. Puts and gets go to the leader, and local gets to all endpoints in turn."""

    kind: LoadKind
    endpoints: list[str]
    connections: int = 1
    in_flight: int = 1  # requests of one connection that wait for their answer
    value_bytes: int = 256
    total: int = 10_000
    keys: int = 1_000  # key space, drawn from uniformly
    in_order: bool = False  # puts take one key after the other, instead of random ones
    seed: int = 1
    timeout_seconds: float = 60.0  # for the whole run, with its preparation and its end
    silence_seconds: float = 1.0  # a connection that owes answers and is silent for longer is replaced
    client_keys: ClientKeys | None = None  # None: connections are not encrypted

    def __post_init__(self) -> None:
        limits = {
            "connections": MAX_CONNECTIONS,
            "in_flight": protocol.MAX_UNACKNOWLEDGED,
            "total": 1_000_000_000,
            "keys": 100_000_000,
        }
        for name, most in limits.items():
            if not 1 <= getattr(self, name) <= most:
                raise LoadRefused(name, getattr(self, name), f"a number from 1 to {most}")
        most = protocol.MAX_PUT_BYTES - protocol.MAX_KEY_BYTES
        if not 0 <= self.value_bytes <= most:
            raise LoadRefused("value_bytes", self.value_bytes, f"a number from 0 to {most}")
        for name in ("timeout_seconds", "silence_seconds"):
            if not getattr(self, name) > 0:
                raise LoadRefused(name, getattr(self, name), "a number above 0")
        if self.kind not in KINDS:
            raise LoadRefused("kind", self.kind, f"one of {', '.join(KINDS)}")
        if not self.endpoints:
            raise LoadRefused("endpoints", self.endpoints, "at least one endpoint")


@dataclass(slots=True)
class LoadResult:
    """What was measured. Times are those of completed operations, from the first attempt to the answer."""

    kind: LoadKind
    connections: int
    in_flight: int
    value_bytes: int
    total: int
    completed: int  # with the right answer
    errors: int  # with an error, a wrong answer or none, and unexpected answers; by reason in `failures`
    retries: int  # sent again after a refusal or a lost connection; by reason in `refusals`
    seconds: float
    ops_per_second: float
    mean_ms: float
    p50_ms: float
    p99_ms: float
    p999_ms: float
    max_ms: float
    failures: dict[str, int] = field(default_factory=dict)
    refusals: dict[str, int] = field(default_factory=dict)

    def as_dict(self) -> dict[str, Any]:
        """Returns the fields in a form that can be written as JSON."""
        return asdict(self)


def run_load(settings: LoadSettings) -> LoadResult:
    """Runs one load to its end or its deadline. Raises LoadFailed when it could not begin."""
    load = _Load(settings)
    try:
        return load.measure()
    except zmq.ZMQError as error:
        # Usually there are not enough file descriptors for all connections.
        raise LoadFailed(f"a socket failed: {error}", settings.endpoints) from error
    finally:
        load.close()


class _Load:
    """One run, with its connections and its counts."""

    def __init__(self, settings: LoadSettings) -> None:
        self._settings = settings
        self._deadline = time.perf_counter() + settings.timeout_seconds
        self._random = random.Random(settings.seed)
        self._values = [self._random.randbytes(settings.value_bytes) for _ in range(VALUES)]
        self._context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
        # libzmq counts a closed socket until it has freed it, and all connections may move at the same time.
        self._context.set(zmq.MAX_SOCKETS, min(_MAX_SOCKETS, 4 * settings.connections + 1024))
        # Waits for the descriptors of sockets. A descriptor signals arrivals only once, and sending may
        # swallow that. So a connection that was read from or written to is checked before the next wait.
        self._poller = select.poll()
        self._connections = [Connection(settings.silence_seconds) for _ in range(settings.connections)]
        self._silence_seconds = settings.silence_seconds  # longer if the nodes are far away
        self._silences: Counter[str] = Counter()  # by endpoint; after each, the cluster's next key is tried
        self._addresses: dict[str, str] = {}  # of endpoints; empty if the name of the host is unknown
        self._by_descriptor: dict[int, Connection] = {}
        self._touched: set[Connection] = set()
        self._leader: str | None = None  # client endpoint, as last reported
        # A frame stays well below the protocol's limits.
        body_bytes = settings.value_bytes + 128
        self._frame_requests = max(1, min(protocol.MAX_REQUESTS_PER_FRAME, _FRAME_BYTES // body_bytes))
        self._begin(OpenSessions(), 0, 1, self._deadline)

    def close(self) -> None:
        self._context.destroy(linger=0)

    # ---- the run as a whole

    def measure(self) -> LoadResult:
        settings = self._settings
        self._leader = self._find_leader()
        for number, connection in enumerate(self._connections):
            self._connect(connection, self._leader or settings.endpoints[number % len(settings.endpoints)])
        self._prepare(OpenSessions(), settings.connections, 1, "sessions could not be opened")
        work: Puts | Gets
        if settings.kind == "put":
            work = Puts(self._ordered_keys() if settings.in_order else self._random_keys(), self._values)
        else:
            self._write_keys()
            kind = protocol.STALE_READ if settings.kind == "local-get" else protocol.READ
            work = Gets(kind, self._random_keys(), settings.value_bytes)
        self._begin(work, settings.total, settings.in_flight, self._deadline)
        begun = time.perf_counter()
        self._run()
        result = self._result(time.perf_counter() - begun, work)
        if not self._unfinished:
            self._begin(CloseSessions(), settings.connections, 1, time.perf_counter() + _CLOSE_SECONDS)
            self._run()
        return result

    def _find_leader(self) -> str | None:
        """Returns the leader's endpoint, as any node reports it, or None if no node that answers knows it
        yet."""
        began = time.perf_counter()
        timeout_seconds = min(self._deadline - began, _FIND_SECONDS)
        has_answer = False
        settings = self._settings
        with closing(node_statuses(settings.endpoints, timeout_seconds, settings.client_keys)) as statuses:
            for status in statuses:
                if not has_answer:
                    self._note_distance(time.perf_counter() - began)
                has_answer = True
                if status.get("leader_client"):
                    return str(status["leader_client"])
        if has_answer:
            return None
        raise LoadFailed("no node answered", settings.endpoints)

    def _note_distance(self, answer_seconds: float) -> None:
        """The first answer of a new connection took this long."""
        self._silence_seconds = max(self._silence_seconds, _SILENT_ANSWERS * answer_seconds)
        for connection in self._connections:
            connection.silence_limit_seconds = self._silence_seconds

    def _write_keys(self) -> None:
        """Writes all keys, and makes sure that each node that will serve gets has applied these puts."""
        settings = self._settings
        self._prepare(Puts(self._all_keys(), self._values), settings.keys, 64, "keys could not be written")
        if settings.kind == "local-get":
            for number, connection in enumerate(self._connections):
                self._connect(connection, settings.endpoints[number % len(settings.endpoints)])
            # A node answers a linearizable read only after it has applied all earlier puts.
            look = Gets(protocol.READ, self._all_keys(), settings.value_bytes)
            self._prepare(look, min(settings.connections, settings.keys), 1, "keys could not be read")

    def _prepare(self, work: Work, total: int, in_flight: int, otherwise: str) -> None:
        self._begin(work, total, in_flight, self._deadline)
        self._run()
        if self._unfinished or self._failures:
            reasons = ", ".join(sorted({*self._failures, *self._refusals})) or "no answer"
            raise LoadFailed(f"{otherwise}: {reasons}", self._settings.endpoints)

    def _all_keys(self) -> Iterator[bytes]:
        digits = max(4, len(str(self._settings.keys - 1)))
        return (b"/bench/k%0*d" % (digits, number) for number in range(self._settings.keys))

    def _ordered_keys(self) -> Iterator[bytes]:
        while True:
            yield from self._all_keys()

    def _random_keys(self) -> Iterator[bytes]:
        """Makes the list of keys now, because the first key is taken within the measured time."""
        keys, choices = list(self._all_keys()), self._random.choices
        return chain.from_iterable(choices(keys, k=1024) for _ in repeat(None))

    # ---- the loop

    def _begin(self, work: Work, total: int, in_flight: int, deadline: float) -> None:
        self._work = work
        self._work_deadline = deadline
        self._in_flight = in_flight
        self._to_issue = total
        self._unfinished = total  # to be issued, or issued and not yet answered
        self._latencies: list[float] = []
        self._failures: Counter[str] = Counter()
        self._refusals: Counter[str] = Counter()

    def _run(self) -> None:
        poll, by_descriptor, tick_ms = self._poller.poll, self._by_descriptor, int(_TICK_SECONDS * 1e3)
        for connection in self._connections:
            self._issue(connection)
        look_at = time.perf_counter() + _TICK_SECONDS
        while self._unfinished:
            touched, self._touched = self._touched, set()
            for connection in touched:
                if int(connection.socket.get(_EVENTS)) & _POLLIN:
                    self._hear(connection)
            for descriptor, _ in poll(0 if self._touched else tick_ms):
                self._hear(by_descriptor[descriptor])
            now = time.perf_counter()
            if now >= look_at:
                if now >= self._work_deadline:
                    return
                self._look_after(now)
                look_at = now + _TICK_SECONDS

    def _issue(self, connection: Connection) -> None:
        """Sends as many requests as the connection may have in flight, in one frame if they fit."""
        outstanding, work = connection.outstanding, self._work
        room = min(self._in_flight - len(outstanding), self._to_issue)
        while room > 0 and not connection.resend:
            count = min(room, self._frame_requests)
            started, first_id = time.perf_counter(), connection.next_id
            keys = work.take_keys(count)
            bodies = work.bodies(connection, keys)
            self._send(connection, first_id, bodies, started)
            # What is needed only for the answer is done after sending.
            connection.next_id += count
            outstanding.update(zip(range(first_id, first_id + count), zip(repeat(started), bodies, keys)))
            self._to_issue -= count
            room -= count
            connection.heard_at = started

    def _send(self, connection: Connection, first_id: int, bodies: list[bytes], now: float) -> None:
        left_ms = int((self._work_deadline - now) * 1e3)
        timeout_ms = min(max(1, left_ms), protocol.MAX_TIMEOUT_MILLISECONDS)
        with suppress(zmq.Again):  # it has no address, and is silent
            connection.send(protocol.encode_request(self._work.kind, first_id, timeout_ms, bodies), _DONTWAIT)
        self._touched.add(connection)

    def _hear(self, connection: Connection) -> None:
        self._touched.add(connection)
        try:
            frame = connection.socket.recv(_DONTWAIT)
        except zmq.Again:
            return  # the descriptor signalled something else, such as the connection
        self._receive(connection, frame)

    def _receive(self, connection: Connection, frame: bytes) -> None:
        now = connection.heard_at = time.perf_counter()
        connection.silence_limit_seconds = self._silence_seconds
        try:
            reply = protocol.decode_reply(frame)
            if isinstance(reply, protocol.Refusal):
                return self._refused(connection, reply)
            first_id, count, blob = reply
            results = protocol.split_results(blob, count)
        except protocol.MalformedFrame:
            self._failures["malformed_reply"] += 1
            return None
        connection.refusals_in_a_row = 0
        outstanding, judge, latencies = connection.outstanding, self._work.judge, self._latencies
        operations = [outstanding.pop(number, None) for number in range(first_id, first_id + count)]
        if connection.resend:
            connection.resend.intersection_update(outstanding)
        # Send the next requests before checking these answers.
        self._issue(connection)
        for operation, result in zip(operations, results):
            if operation is None:
                self._failures["answer_to_nothing"] += 1
                continue
            started, _, key = operation
            wrong = judge(connection, key, result)
            if wrong is None:
                latencies.append(now - started)
            else:
                self._failures[wrong] += 1
            self._unfinished -= 1
        return None

    # ---- what goes wrong

    def _refused(self, connection: Connection, refusal: protocol.Refusal) -> None:
        first_id, last_id, code = refusal[0], refusal[0] + refusal[1], refusal.code
        ids = [number for number in connection.outstanding if first_id <= number < last_id]
        reason = protocol.CODE_NAMES.get(code, f"code_{code}")
        if code not in _RETRIED:
            for number in ids:
                del connection.outstanding[number]
            self._unfinished -= len(ids)
            self._failures[reason] += len(ids)
            return self._issue(connection)
        self._again(connection, ids, reason)
        refusals = connection.refusals_in_a_row = connection.refusals_in_a_row + 1
        if code == protocol.NOT_LEADER:
            self._leader = refusal.leader_endpoint
        # A node without a leader will probably hear of one soon, but not if it is cut off from the others.
        if code in (protocol.NOT_LEADER, protocol.SHUTTING_DOWN) or refusals % _REFUSALS_BEFORE_MOVE == 0:
            self._move(connection)
        # The refusal named the leader, so go there at once. After a second refusal in a row, two nodes may
        # each think that the other leads.
        if code == protocol.NOT_LEADER and refusals == 1 and connection.endpoint == self._leader:
            self._resend(connection)
        return None

    def _again(self, connection: Connection, ids: Iterable[int], reason: str) -> None:
        before = len(connection.resend)
        connection.resend.update(ids)
        connection.resend_at = time.perf_counter() + _RETRY_PAUSE_SECONDS
        self._refusals[reason] += len(connection.resend) - before

    def _move(self, connection: Connection) -> None:
        """Moves a connection to the leader, or to the next endpoint if no other leader is known. What is
        outstanding is sent again there."""
        endpoints, here = self._settings.endpoints, connection.endpoint
        if self._leader and self._leader != here:
            to = self._leader
        else:
            to = endpoints[(endpoints.index(here) + 1) % len(endpoints) if here in endpoints else 0]
        self._connect(connection, to)
        self._again(connection, connection.outstanding, "moved")

    def _connect(self, connection: Connection, endpoint: str) -> None:
        if connection.descriptor >= 0:
            self._poller.unregister(connection.descriptor)
            del self._by_descriptor[connection.descriptor]
            connection.socket.close(linger=0)
        connection.socket = socket = self._context.socket(zmq.DEALER)
        # The method of the base class: it skips the search for options that are never used here.
        connection.send = super(zmq.Socket, socket).send
        connection.endpoint = endpoint
        socket.linger = 0
        # Each frame in the queue has at least one request in flight, so this queue is never full, and sending
        # never waits.
        socket.sndhwm = socket.rcvhwm = protocol.MAX_UNACKNOWLEDGED + 1
        socket.reconnect_ivl = 20  # ms
        keys = self._settings.client_keys
        if keys is not None:
            encrypt(socket, keys, keys.cluster_keys[self._silences[endpoint] % len(keys.cluster_keys)])
        if endpoint not in self._addresses:
            self._addresses[endpoint] = numeric_endpoint(endpoint, _LOOK_UP_SECONDS)
        if self._addresses[endpoint]:
            connect(socket, self._addresses[endpoint])
        connection.descriptor = descriptor = int(socket.get(zmq.FD))
        self._by_descriptor[descriptor] = connection
        self._poller.register(descriptor, select.POLLIN)

    def _look_after(self, now: float) -> None:
        """Sends requests again whose pause is over, and replaces connections that are silent."""
        for connection in self._connections:
            if connection.resend:
                if now >= connection.resend_at:
                    self._resend(connection)
            elif connection.outstanding and now - connection.heard_at > connection.silence_limit_seconds:
                # The cluster may only be busy, so the next silence may last longer.
                connection.silence_limit_seconds = min(
                    2 * connection.silence_limit_seconds, _MAX_SILENCE_SECONDS
                )
                self._silences[connection.endpoint] += 1
                if self._leader == connection.endpoint:
                    self._leader = None
                self._again(connection, connection.outstanding, "silence")
                self._move(connection)
                self._resend(connection)

    def _resend(self, connection: Connection) -> None:
        """Sends the same bodies with the same ids again, in one frame for each run of consecutive ids."""
        ids = sorted(connection.resend)
        connection.resend.clear()
        connection.heard_at = now = time.perf_counter()
        start = 0
        for end in range(1, len(ids) + 1):
            if end == len(ids) or ids[end] != ids[end - 1] + 1 or end - start == self._frame_requests:
                bodies = [connection.outstanding[number][1] for number in ids[start:end]]
                self._send(connection, ids[start], bodies, now)
                start = end

    # ---- the figures

    def _result(self, seconds: float, work: Puts | Gets) -> LoadResult:
        settings, latencies = self._settings, sorted(self._latencies)
        failures = Counter(self._failures)
        failures["unanswered"] = self._unfinished
        completed = len(latencies)
        if isinstance(work, Puts):
            failures["repeated_revision"] = work.repeated_revisions()
            completed -= failures["repeated_revision"]
        failures = +failures  # without those that are 0
        return LoadResult(
            kind=settings.kind,
            connections=settings.connections,
            in_flight=settings.in_flight,
            value_bytes=settings.value_bytes,
            total=settings.total,
            completed=completed,
            errors=failures.total(),
            retries=self._refusals.total(),
            seconds=seconds,
            ops_per_second=completed / seconds,
            mean_ms=1e3 * sum(latencies) / max(1, len(latencies)),
            p50_ms=percentile_ms(latencies, 0.5),
            p99_ms=percentile_ms(latencies, 0.99),
            p999_ms=percentile_ms(latencies, 0.999),
            max_ms=percentile_ms(latencies, 1.0),
            failures=dict(failures),
            refusals=dict(+self._refusals),
        )


def percentile_ms(latencies: Sequence[float], share: float) -> float:
    """Returns a percentile of latencies, which are in seconds and ascending; 0 if there are none."""
    if not latencies:
        return 0.0
    return 1e3 * latencies[min(len(latencies) - 1, int(len(latencies) * share))]
