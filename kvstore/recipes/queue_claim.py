"""A worker that waits in line for a job, and then its claim on that job.

May know: the line of the client's locks, and steps. A worker that waits has the key `<name>/takers/<lease>`.
The node keeps its request until there are as many free jobs as workers up to it, so a new job wakes one.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from kvstore.base.codes import DONE_WITH, FINISH, TAKE
from kvstore.client.errors import HeldByAnother, NotHeld
from kvstore.client.locks.line import KeptLease, Turn
from kvstore.client.logger import client_log
from kvstore.client.ops.call import Call
from kvstore.client.ops.recipes import decided, recipe_call
from kvstore.client.ops.txn import Compare, Operation
from kvstore.client.steps import Ask, Finish, Send, Steps
from kvstore.errors import AssentError, LeaseNotFound, MaybeApplied, SpaceExceeded
from kvstore.protocol import recipes
from kvstore.protocol.locks import WAITING, line_of, place_body
from kvstore.protocol.recipes import CLAIM
from kvstore.recipes.recipe_base import commit

_STALL_MS: Final = 10_000  # how long a free job lies if the first in line was killed
_UNDO_SECONDS: Final = 2.0  # for the request that takes back the attempt of an unused claim


class Taken(NamedTuple):
    """A job as a take returns it."""

    id: bytes
    value: bytes
    attempt: int
    death: bytes  # the note about a dead job


class Outcome(NamedTuple):
    """How a claim ends, as FINISH has it."""

    how: int
    amount: int = 0
    error: str = ""

    @classmethod
    def dead(cls, attempts: int, error: str) -> Outcome:
        text = error[: recipes.MAX_ERROR_CHARACTERS].encode(errors="replace").decode()
        return cls(recipes.DEAD, max(0, min(attempts, recipes.MAX_SPAN_MS)), text)

    def log(self, claim: bytes) -> None:
        """Tells of a job that has died."""
        if self.how == recipes.DEAD:
            key = claim.removesuffix(CLAIM)
            client_log().warning("event=job_dead key=%r attempts=%d error=%r", key, self.amount, self.error)


class Claim(Turn):
    is_in_line = False  # only while no job is free
    taken: Taken  # once a job is claimed
    began_full = False  # its last attempt began in a full store, so not by its own doing

    def __init__(
        self, name: bytes, value: bytes, lease: KeptLease, timeout_seconds: float, *, joins: bool, last: float
    ) -> None:
        """`last` is the number of a job's last attempt."""
        super().__init__(line_of(name, 0), value, lease, timeout_seconds)
        self._name, self._joins, self._last = name, joins, last

    def first_calls(self) -> list[Call]:
        return [self._take_call()]

    def undo_call(self) -> Call:
        return recipe_call(FINISH, self._name, self._lease.id, 0, recipes.UNSEEN, 0, "", 0)

    def _take_call(self) -> Call:
        return recipe_call(TAKE, self._name, self._lease.id, int(self._joins))

    def _question(self, wait_ms: int) -> bytes:
        return place_body(self._name, 0, self._lease.id, self.token, min(wait_ms, _STALL_MS))

    def wait_for_turn(self, seconds_left: Callable[[], float]) -> Steps[None]:
        """Only a take that finds no free job may say that there is none."""
        while (state := (yield from self._take(seconds_left))) != recipes.TAKEN:
            if state == recipes.NO_JOB:
                if seconds_left() <= 0 or not self._joins:
                    raise HeldByAnother(self._name)
                while (left := seconds_left()) > 0 and not (yield from self.wait_for_job(left)):
                    pass

    def wait_for_job(self, seconds: float) -> Steps[bool]:
        """Asks the node once. Returns whether a take may find a job now. Raises NotHeld without a place."""
        return (yield from self._ask_for_place(seconds)) != WAITING

    def _take(self, seconds_left: Callable[[], float]) -> Steps[int]:
        """A take that was sent ahead may have overtaken its grant, or lacked time, so it is repeated."""
        try:
            result = None
            if self._begun:
                with suppress(AssentError):
                    result = yield Finish(self._begun.pop())
            result = result or (yield from decided(self._take_call, self._answer_seconds(seconds_left())))
            _, self.revision, state, self.token, *job = result
            if not job:
                return int(state)
            self.taken = Taken(*job[:4])
            self.key = self._name + b"/jobs/" + self.taken.id + CLAIM
            if self.taken.attempt == self._last:
                self.began_full = yield from is_store_full(self._name)
        except LeaseNotFound:
            raise NotHeld(self.key) from None
        except GeneratorExit:  # nobody carries out steps any more
            raise
        except BaseException as error:
            # The claim may have been made, but the program never sees the job.
            if isinstance(error, MaybeApplied) or not isinstance(error, AssentError | ValueError):
                with suppress(AssentError):
                    yield Ask(self.undo_call(), _UNDO_SECONDS)
            raise
        return recipes.TAKEN  # also if the lease had it, since no other worker has this lease

    def finish(self, outcome: Outcome, seconds: float | None, *, ends_lease: bool) -> Steps[bool]:
        """Returns False if the claim was gone."""
        arguments = self._name, self._lease.id, self.token, *outcome, int(ends_lease)
        if was_held := (yield from self._end(partial(recipe_call, FINISH, *arguments), seconds, ends_lease)):
            outcome.log(self.key)
        return was_held

    def finish_with(self, writes: bytes, seconds: float) -> Steps[bool]:
        """As finish(), for a job that is done. After a refusal, the claim stays."""
        arguments = self._name, self._lease.id, self.taken.id, self.token, 1, writes
        return self._end(
            partial(recipe_call, DONE_WITH, *arguments), seconds, True, version=recipes.WORKERS_VERSION
        )

    def _end(
        self,
        make_call: Callable[[], Call],
        seconds: float | None,
        ends_lease: bool,
        *,
        version: int = 0,
    ) -> Steps[bool]:
        """Goes on if the worker is cancelled, whose work is over.

        The end of the claim's key is the worker's own doing, so it counts as no loss.
        """
        self.is_ending |= ends_lease
        try:
            [begun] = yield Send([make_call()], seconds)
            was_held: bool = (yield from decided(make_call, seconds, begun, version=version))[2]
            self.has_ended |= was_held and ends_lease
        finally:
            if ends_lease:
                self.is_ending = self.has_ended
        return was_held

    def pass_up(self, seconds: float | None = None) -> Steps[None]:
        """Gives the attempt back, or the job could die without having run."""
        yield from self.finish(Outcome(recipes.UNSEEN), seconds, ends_lease=True)


def is_store_full(name: bytes) -> Steps[bool]:
    """A full store refuses a put even in a branch that is not taken. So this makes no revision."""
    key = name + b"/jobs/"
    try:
        yield from commit((Compare.exists(key), Compare.is_absent(key)), (Operation.put(key, b""),))
    except AssentError as error:
        return type(error) is SpaceExceeded
    return False
