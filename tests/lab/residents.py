"""The programs that live through the outages of a trial, each in a thread. They record facts, and judge none.

Holders, waiters, registrations and workers use both clients. Their clients stay open and idle after their
work, so that what is left of their leases shows what a client has not cleared away.
"""

import threading
from collections.abc import Callable
from concurrent.futures import Future, wait
from contextlib import suppress
from itertools import count, cycle
from random import Random
from time import monotonic
from typing import Any, Final

import msgpack
import zmq

from kvstore.client import AssentError, Client
from kvstore.client.ops.kv import key_call
from kvstore.recipes import Queue, Registry, Semaphore, WriteLock
from tests.lab.outage_judge import Facts, Leased, Pulse, Waited
from tests.lab.waiters import LONG_TTL, WAITS, begin_in_block, end_turn, held_up, leases_of
from tests.unit.kvstore.recipes.either_client import CLIENTS, EitherClient, in_thread

BASE: Final = "/held"
PULSE: Final = b"/pulse"
TTLS: Final = 2, 3, 5, 10, 15
STEP_SECONDS: Final = 0.05
PATIENT_SECONDS: Final = 60.0  # longer than an outage


class Residents:
    """Owns the threads and their clients."""

    def __init__(self, facts: Facts, endpoints: dict[str, str], ports: dict[str, str], rng: Random) -> None:
        self._facts, self._rng = facts, rng
        self._is_done, self._is_over = threading.Event(), threading.Event()
        self._clients = [EitherClient(name, list(endpoints.values())) for name in CLIENTS]
        blocking = self._clients[0]
        self._observers = [in_thread(self._pulse, blocking.client(timeout_seconds=1.0))]
        for node, endpoint in endpoints.items():
            self._observers.append(in_thread(self._read, blocking.client([endpoint]), node, endpoint))
            self._observers.append(in_thread(self._subscribe, node, ports[node]))
        self._rival = blocking.client(timeout_seconds=3 * PATIENT_SECONDS)
        self._kinds = {either: cycle(rng.sample([*WAITS], len(WAITS))) for either in self._clients}
        self._working = [self._repeat(self._die, blocking, 1.0)]
        for either in self._clients:
            self._working += [self._repeat(self._hold, either, seconds) for seconds in (0.5, 1.0, 5.0)]
            self._working += [self._repeat(self._register, either, seconds) for seconds in (1.0, 5.0)]
            self._working += [self._repeat(self._work, either, PATIENT_SECONDS) for _ in range(2)]
            self._working += [self._repeat(self._wait, either, seconds) for seconds in (0.5, 1.0, 1.0, 5.0)]

    def let_go(self) -> None:
        """All programs end their blocks. This raises what no outage explains."""
        self._is_done.set()
        for each in self._working:
            each.result(3 * PATIENT_SECONDS)

    def stop_observing(self) -> None:
        self._is_over.set()
        for each in self._observers:
            each.result(PATIENT_SECONDS)

    def close(self) -> None:
        self._is_done.set()
        self._is_over.set()
        for either in self._clients:
            either.close()

    def _repeat(
        self, step: Callable[[EitherClient, Any, str, Random], None], either: EitherClient, seconds: float
    ) -> Future:
        client, rng = either.client(timeout_seconds=seconds), Random(self._rng.getrandbits(64))
        name = f"{BASE}/{step.__name__.strip('_')}-{rng.getrandbits(32):x}"

        def repeat() -> None:
            while not self._is_done.wait(STEP_SECONDS):
                with suppress(AssentError):
                    step(either, client, name, rng)

        return in_thread(repeat)

    # -- who holds something ---------------------------------------------------------------------------

    def _note(self, kind: str, lease: Any) -> None:
        now = monotonic()
        if lease is not None and (seconds := lease.remaining()):
            known = self._facts.leases.setdefault(lease.id, Leased(kind, lease.ttl_seconds, 0.0))
            known.asked_at = now + seconds - lease.ttl_seconds

    def _give_up(self, lease: Any) -> None:
        if lease is not None and lease.id in self._facts.leases:
            self._facts.leases[lease.id].given_up_at = monotonic()

    def _die(self, _: EitherClient, client: Client, name: str, rng: Random) -> None:
        """A holder that dies at once. Its key shows how the cluster counts."""
        asked_at, lease = monotonic(), client.grant_lease(rng.choice(TTLS))
        self._facts.leases[lease.id] = Leased("dead key", lease.ttl_seconds, asked_at, dead_since=monotonic())
        client.put(f"{name}/{lease.id}", "", lease=lease.id)
        self._is_done.wait(0.3)

    def _hold(self, either: EitherClient, client: Any, name: str, rng: Random) -> None:
        """Its work takes a while to stop, so that a lock that is revoked at its loss is seen."""
        ttl_seconds = rng.choice((*TTLS, *[LONG_TTL] * 3))
        lock = client.lock(name, ttl_seconds=ttl_seconds, wait_seconds=1.0, reentrant=False)
        held = either.begin(lock.acquire).result()
        until = monotonic() + rng.uniform(0.0, rng.choice((1.0, 20.0)))
        while monotonic() < until and not held.lost.is_set() and not self._is_done.wait(STEP_SECONDS):
            self._note("lock", held._lease)
        if held.lost.is_set():
            self._is_done.wait(rng.uniform(0.0, 15.0))
        self._give_up(held._lease)
        either.begin(held.release).result()

    def _register(self, either: EitherClient, client: Any, name: str, rng: Random) -> None:
        registry = Registry(client, name, ttl_seconds=rng.choice(TTLS))
        instance = either.begin(registry.register, "shop", f"host-{rng.getrandbits(32)}:80").result()
        until, leases = monotonic() + rng.uniform(10.0, 90.0), set()
        while monotonic() < until and not self._is_done.wait(STEP_SECONDS):
            leases.add(lease := instance._lease)
            self._note("registration", lease)
        for lease in leases:
            self._give_up(lease)
        either.begin(instance.deregister).result()

    def _work(self, either: EitherClient, client: Any, name: str, rng: Random) -> None:
        """Stops at `lost`, as the manual advises."""
        jobs = Queue(client, name, ttl_seconds=rng.choice(TTLS[:3]), retry_seconds=0)
        if not either.begin(jobs.length).result():
            self._facts.jobs[value := b"job %x" % rng.getrandbits(64)] = False
            either.begin(jobs.put, value).result()

        def work(job: Any) -> None:
            until = monotonic() + rng.uniform(3.0, 12.0)
            while monotonic() < until and not self._is_done.wait(STEP_SECONDS):
                if job.lost.is_set():
                    return
            self._facts.jobs[job.value] = True

        either.within(either.begin(jobs.take, wait_seconds=1.0).result(), work).result()

    def _wait(self, either: EitherClient, client: Any, name: str, rng: Random) -> None:
        """Waits without a deadline for a rival, which lets go at any time, also in an outage."""
        kind, name = next(self._kinds[either]), f"{name}/{rng.getrandbits(32):x}"
        ended: Future[float] = Future()
        with held_up(kind, self._rival, name, ended.done):
            outer, waiting = self._begin_wait(either, client, kind, name, rng)
            waiting.add_done_callback(lambda _: ended.set_result(monotonic()))
            while not ((leases := leases_of(client)) or kind == "barrier"):
                if wait([ended], STEP_SECONDS).done:
                    break
            was_held = outer is not None and outer.remaining() > 0
            self._is_done.wait(rng.uniform(0.0, rng.choice((2.0, 20.0))))
            must_fail = was_held and outer.lost.is_set() and not outer._shared_hold.is_taken_away
            freed_at = monotonic()
        waited = Waited(kind, freed_at, ended.result(3 * PATIENT_SECONDS))
        waited = waited._replace(must_fail=must_fail, may_fail=outer is not None and outer.lost.is_set())
        if (error := waiting.exception()) is None:
            self._facts.waits.append(waited._replace(has_same_lease={*leases_of(client)} <= {*leases}))
        elif leases or kind == "barrier":  # otherwise its first contact has failed
            self._facts.waits.append(waited._replace(error=type(error).__name__))
        either.begin(end_turn, waiting.result()).result()

    def _begin_wait(
        self, either: EitherClient, client: Any, kind: str, name: str, rng: Random
    ) -> tuple[Any, Future]:
        """Half of the blocking waits are inside a block. Its lease is not among those of the waiter."""
        asking = WAITS[kind], client, name, rng.choice(TTLS)
        if either.is_awaited or kind == "barrier" or rng.random() < 0.5:
            return None, either.begin(*asking)
        recipe, *size = rng.choice([(Client.lock,), (WriteLock,), (Semaphore, 1)])
        block = recipe(self._rival, f"{name}-outer", *size, ttl_seconds=rng.choice(TTLS), reentrant=False)
        return begin_in_block(block, *asking)

    # -- who only looks --------------------------------------------------------------------------------

    def _pulse(self, client: Client) -> None:
        for number in count():
            with suppress(AssentError):
                called, revision = monotonic(), client.put(PULSE, str(number)).revision
                self._facts.pulses.append(Pulse(called, monotonic(), revision))
            if self._is_over.wait(STEP_SECONDS):
                return

    def _read(self, client: Client, node: str, endpoint: str) -> None:
        """Asks this very node: a client may go to another one, which may lag."""
        seen = self._facts.reads[node] = []
        while not self._is_over.wait(STEP_SECONDS):
            with suppress(AssentError):
                revision = client._ask_node(endpoint, key_call(PULSE, is_local=True), 0.5).revision
                seen.append((monotonic(), revision))

    def _subscribe(self, node: str, endpoint: str) -> None:
        seen = self._facts.topics[node] = []
        with zmq.Context() as context, context.socket(zmq.SUB) as socket:
            socket.linger, socket.reconnect_ivl = 0, 20
            socket.connect(endpoint)
            socket.subscribe(PULSE)
            while not self._is_over.is_set():
                if socket.poll(100):
                    _, _, _, revision, *_ = msgpack.unpackb(socket.recv_multipart()[1])
                    seen.append((monotonic(), revision))
