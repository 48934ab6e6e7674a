"""Contenders that use the Python client: its core, its watches and the steps of its places in a line."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from random import Random
from typing import Any

from actors.memory_transport import MemoryFrame
from kvstore.client.engine.leasing.keepalive import BaseLease
from kvstore.client.engine.watching.manager import Watch, WatchPhase
from kvstore.client.errors import HeldByAnother, NotHeld, is_outage
from kvstore.client.locks.line import Contender, Turn
from kvstore.client.ops.call import Call
from kvstore.client.ops.leases import grant_call, keep_alive_call, revoke_call
from kvstore.client.steps import Ask, Change, Sleep, Steps
from kvstore.errors import AssentError, LeaseNotFound
from kvstore.recipes.read_write_locks import _Reader
from tests.simulator.audience import Client
from tests.simulator.locks.judge import Attempt, Judge
from tests.simulator.workload import Workload
from tests.unit.kvstore.state_machine.plain_locks import FOLDERS, PLAIN, READER, WRITER

NAMES = b"/m/a", b"/m/a", b"/m/a", b"/m/a/b"  # the keys of the second lock are foreign to the first
TTL_SECONDS = 4
TIMEOUT_SECONDS = 2.0
PATIENCE_SECONDS = 0.0, 0.3, 60.0, 60.0, 60.0
HOLD_SECONDS = 0.0, 0.02, 0.1, 0.1, 0.6
BREAK_SECONDS = 0.5  # from the loss of a frame to the end of its connection
DEATHS = 0.02  # the share of holders that never release


class NewReader(_Reader):
    _who_is_ahead = Contender._who_is_ahead  # the product's choice is random, and does not come from the seed


class OldReader(NewReader):
    wait_for_turn, _claim = Contender.wait_for_turn, Contender._claim


PLACES = {
    "watches": {PLAIN: Contender, READER: OldReader, WRITER: Contender},
    "WAIT": {PLAIN: Turn, READER: NewReader, WRITER: Turn},
}


class Process:
    """One client, and the threads that carry out steps with it, as `lowlevel.run()` does."""

    def __init__(self, workload: Workload, rng: Random) -> None:
        self._schedule = workload.cluster.schedule
        self._client = Client(workload.cluster, rng, self._look)
        self._watching: dict[Watch, Callable[[bool], None]] = {}
        self._counts, memory = workload.cluster.trace.counts, workload.cluster.network.memory
        self._route, memory.route = memory.route, self._pass_on

    def run(self, steps: Steps[None], outcome: Any = None, error: Exception | None = None) -> None:
        try:
            step = steps.throw(error) if error else steps.send(outcome)
        except StopIteration:
            return
        self._carry_out(step, steps)

    def _carry_out(self, step: Any, steps: Steps[None]) -> None:
        now = self._schedule.now
        if isinstance(step, Sleep):
            self._schedule.after(step.seconds, partial(self.run, steps))
            return
        if isinstance(step, Change):
            self._watch(step, steps)
        else:
            step.call.deadline, step.call.callback = now + step.timeout_seconds, partial(self._on_end, steps)
            self._client.core.submit(step.call, now)
        self._schedule.after(0.0, self._client.turn)  # so the calls of one moment share a frame

    def _on_end(self, steps: Steps[None], call: Call) -> None:
        self._schedule.after(0.0, partial(self.run, steps, None if call.error else call.value, call.error))

    def _pass_on(self, frame: MemoryFrame) -> None:
        """TCP loses nothing on a connection that lasts, and a call with a far deadline relies on that."""
        lost = self._counts["frame lost"]
        self._route(frame)
        if self._counts["frame lost"] > lost and frame.plane in ("request", "reply"):
            for number, found in self._client.wire.connections.items():
                if found.socket and found.socket.name in (frame.source, frame.destination):
                    self._schedule.after(BREAK_SECONDS, partial(self._break, number))

    def _break(self, connection: int) -> None:
        if connection in self._client.wire.connections:
            self._client.on_lost(connection)
            self._client.turn()

    def _watch(self, change: Change, steps: Steps[None]) -> None:
        watch = Watch(change.key, b"", change.start_revision, progress=False, puts=change.puts)

        def end(has_come: bool) -> None:
            if self._watching.pop(watch, None):
                self._client.watches.cancel(watch)
                self._schedule.after(0.0, partial(self.run, steps, has_come))

        self._watching[watch] = end
        self._client.watches.start(watch, self._schedule.now)
        self._schedule.after(change.wait_seconds, partial(end, False))

    def _look(self) -> None:
        for watch, end in list(self._watching.items()):
            batch = self._client.watches.take(watch, self._schedule.now)
            if batch is not None or watch.phase is WatchPhase.ENDED:
                end(batch is not None)


class Lease(BaseLease):
    """What a place needs of a lease, by the simulated clock."""

    _is_patient = False  # in place of the property

    def __init__(self, attempt: Attempt, now: Callable[[], float], *, is_patient: bool) -> None:
        self._attempt, self._now = attempt, now
        self.id, self._is_patient, self.is_kept = attempt.lease, is_patient, True

    def remaining(self) -> float:
        return max(0.0, self._attempt.valid_until - self._now()) if self.is_kept else 0.0

    def _call_on_lost(self) -> None:
        pass

    def keep(self) -> Steps[None]:
        yield Sleep(TTL_SECONDS / 4)
        while self.is_kept:
            asked_at = self._now()
            with suppress(AssentError):
                if any((yield Ask(keep_alive_call([self.id]), TIMEOUT_SECONDS)).ttls):
                    self._attempt.renewed(asked_at, TTL_SECONDS)
                else:
                    self.is_kept = self._is_patient = False
            yield Sleep(max(0.0, asked_at + TTL_SECONDS / 4 - self._now()))


class Program:
    """Takes one lock after the other, as a plain holder, a reader or a writer. Owned by the workload."""

    def __init__(self, workload: Workload, judge: Judge, process: Process, way: str, rng: Random) -> None:
        self._workload, self._judge, self._process, self._rng = workload, judge, process, rng
        self._schedule = workload.cluster.schedule
        self.way = way
        self.pending = False  # an attempt is under way
        self.turns = 0

    def begin(self) -> None:
        self._process.run(self._live())

    def _live(self) -> Steps[None]:
        while not self._workload.is_closing:
            self.pending = True
            folder = self._rng.choice([PLAIN, READER, READER, WRITER])
            attempt = Attempt(self.way, self._rng.choice(NAMES), folder)
            try:
                yield from self._attempt(attempt)
            except AssentError as error:
                if not (isinstance(error, LeaseNotFound) or is_outage(error)):
                    raise
            self.pending = False
            yield Sleep(self._rng.expovariate(1 / 0.2))

    def _attempt(self, attempt: Attempt) -> Steps[None]:
        asked_at, is_dead = self._schedule.now, False
        attempt.lease = (yield Ask(grant_call(TTL_SECONDS), TIMEOUT_SECONDS)).id
        attempt.renewed(asked_at, TTL_SECONDS)
        lease = Lease(attempt, lambda: self._schedule.now, is_patient=self._rng.random() < 0.7)
        self._process.run(lease.keep())
        self._judge.waiting.append(attempt)
        try:
            if (yield from self._acquire(attempt, lease)):
                self.turns += 1
                self._judge.enter(attempt)
                yield Sleep(self._rng.choice(HOLD_SECONDS))
                is_dead = self._rng.random() < DEATHS
        finally:
            lease.is_kept = False
            if not is_dead:
                self._judge.leave(attempt)
        if not is_dead:
            yield Ask(revoke_call(attempt.lease), TTL_SECONDS)

    def _acquire(self, attempt: Attempt, lease: Lease) -> Steps[bool]:
        queue = attempt.name + FOLDERS[attempt.folder][:-1]
        place = PLACES[self.way][attempt.folder](queue, b"", lease, TIMEOUT_SECONDS, attempt.name)
        until = self._schedule.now + self._rng.choice(PATIENCE_SECONDS)
        try:
            yield from place.wait_for_turn(
                lambda: 0.0 if self._workload.is_closing else max(0.0, until - self._schedule.now)
            )
        except HeldByAnother:
            self._workload.cluster.trace.counts["lock given up"] += 1
            return False
        except NotHeld:
            attempt.token = place.token
            if lease.remaining():
                self._judge.check_loss(attempt)
            return False
        attempt.token = place.token
        self._judge.check_turn(attempt, place.revision)
        return True
