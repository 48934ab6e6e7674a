"""Programs that use recipes through the Python client's core, and the steps of its claims and slots."""

import math
from collections.abc import Callable
from functools import partial
from random import Random
from typing import Any

from kvstore.client.engine.core import ClientCore
from kvstore.client.errors import HeldByAnother, NotHeld, is_outage
from kvstore.client.ops import kv
from kvstore.client.ops.call import Call
from kvstore.client.ops.leases import grant_call, revoke_call
from kvstore.client.ops.recipes import recipe_call
from kvstore.client.steps import Ask, Begin, Finish, Send, Sleep, Steps
from kvstore.errors import AssentError, LeaseNotFound, SpaceExceeded, UpgradeNeeded
from kvstore.recipes.queue_claim import Claim, Outcome
from kvstore.recipes.semaphore import Slot
from tests.simulator.locks.judge import Attempt
from tests.simulator.locks.programs import DEATHS, HOLD_SECONDS, TIMEOUT_SECONDS, TTL_SECONDS, Lease, Process
from tests.simulator.recipes.judges import (
    COUNTER,
    QUEUE,
    SEMAPHORE,
    SLOTS,
    CounterJudge,
    HoldJudge,
    Limit,
    RateJudge,
)
from tests.simulator.workload import Workload
from tests.unit.kvstore.state_machine.recipes import recipe_log as make
from tests.unit.kvstore.state_machine.recipes.plain_recipes import BACK, DEAD, DONE, LATER, UNSEEN
from tests.unit.kvstore.state_machine.transaction_log import compare

LIMITS = Limit(b"/r/one", 1, 700), Limit(b"/r/three", 3, 1000), Limit(b"/r/three", 3, 1000)
PATIENCE_SECONDS = 0.0, 0.3, 60.0, 60.0, 60.0


class Sender(Process):
    """Also carries out the steps that send calls ahead, and plain calls."""

    @property
    def lowlevel(self) -> ClientCore:
        """A slot looks for the cluster version in the links."""
        return self._client.core

    def _carry_out(self, step: Any, steps: Steps[None]) -> None:
        if isinstance(step, Send):
            self._schedule.after(0.0, partial(self.run, steps, self._sent(step.calls, step.timeout_seconds)))
        elif isinstance(step, Begin):
            step.call.endpoint = step.endpoint
            self._schedule.after(
                0.0, partial(self.run, steps, *self._sent([step.call], step.timeout_seconds))
            )
        elif isinstance(step, Finish):
            step.begun(partial(self._on_end, steps))
        elif isinstance(step, Ask) and step.timeout_seconds is None:
            super()._carry_out(Ask(step.call, TIMEOUT_SECONDS), steps)
        else:
            super()._carry_out(Ask(step, TIMEOUT_SECONDS) if isinstance(step, Call) else step, steps)

    def _sent(self, calls: list[Call], seconds: float | None) -> list[Callable[..., None]]:
        """Returns for each call a function that takes the callback of its end."""
        now, ended = self._schedule.now, []
        for call in calls:
            call.deadline, call.callback = now + (seconds or TIMEOUT_SECONDS), ended.append
            self._client.core.submit(call, now)
        self._schedule.after(0.0, self._client.turn)

        def follow(call: Call, callback: Callable[[Call], None]) -> None:
            if call in ended:
                callback(call)
            else:
                call.callback = callback

        return [partial(follow, call) for call in calls]


def ask(command: make.Command) -> Steps[Any]:
    """Returns the revision and the fields of the result."""
    return (yield Ask(recipe_call(*command), TIMEOUT_SECONDS))[1:]


class Program:
    """Does one thing again and again, once the cluster has recipes. Owned by the workload."""

    rest_seconds, version = 0.3, 6  # the cluster version that it needs

    def __init__(self, workload: Workload, process: Sender, judge: Any, rng: Random) -> None:
        self._workload, self._process, self._judge, self._rng = workload, process, judge, rng
        self._schedule, self._counts = workload.cluster.schedule, workload.cluster.trace.counts
        self._model = workload.oracles.model
        self.pending = False
        self.served = 0

    def begin(self) -> None:
        self._process.run(self._live())

    def _live(self) -> Steps[None]:
        while not self._workload.is_closing:
            self.pending = True
            try:
                if self._model.version >= self.version and (outcome := (yield from self._act())):
                    self._counts[f"recipe {outcome}"] += 1
                    self.served += 1
            except AssentError as error:
                # A disk may be full, and a node that lags does not know the version yet.
                if not (isinstance(error, LeaseNotFound | SpaceExceeded | UpgradeNeeded) or is_outage(error)):
                    raise
            self.pending = False
            yield Sleep(self._rng.expovariate(1 / self.rest_seconds))

    def _act(self) -> Steps[str]:
        """Returns what has come of it, or nothing if the program was not served."""
        raise NotImplementedError("each subclass sends its own recipe's commands")


class Adder(Program):
    _judge: CounterJudge

    def _act(self) -> Steps[str]:
        self._judge.begun += 1
        known = max(self._judge.sums, default=0)
        self._judge.check(int((yield from ask(make.add(COUNTER)))[1]), known)
        return "added"


class Expiring(Program):
    """The oracles see whether each lease ends with its key."""

    def _act(self) -> Steps[str]:
        key = self._rng.choice([b"/r/ttl/a", b"/r/ttl/b"])
        if self._rng.random() < 0.3:
            yield Ask(kv.delete_call(key, b"", False), TIMEOUT_SECONDS)
            return "key with a TTL deleted"
        when = self._rng.choice([(), [compare("version", key, "=", 0)]])
        return "put with a TTL" if (yield from ask(make.put_ttl(key, ttl=TTL_SECONDS, when=when)))[1] else ""


class Limited(Program):
    _judge: RateJudge
    rest_seconds = 0.15

    def _act(self) -> Steps[str]:
        limit, wait_ms = self._rng.choice(LIMITS), self._rng.choice([0, 0, 0, 2000])
        asked_at, steps_back = self._schedule.now, self._model.steps_back
        revision, turn_ms, after_ms = yield from ask(make.rate(*limit, wait_ms))
        if not turn_ms:
            self._judge.check_refusal(limit, asked_at, wait_ms, revision, after_ms)
            return "turn refused"
        turn = self._judge.granted(limit, asked_at, steps_back, turn_ms, after_ms)
        if self._rng.random() < 0.2:
            yield from ask(make.rate(*limit, 0, turn_ms, takes=0))
            return "turn given back"
        self._judge.turns.setdefault(limit, []).append(turn)
        return "turn"


class Producer(Program):
    _judge: HoldJudge
    rest_seconds = 0.7

    def _act(self) -> Steps[str]:
        rng = self._rng
        values = [bytes(rng.choice([3, 300])) for _ in range(rng.choice([1, 3, 6]))]
        options = {"priority": rng.choice([1, 100]), "delay_ms": rng.choice([0, 0, 400])}
        once = rng.choice([b"", b"", b"mark"])
        _, is_new, ids = yield from ask(make.enqueue(*values, name=QUEUE, once=once, once_ms=2000, **options))
        self._judge.put.update(ids)
        return "jobs put" if is_new else "jobs put before"


class Holder(Program):
    """Waits with a lease of its own. Some die as holders, and never end it."""

    _judge: HoldJudge
    rest_seconds = 0.1
    line: tuple[bytes, int]  # the name and size in a PLACE

    def _act(self) -> Steps[str]:
        attempt, asked_at = Attempt(type(self).__name__, *self.line), self._schedule.now
        attempt.lease = (yield Ask(grant_call(TTL_SECONDS), TIMEOUT_SECONDS)).id
        attempt.renewed(asked_at, TTL_SECONDS)
        lease = Lease(attempt, lambda: self._schedule.now, is_patient=self._rng.random() < 0.7)
        until, outcome = self._schedule.now + self._rng.choice(PATIENCE_SECONDS), ""

        def seconds_left() -> float:
            return 0.0 if self._workload.is_closing else max(0.0, until - self._schedule.now)

        self._process.run(lease.keep())
        self._judge.waiting.append(attempt)
        try:
            outcome = yield from self._hold(attempt, lease, seconds_left)
        except HeldByAnother, NotHeld:
            self._counts["recipe wait given up"] += 1
        finally:
            lease.is_kept = False
            if outcome != "holder died":
                self._judge.leave(attempt)
        if outcome not in ("holder died", "job done"):
            yield Ask(revoke_call(attempt.lease), TTL_SECONDS)
        return outcome

    def _hold(self, attempt: Attempt, lease: Lease, seconds_left: Callable[[], float]) -> Steps[str]:
        raise NotImplementedError("a subclass holds either a slot or a job")

    def _survives(self) -> Steps[bool]:
        yield Sleep(self._rng.choice(HOLD_SECONDS))
        return self._rng.random() >= DEATHS


class Contender(Holder):
    line = SEMAPHORE, SLOTS

    def _hold(self, attempt: Attempt, lease: Lease, seconds_left: Callable[[], float]) -> Steps[str]:
        slot = Slot(SEMAPHORE, b"", lease, TIMEOUT_SECONDS, size=SLOTS)
        yield from slot.wait_for_turn(seconds_left)
        attempt.token = slot.token
        self._judge.check_slot(attempt, slot.revision)
        self._judge.enter(attempt, SEMAPHORE, SLOTS)
        return "slot held" if (yield from self._survives()) else "holder died"


class Worker(Holder):
    line = QUEUE, 0

    def _hold(self, attempt: Attempt, lease: Lease, seconds_left: Callable[[], float]) -> Steps[str]:
        claim = Claim(QUEUE, b"", lease, TIMEOUT_SECONDS, joins=seconds_left() > 0, last=math.inf)
        yield from claim.wait_for_turn(seconds_left)
        self._judge.enter(attempt, claim.taken.id, 1)
        if not (yield from self._survives()):
            return "holder died"
        self._judge.leave(attempt)
        how = self._rng.choice([*[DONE] * 8, BACK, UNSEEN, LATER, LATER, DEAD])
        try:
            was_held = yield from claim.finish(
                Outcome(how, 300, "failed"), TIMEOUT_SECONDS, ends_lease=how == DONE
            )
        except AssentError:
            self._judge.maybe_done[claim.taken.id] += how == DONE
            raise
        if was_held and how == DONE:
            self._judge.note_done(claim.taken.id)
            return "job done"
        return "job not done" if was_held else "job lost"
