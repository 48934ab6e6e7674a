"""A program's commands and queries to a replica: as requests with callbacks, and as calls that wait.

Makes the requests. Knows neither the thread nor the loop that they go to.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable
from math import isnan
from typing import Protocol

from actors import Clock
from raft.actor_messages import Reason
from raft.core.errors import OutcomeUnknown, TooLarge
from raft.proposer.commands_in_flight import Command, Query, Stage
from raft.proposer.replica_settings import ReplicaSettings

# How long a caller waits past the deadline for the loop to report the outcome.
GRACE_SECONDS = 0.25
# How long read() waits before it asks again, when no leader is known.
READ_PAUSE_SECONDS = 0.02
# A longer timeout counts as this one, about 30 years: a lock cannot wait much longer.
LONGEST_SECONDS = 1e9
_FINAL = (Reason.EXPIRED, Reason.SHUTTING_DOWN, Reason.FENCED)  # read() does not ask again after these


def usable_timeout(seconds: float) -> float:
    """A negative timeout is over, and an infinite one never ends. Raises before anything is submitted."""
    if isnan(seconds):
        raise ValueError("a timeout must be a number of seconds, and not NaN")
    return min(max(seconds, 0.0), LONGEST_SECONDS)


class Latch(Protocol):
    """A held lock, for the loop to release."""

    def acquire(self, *, timeout: float) -> bool: ...

    def release(self) -> None: ...


class CommandApi(ABC):
    """The part of a Replica that takes commands and queries."""

    settings: ReplicaSettings
    _clock: Clock

    def propose(
        self,
        body: bytes,
        *,
        timeout_seconds: float = 10.0,
        on_queued: Callable[[Command], None] | None = None,
        on_committed: Callable[[Command], None] | None = None,
        on_applied: Callable[[Command], None] | None = None,
        on_abandoned: Callable[[Command], None] | None = None,
    ) -> Command:
        """Submit a command for replication, and return at once. Without `forwards`, this replica must lead.

        Either on_applied or on_abandoned is called, once, on the loop's thread. If the command is refused
        before it reaches the loop, on_abandoned is called within this call. Raises TooLarge at once.
        """
        callbacks = {
            stage: callback
            for stage, callback in (
                (Stage.QUEUED, on_queued),
                (Stage.COMMITTED, on_committed),
                (Stage.APPLIED, on_applied),
                (Stage.ABANDONED, on_abandoned),
            )
            if callback is not None
        }
        return self._propose(body, timeout_seconds, callbacks)

    def _propose(
        self, body: bytes, timeout_seconds: float, callbacks: dict[Stage, Callable[[Command], None]]
    ) -> Command:
        if len(body) > self.settings.max_command_bytes:
            raise TooLarge(len(body), self.settings.max_command_bytes)
        command = Command(body, self._clock.now() + usable_timeout(timeout_seconds), callbacks)
        self._submit(command)
        return command

    def apply(self, body: bytes, *, timeout_seconds: float = 10.0) -> bytes:
        """Replicate a command and return the state machine's answer. Needs start(); not for callbacks.

        Raises a NotApplied (NotLeader, Overloaded, Transferring, TooLarge, Expired, Fenced or ShuttingDown)
        if the command was not applied and never will be, and otherwise OutcomeUnknown.
        """
        done = self._latch()

        def end(command: Command) -> None:
            done.release()

        command = self._propose(body, timeout_seconds, {Stage.APPLIED: end, Stage.ABANDONED: end})
        if not done.acquire(timeout=usable_timeout(timeout_seconds) + GRACE_SECONDS):
            # The loop is busy, and may yet propose the command.
            raise OutcomeUnknown(Reason.OUTCOME_UNKNOWN)
        return command.outcome()

    def ask(
        self,
        body: bytes,
        *,
        timeout_seconds: float = 10.0,
        is_local: bool = False,
        on_end: Callable[[Query], None] | None = None,
    ) -> Query:
        """Ask a query, and return at once. `on_end` is called once, on the same thread as in propose().

        The answer is linearizable: it has everything that was applied on any replica before this call. A
        local answer has only what this replica has applied, and may be old.
        """
        deadline = self._clock.now() + usable_timeout(timeout_seconds)
        query = Query(body, deadline, is_local=is_local, on_end=on_end)
        self._submit(query)
        return query

    def read(self, body: bytes, *, timeout_seconds: float = 10.0) -> bytes:
        """Return the linearizable answer to a query, on any replica. Asks again while no leader is known.

        Raises a NotApplied: NotLeader(None), Overloaded, Expired, Fenced or ShuttingDown. Needs start(); not
        for callbacks.
        """
        deadline = self._clock.now() + timeout_seconds
        while True:
            query = self._ask_and_wait(body, deadline, is_local=False)
            refusal = query.abandonment
            is_final = refusal is None or refusal.reason in _FINAL
            if is_final or self._clock.now() + READ_PAUSE_SECONDS >= deadline:
                return query.outcome()
            self._await_change(READ_PAUSE_SECONDS)

    def read_local(self, body: bytes, *, timeout_seconds: float = 10.0) -> bytes:
        """Return the answer to a query from this replica's state, which may be old."""
        deadline = self._clock.now() + timeout_seconds
        return self._ask_and_wait(body, deadline, is_local=True).outcome()

    def _ask_and_wait(self, body: bytes, deadline: float, *, is_local: bool) -> Query:
        done = self._latch()
        timeout = deadline - self._clock.now()
        query = self.ask(body, timeout_seconds=timeout, is_local=is_local, on_end=lambda _: done.release())
        done.acquire(timeout=usable_timeout(timeout + GRACE_SECONDS))
        return query

    @abstractmethod
    def _submit(self, request: Command | Query) -> None: ...

    @abstractmethod
    def _latch(self) -> Latch: ...

    @abstractmethod
    def _await_change(self, seconds: float) -> None: ...
