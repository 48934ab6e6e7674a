"""Leases that a client has given up, and revokes until the cluster has answered.

An outage does not use up a lease. So a lease often outlives its holder's trust in it, and its keys would keep
others waiting. A bounded retry queue revokes such leases in the background. That only saves time, since a
lease that finds no room here still expires.

"No such lease" is final only after the grant has ended, because a revocation may overtake it. May know: lease
ids, calls and errors; no socket, thread, clock or event loop.
"""

from itertools import islice
from typing import Final

from kvstore.client.errors import KeyRefused
from kvstore.client.ops.call import Call
from kvstore.errors import LeaseNotFound, RequestRefused, SequenceForgotten, SessionExpired, Unreachable

MAX_REVOCATIONS: Final = 10_000  # further leases run out by themselves
AT_ONCE: Final = 64
ANSWER_SECONDS: Final = 5.0  # for one attempt, which finds a leader as soon as there is one
PAUSE_SECONDS: Final = 0.2  # after an attempt that has not settled all its leases
_PASSING: Final = Unreachable, RequestRefused, SessionExpired, SequenceForgotten


class RevocationQueue:
    """Owned by a keeper, which asks for a batch, revokes it, and reports the outcomes."""

    def __init__(self) -> None:
        self._grants: dict[int, Call | None] = {}  # by lease: its grant, while that may be under way

    def add(self, lease: int, grant: Call | None) -> None:
        if len(self._grants) < MAX_REVOCATIONS:
            self._grants.setdefault(lease, grant)

    def leases(self) -> list[int]:
        return [*self._grants]

    def take_all(self) -> list[int]:
        leases = self.leases()
        self._grants.clear()
        return leases

    def batch(self) -> list[int]:
        """Returns the leases to revoke now."""
        leases = [*islice(self._grants, AT_ONCE)]
        for lease in leases:
            if (grant := self._grants[lease]) is not None and grant.done:
                self._grants[lease] = None
        return leases

    def settle(self, lease: int, outcome: object) -> bool:
        """Takes the result or the error of a revocation. Returns False if it has to be repeated."""
        is_early = isinstance(outcome, LeaseNotFound) and self._grants.get(lease) is not None
        if is_early or (isinstance(outcome, _PASSING) and not isinstance(outcome, KeyRefused)):
            return False
        self._grants.pop(lease, None)
        return True
