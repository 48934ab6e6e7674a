"""A queue of jobs for any number of workers.

May know: the queue of the client's locks, steps and transactions. The keys are:

- `<name>/jobs/<priority>-<revision>-<number>-<chance>`: a job. The priority has three decimal digits. The
  revision is one that the store had before the put, so a job sorts after all jobs put before it.
- `<that key>/claim`: has the lease of the worker that does the job. It sorts right after the job. So the
  first free job is found by reading the keys in order.
- `<name>/takers/<lease>`: a worker that waits for a job. Only the first of them watches the jobs. So a new
  job wakes one worker.

A job is deleted when it is done. If the claim ends first, the job is free again. So each job is done at
least once, and a job may be done twice.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable
from itertools import pairwise
from typing import TYPE_CHECKING, Any, Final

from kvstore.client.arguments import check_function, check_seconds, wrong
from kvstore.client.errors import HeldByAnother, NotHeld
from kvstore.client.locks.queue import KeptLease, Place
from kvstore.client.ops import kv
from kvstore.client.ops.txn import Compare, Operation, Tree, TxnResult, transaction_call
from kvstore.client.results import KeyValue, RangeResult
from kvstore.client.steps import Ask, Change, Steps
from kvstore.errors import LeaseNotFound, NotApplied
from kvstore.recipes.lease_holding_base import Held, new_lock
from kvstore.recipes.recipe_base import Do, Face, Recipe, both_faces, commit

if TYPE_CHECKING:
    from kvstore.client.aio.client import AsyncClient
    from kvstore.client.blocking.client import Client

MOST_PRIORITY: Final = 999
_PAGE_KEYS: Final = 100
_CLAIM: Final = b"/claim"


class QueueEmpty(NotApplied):
    """There was no free job in the queue `name` for the whole time that a worker waited."""

    __slots__ = ("name",)

    def __init__(self, name: bytes) -> None:
        super().__init__(f"{name.decode(errors='replace')} has no free job")
        self.name = name


class Queue(Recipe[Face]):
    """Jobs, each of which is done at least once: `with queue.take() as job: …`.

    The job of a worker that is killed becomes free after `ttl_seconds`.
    """

    def __init__(self, client: Face, name: str | bytes, *, ttl_seconds: float = 10.0) -> None:
        super().__init__(client, name)
        check_seconds("ttl_seconds", ttl_seconds)
        self._ttl_seconds = ttl_seconds

    @both_faces
    def put(self, *values: str | bytes, priority: int = 100) -> Steps[None]:
        """Adds a job for each value, all or none. Jobs with a lower `priority`, from 0 to 999, come first.

        After an error of the kind MaybeApplied, nobody knows whether they were added.
        """
        if type(priority) is not int or not 0 <= priority <= MOST_PRIORITY:
            raise ValueError(wrong("priority", priority, f"a whole number from 0 to {MOST_PRIORITY}"))
        now = (yield from commit((), (Operation.get(self._name),))).revision
        chance = secrets.token_hex(8).encode()
        yield from commit(
            (),
            tuple(
                Operation.put(
                    b"%s/jobs/%03d-%016x-%04x-%s" % (self._name, priority, now, number, chance), value
                )
                for number, value in enumerate(values)
            ),
        )

    @both_faces
    def take(
        self, *, wait_seconds: float = float("inf"), on_lost: Callable[[], None] | None = None
    ) -> Steps[Job[Face]]:
        """Waits for a free job, and claims it. Raises QueueEmpty after `wait_seconds`.

        `on_lost` is called when another worker may take the job, as for Client.lock().
        """
        check_function("on_lost", on_lost, may_be_awaited=False)
        held = new_lock(
            self._client,
            self._name,
            _Claim,
            is_handed_on=True,
            ttl_seconds=self._ttl_seconds,
            wait_seconds=wait_seconds,
            on_lost=on_lost,
        )
        try:
            yield Do(held.acquire)
        except HeldByAnother:
            raise QueueEmpty(self._name) from None
        return Job(self._client, held)


class Job(Held[Face]):
    """A job that one worker has claimed: `with job`, or done() and give_back().

    At the end of the block the job is done, or given back if an exception was raised. The body of an `async
    with` is cancelled if the claim is lost.
    """

    def __init__(self, client: Face, held: Any) -> None:
        job: KeyValue = held._place.job
        super().__init__(client, job.key, held)
        self.key = job.key
        self.value = job.value
        self.attempt = job.version - 1  # the first attempt is number 1
        self._is_over = False  # done, or given back

    @both_faces
    def done(self) -> Steps[None]:
        """Deletes the job. Raises NotHeld, and leaves it to others, if the claim was lost.

        After any other error, the job may still exist, and then another worker gets it.
        """
        try:
            yield from self._delete()
        finally:
            yield from self._end_claim()

    @both_faces
    def give_back(self) -> Steps[None]:
        """Lets another worker take the job now."""
        self._is_over = True
        yield from self._end_claim()

    def _delete(self) -> Steps[None]:
        deleted = yield from commit((self.is_held(),), (Operation.delete(self.key),))
        if not deleted.succeeded:
            raise NotHeld(self._held.key)
        self._is_over = True

    def _end_claim(self) -> Steps[None]:
        try:
            yield Do(self._held.release)
        except NotHeld:
            pass  # the job is deleted, or free already

    def __enter__(self: Job[Client]) -> Job[Client]:
        self._check_block(is_async=False)
        self._held.__enter__()
        return self

    def __exit__(self, kind: type[BaseException] | None, *raised: Any) -> None:
        """Raises NotHeld if the claim was lost before the job was deleted."""
        if kind is None and not self._is_over:
            try:
                self._client.lowlevel.run(self._delete())
            except BaseException as error:
                self._held.__exit__(type(error), error, error.__traceback__)
                raise
        try:
            self._held.__exit__(kind, *raised)
        except NotHeld:
            if not self._is_over:
                raise

    async def __aenter__(self: Job[AsyncClient]) -> Job[AsyncClient]:
        self._check_block(is_async=True)
        await self._held.__aenter__()
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *raised: Any) -> None:
        if kind is None and not self._is_over:
            try:
                await self._client.lowlevel.run(self._delete())
            except BaseException as error:
                # Raises NotHeld if the lost claim has cancelled the deletion.
                await self._held.__aexit__(type(error), error, error.__traceback__)
                raise
        try:
            await self._held.__aexit__(kind, *raised)
        except NotHeld:
            if not self._is_over:
                raise


class _Claim(Place):
    """A worker's place among those that wait for a job, and then its claim on a job."""

    job: KeyValue  # set once a job is claimed

    def __init__(self, name: bytes, value: bytes, lease: KeptLease, timeout_seconds: float) -> None:
        super().__init__(name + b"/takers", value, lease, timeout_seconds)
        self._jobs = name + b"/jobs/"

    def wait_for_turn(self, seconds_left: Callable[[], float]) -> Steps[None]:
        """Claims the first free job. If there is none, or another worker was faster, the worker first waits
        until it is at the head of the line."""
        if (yield from self._claim_free(seconds_left)):
            return
        yield from super().wait_for_turn(seconds_left)
        while not (yield from self._claim_free(seconds_left)):
            seconds = seconds_left()
            if seconds <= 0:
                raise HeldByAnother(self._jobs)
            yield Change(
                self._jobs,
                self.revision + 1,
                self._answer_seconds(seconds),
                min(seconds, self._lease.remaining()),
                is_prefix=True,
                puts=True,
            )

    def _claim_free(self, seconds_left: Callable[[], float]) -> Steps[bool]:
        """Claims the first free job. Returns False if there is none, or if another worker was faster."""
        free = yield from self._first_free(seconds_left)
        if free is None:
            return False
        claim = free + _CLAIM
        tree = Tree(
            (Compare.exists(free), Compare.is_absent(claim)),
            (
                Operation.put(free, b"", ignore_value=True),  # its version counts the attempts
                Operation.put(claim, self._value, lease=self._lease.id),
                Operation.delete(self.key),  # wakes the next one that waits
                Operation.get(free),
                Operation.get(claim),
            ),
        )
        try:
            claimed: TxnResult = yield Ask(transaction_call(tree), self._answer_seconds(seconds_left()))
        except LeaseNotFound:
            raise NotHeld(self.key) from None
        if not claimed.succeeded:
            return False
        job, own = claimed.results[-2:]
        assert isinstance(job, KeyValue) and isinstance(own, KeyValue), f"{claim!r} was put, and is {own}"
        self.key, self.token, self.revision, self.job = claim, own.create_revision, claimed.revision, job
        return True

    def _first_free(self, seconds_left: Callable[[], float]) -> Steps[bytes | None]:
        """Reads the jobs in their order, up to the first one that is not followed by a claim."""
        start, end = kv.key_prefix(self._jobs)
        while True:
            page = Operation.range(start, end, limit=_PAGE_KEYS, keys_only=True)
            seen: TxnResult = yield Ask(
                transaction_call(Tree((), (page,))), self._answer_seconds(seconds_left())
            )
            [found] = seen.results
            assert isinstance(found, RangeResult), f"{found} is no range"
            self.revision = seen.revision
            keys = [item.key for item in found.items]
            for key, following in pairwise([*keys, b""]):
                if not key.endswith(_CLAIM) and following != key + _CLAIM and (following or not found.more):
                    return key
            if not found.more:
                return None
            start = keys[-1]  # if it is a job, its claim may be in the next page
