"""A worker that speaks JSON, and follows the reference's rules for `take`, `work` and `done`.

Where the cluster has users, it is the guest, whose right comes and goes.
"""

from collections.abc import Generator
from random import Random

from tests.simulator.locks.judge import Attempt
from tests.simulator.locks.programs import HOLD_SECONDS, TTL_SECONDS
from tests.simulator.plain.asker import Asker, Fields, Request
from tests.simulator.plain.followers import GUEST_KEY
from tests.simulator.recipes.judges import QUEUE, RESULTS, HoldJudge
from tests.simulator.tracing import Violation
from tests.simulator.workload import Workload

type Talk[Result] = Generator[Fields | float, Fields, Result]  # yields a request, or the seconds of a pause

ROUNDS = 12  # with one lease
PAUSE_SECONDS = 0.2
FORBIDDEN = "/forbidden"  # beyond the guest's right
ERRORS = {
    "keep_alive": ("lease_not_found",),
    "revoke_lease": ("lease_not_found",),
    "enqueue": ("space_exceeded",),
    "take": ("lease_not_found", "queue_empty", "job_pending", "job_held"),
    "work": ("lease_not_found",),
    "done": ("job_lost", "space_exceeded"),
}
FAILURES = {}, {"delay_ms": 300}, {"is_attempt": False}, {"attempts": 1, "error": "failed"}


class JsonWorker(Asker):
    """Also puts jobs. Owned by the workload."""

    def __init__(self, workload: Workload, judge: HoldJudge, rng: Random) -> None:
        self._is_guest = workload.cluster.swarm.has_users
        super().__init__(workload, "json worker", rng, GUEST_KEY * self._is_guest)
        self._judge, self._counts = judge, workload.cluster.trace.counts
        self._talk: Talk[None] | None = None
        self._session, self._sequence = "", 0
        self._ends: list[Fields] = []  # for the next `work`
        self.served = 0

    def begin(self) -> None:
        if self._talk is None:
            self._talk = self._live()
            self._go_on(None)

    def _go_on(self, answer: Fields | None) -> None:
        step = self._talk.send(answer)
        if self._workload.is_closing:
            return
        if isinstance(step, dict):
            self._ask(step, self._go_on, *ERRORS.get(step["op"], ()), *["permission_denied"] * self._is_guest)
        else:
            self._schedule.after(step, lambda: self._go_on(None))

    def _check_late(self, request: Request, answer: Fields) -> None:
        """A repeated `work` tells of the jobs and claims as they are by then."""
        if request.fields["op"] == "work" and answer["ok"] and request.answer["ok"]:
            answer |= {name: request.answer[name] for name in ("jobs", "claims")}
        super()._check_late(request, answer)

    def _write(self, operation: str, **fields: object) -> Talk[Fields]:
        self._sequence += 1
        head = {"session": self._session, "sequence": self._sequence, "oldest_open": self._sequence}
        answer = yield {"op": operation, "name": QUEUE.decode(), **head, **fields}
        self._counts[f"recipe JSON {operation} {answer.get('error', 'ok')}"] += 1
        return answer

    def _live(self) -> Talk[None]:
        while self._model.version < 7 or (self._is_guest and not self._model.guest.key_number):
            yield PAUSE_SECONDS
        self._session = (yield {"op": "open_session"})["session"]
        while True:
            lease, self._ends = Attempt(self.name, QUEUE, 0), []
            lease.lease = (yield {"op": "grant_lease", "ttl": TTL_SECONDS})["lease"]
            for _ in range(ROUNDS):
                asked_at = self._schedule.now
                if not (yield {"op": "keep_alive", "lease": lease.lease})["ok"]:
                    break
                lease.renewed(asked_at, TTL_SECONDS)
                yield from self._round(lease)
            yield {"op": "revoke_lease", "lease": lease.lease}

    def _round(self, lease: Attempt) -> Talk[None]:
        mine = {"name": QUEUE.decode(), "lease": lease.lease}
        if self._rng.random() < 0.3 and (answer := (yield from self._write("enqueue", value="job")))["ok"]:
            self._judge.put.add(answer["job"].encode())
        if self._rng.random() < 0.2:  # it has no session, so a late copy may claim a job that nobody knows
            answer = yield {"op": "take", **mine}
            yield from self._handle(lease, [answer] * answer["ok"])
            return
        self._judge.maybe_done.update(end["job"].encode() for end in self._ends if end["op"] == "done")
        count = self._rng.choice([1, 4])
        answer = yield from self._write("work", lease=lease.lease, count=count, joins=True, ends=self._ends)
        if not answer["ok"]:
            yield PAUSE_SECONDS
            return
        self._note_batch(answer)
        yield from self._handle(lease, answer["jobs"])
        if answer["place"] and not self._ends:
            yield {"op": "await_job", **mine, "place": answer["place"], "wait": 1}

    def _note_batch(self, answer: Fields) -> None:
        for end, was_held in zip(self._ends, answer["ended"]):
            if end["op"] == "done":
                self._note_done(end["job"], was_held, has_result=False)
        self._ends = self._ends[len(answer["ended"]) :]
        known = {(each["job"], each["token"]) for each in (*self._ends, *answer["jobs"])}
        for claim in answer["claims"]:
            if (claim["job"], claim["token"]) not in known:
                self._counts["recipe unknown claim given back"] += 1
                self._ends.append({"op": "fail", "is_attempt": False, **claim})

    def _handle(self, lease: Attempt, jobs: list[Fields]) -> Talk[None]:
        holds = [Attempt(self.name, QUEUE, 0, lease.lease, job["token"], lease.valid_until) for job in jobs]
        for hold, job in zip(holds, jobs):
            self._judge.enter(hold, job["job"].encode(), 1)
        yield self._rng.choice(HOLD_SECONDS)
        for hold, job in zip(holds, jobs):
            self._judge.leave(hold)
            claim, ending = {"job": job["job"], "token": job["token"]}, self._rng.random()
            if ending < 0.4:
                self._ends.append({"op": "done", **claim})
            elif ending < 0.6 or not (yield from self._end_with_result(lease, claim)):
                self._ends.append({"op": "fail", **claim, **self._rng.choice(FAILURES)})

    def _end_with_result(self, lease: Attempt, claim: Fields) -> Talk[bool]:
        """Returns False if the job is still held."""
        then = [{"op": "put", "key": RESULTS.decode() + claim["job"], "value": "r" * 400, "ttl": TTL_SECONDS}]
        if is_forbidden := self._is_guest and self._rng.random() < 0.3:
            then.append({"op": "put", "key": FORBIDDEN, "value": ""})
        self._judge.maybe_done[claim["job"].encode()] += 1
        answer = yield from self._write("done", lease=lease.lease, then=then, **claim)
        if is_forbidden and answer["ok"]:
            raise Violation(f"the guest has written {FORBIDDEN} with the end of a job")
        self._note_done(claim["job"], answer["ok"], has_result=True)
        return answer["ok"] or answer["error"] == "job_lost"

    def _note_done(self, job: str, is_done: bool, *, has_result: bool) -> None:
        self._judge.maybe_done[job.encode()] -= 1
        if is_done:
            self._judge.note_done(job.encode(), has_result=has_result)
            self._counts["recipe job done in JSON"] += 1
            self.served += 1
