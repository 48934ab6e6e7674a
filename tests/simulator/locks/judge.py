"""Judges the turns that contenders are given, by the model of the store and the true time."""

from dataclasses import dataclass

from tests.simulator.cluster import Cluster
from tests.simulator.lessees import TOLERANCE_SECONDS
from tests.simulator.model import StoreModel
from tests.simulator.tracing import Violation
from tests.unit.kvstore.state_machine.plain_locks import GONE, HELD, are_rivals, key_in, state_of

SOON_SECONDS = 6.0  # less than a client waits for an answer that its node has dropped


@dataclass(slots=True, eq=False)
class Attempt:
    """One try to get a lock, with a lease of its own."""

    way: str
    name: bytes
    folder: int
    lease: int = 0
    token: int = 0
    valid_until: float = 0.0  # the lease lasts at least this long
    due_since: float | None = None  # after the faults: since when its turn has come

    @property
    def place(self) -> tuple[bytes, int, int, int]:
        return self.name, self.folder, self.lease, self.token

    def renewed(self, asked_at: float, ttl_seconds: int) -> None:
        self.valid_until = max(self.valid_until, asked_at + ttl_seconds - TOLERANCE_SECONDS)


class Judge:
    """Owned by the contest of one cluster."""

    def __init__(self, cluster: Cluster, model: StoreModel) -> None:
        self._schedule, self._counts, self._model = cluster.schedule, cluster.trace.counts, model
        self.waiting: list[Attempt] = []
        self.holders: list[Attempt] = []
        self.tokens: dict[tuple[bytes, int], int] = {}  # by name and folder: the highest of any holder

    def check_turn(self, attempt: Attempt, revision: int) -> None:
        """An answer says that the attempt had its turn at this revision."""
        if state_of(self._model.contents(revision), *attempt.place) != HELD:
            raise Violation(f"{attempt} is given a turn too early, at revision {revision}")

    def check_loss(self, attempt: Attempt) -> None:
        """An answer says that the attempt has lost its place."""
        self._counts["lock place lost"] += 1
        if attempt.token and self._state(attempt) != GONE:
            raise Violation(f"{attempt} is told that it has lost a place which it still has")

    def enter(self, attempt: Attempt) -> None:
        self.waiting.remove(attempt)
        if not self._counts_as_holder(attempt):
            return
        for other in self.holders:
            if other.name == attempt.name and self._counts_as_holder(other):
                if are_rivals(attempt.folder, other.folder):
                    raise Violation(f"two holders: {attempt} and {other}")
                self._counts["lock shared by readers"] += 1
        for (name, folder), token in self.tokens.items():
            if name == attempt.name and are_rivals(attempt.folder, folder) and token >= attempt.token:
                raise Violation(f"{attempt} holds after the token {token}")
        kind = attempt.name, attempt.folder
        self.tokens[kind] = max(self.tokens.get(kind, 0), attempt.token)
        self.holders.append(attempt)
        self._counts[f"lock held by {attempt.way}"] += 1

    def leave(self, attempt: Attempt) -> None:
        for group in (self.waiting, self.holders):
            if attempt in group:
                group.remove(attempt)

    def look_for_stalls(self) -> None:
        """Called again and again after the faults have ended."""
        now, records = self._schedule.now, self._model.contents()
        for attempt in self.waiting:
            record = self._model.now(key_in(attempt.name, attempt.folder, attempt.lease))
            if record and state_of(records, attempt.name, attempt.folder, attempt.lease, record[2]) == HELD:
                attempt.due_since = attempt.due_since or now
                if now - attempt.due_since > SOON_SECONDS:
                    raise Violation(f"{attempt} has not taken a lock that is free for {SOON_SECONDS:.0f} s")

    def _state(self, attempt: Attempt) -> int:
        return state_of(self._model.contents(), *attempt.place)

    def _counts_as_holder(self, attempt: Attempt) -> bool:
        """Nothing is promised beyond the lease, or after somebody has deleted or overwritten the key."""
        is_taken_away = attempt.lease in self._model.leases and self._state(attempt) == GONE
        return self._schedule.now < attempt.valid_until and not is_taken_away
