"""Contenders that speak JSON and follow the reference's rules for `lock`, and a guest who waits with them."""

from functools import partial
from random import Random

from tests.simulator.locks.judge import Attempt, Judge
from tests.simulator.locks.programs import HOLD_SECONDS, NAMES, PATIENCE_SECONDS, TTL_SECONDS
from tests.simulator.plain.asker import Asker, Fields
from tests.simulator.plain.followers import GUEST_KEY
from tests.simulator.tracing import Violation
from tests.simulator.workload import Workload
from tests.unit.kvstore.state_machine.plain_locks import PLAIN, key_in

ENDS = "lock_pending", "lock_lost", "lease_not_found"


class JsonContender(Asker):
    """Has no session, and renews between its requests. Owned by the workload."""

    way = "JSON"

    def __init__(self, workload: Workload, judge: Judge, name: str, rng: Random) -> None:
        super().__init__(workload, name, rng)
        self._judge = judge
        self._attempt: Attempt | None = None
        self._until = 0.0
        self.turns = 0

    def begin(self) -> None:
        if self._attempt is None and not self.pending and not self._workload.is_closing:
            self._attempt = Attempt(self.way, self._rng.choice(NAMES), PLAIN)
            self._until = self._schedule.now + self._rng.choice(PATIENCE_SECONDS)
            self._ask({"op": "grant_lease", "ttl": TTL_SECONDS}, partial(self._on_lease, self._schedule.now))

    def _on_lease(self, asked_at: float, answer: Fields) -> None:
        """Takes the answer to a grant or a renewal."""
        attempt = self._attempt
        if not answer["ok"]:
            self._release()
            return
        if not attempt.lease:
            attempt.lease = answer["lease"]
            self._judge.waiting.append(attempt)
        attempt.renewed(asked_at, TTL_SECONDS)
        request = {"op": "lock", "name": attempt.name.decode(), "lease": attempt.lease}
        request["wait"] = int(self._schedule.now < self._until)
        self._ask(request | ({"token": attempt.token} if attempt.token else {}), self._on_lock, *ENDS)

    def _on_lock(self, answer: Fields) -> None:
        attempt, now = self._attempt, self._schedule.now
        if "token" not in answer:
            self._judge.check_loss(attempt)
            self._release()
            return
        key = key_in(attempt.name, PLAIN, attempt.lease).decode()
        if answer["key"] != key or attempt.token not in (0, answer["token"]):
            raise Violation(f"{attempt} is told of another place: {answer}")
        attempt.token = answer["token"]
        if answer["ok"]:
            self.turns += 1
            self._judge.check_turn(attempt, answer["revision"])
            self._judge.enter(attempt)
            self._schedule.after(self._rng.choice(HOLD_SECONDS), self._release)
        elif now < self._until and not self._workload.is_closing:
            renewal = {"op": "keep_alive", "lease": attempt.lease}
            self._ask(renewal, partial(self._on_lease, now), "lease_not_found")
        else:
            self._release()

    def _release(self) -> None:
        attempt, self._attempt = self._attempt, None
        self._judge.leave(attempt)
        self._ask({"op": "revoke_lease", "lease": attempt.lease}, lambda _: None, "lease_not_found")


class Guest(Asker):
    """Waits for the turns of others, while its right to read comes and goes. Owned by the workload."""

    def __init__(self, workload: Workload, judge: Judge, rng: Random) -> None:
        super().__init__(workload, "guest", rng, GUEST_KEY)
        self._judge = judge

    def begin(self) -> None:
        if self._workload.is_closing:
            return
        for attempt in reversed(self._judge.waiting):
            if record := self._model.now(key_in(attempt.name, PLAIN, attempt.lease)):
                own = Attempt(self.name, attempt.name, PLAIN, attempt.lease, record[2])
                request = {"op": "lock", "name": own.name.decode(), "lease": own.lease, "token": own.token}
                self._ask(request | {"wait": 3}, partial(self._on_lock, own), "permission_denied", *ENDS)
                return
        self._schedule.after(0.05, self.begin)

    def _on_lock(self, attempt: Attempt, answer: Fields) -> None:
        if answer["ok"]:
            self._judge.check_turn(attempt, answer["revision"])
        elif answer["error"] == "lock_lost":
            self._judge.check_loss(attempt)
