"""The connection state that a program sees: CONNECTED, SUSPENDED or LOST, as in ZooKeeper's clients.

Nodes go on naming a leader for a while after it has stopped serving, so a state that followed their word
would flap. The remedy is hysteresis: once a call has failed under a leader, their word alone ends no outage.
A served call does, or a new leader, or some time without a failure.

So listeners and the log hear of each outage once. May know: terms, and time as it is passed in.
"""

from collections import deque
from collections.abc import Sequence
from typing import Final

from kvstore.client import logger
from kvstore.client.engine.timeouts import DEAD_SECONDS
from kvstore.client.logger import client_log, log_loss
from kvstore.client.results import State

REFUSED_SECONDS: Final = 3.0  # a node that hangs up for less time may only be busy or starting


class StateTracker:
    """Turns the fates of calls and links into changes of state. Owned by the core."""

    def __init__(self, endpoints: Sequence[str]) -> None:
        self.state = State.SUSPENDED
        self.changes: deque[State] = deque(maxlen=64)  # taken by the core's owner, for its listeners
        self.failing_until = 0.0  # 0: no call has failed since the last one was served
        self._failing_term = 0
        self._endpoints = ",".join(endpoints)
        self._has_told_of_loss = False  # in the log, and not yet of the recovery
        self._tell_at: float | None = None  # of the present outage; None: there is none, or the log has it
        self._refused_at: float | None = None  # the first refusal of the key since a leader was in reach
        self._has_told_of_refusal = False
        self._has_told_of_other_cluster = False  # in the present outage

    def note_failure(self, term: int, now: float) -> None:
        """A call that needs the leader of this term was not served."""
        self._failing_term, self.failing_until = term, now + DEAD_SECONDS

    def note_service(self, *, has_leader: bool) -> None:
        self.failing_until = 0.0
        if has_leader and self.state is State.SUSPENDED:
            self.set(State.CONNECTED)

    def note_refusal(self, rejection: Exception | None, now: float) -> None:
        """A node has refused the key, and no leader is in reach. A program that only watches makes no call
        that could fail with the reason, so the log has it, also on the command line."""
        if self._refused_at is None:
            self._refused_at = now
        if rejection and now - self._refused_at >= REFUSED_SECONDS and not self._has_told_of_refusal:
            self._has_told_of_refusal = True
            effect = "no change arrives until the key file is replaced or accepted. The client keeps trying"
            client_log().warning("event=key_refused reason=%r effect=%r", str(rejection), effect)

    def note_other_cluster(self, mismatch: Exception | None) -> None:
        """Only another cluster answers. The client's own may still return at another address."""
        if self._has_told_of_loss and not self._has_told_of_other_cluster:
            self._has_told_of_other_cluster = True
            effect = "the client keeps waiting for its own. After a wipe or restore, restart this program"
            log_loss("event=other_cluster reason=%r effect=%r", str(mismatch), effect)

    def note_leader(self, term: int, now: float) -> None:
        """A leader is within reach, as the nodes say."""
        self._refused_at, self._has_told_of_refusal = None, False
        if self.state is State.SUSPENDED and (term > self._failing_term or now >= self.failing_until):
            self.set(State.CONNECTED)

    def note_loss(self, now: float) -> None:
        """No leader is within reach any more."""
        self.set(State.SUSPENDED)
        self._tell_at = now + logger.quiet_outage_seconds
        self.on_time(now)

    def on_time(self, now: float) -> None:
        """Needs no deadline of its own: during an outage, the search for a leader has one."""
        if self._tell_at is not None and now >= self._tell_at:
            self._tell_at, self._has_told_of_loss = None, True
            log_loss("event=cluster_lost endpoints=%s reason='no leader is within reach'", self._endpoints)

    def set(self, state: State) -> None:
        """Neither the first connection nor the end of an idle session is news for the log."""
        if state is self.state:
            return
        if state is State.CONNECTED:
            if self._has_told_of_loss:
                log_loss("event=cluster_recovered endpoints=%s", self._endpoints)
            self._tell_at, self._has_told_of_loss, self._has_told_of_other_cluster = None, False, False
        self.state = state
        self.changes.append(state)
