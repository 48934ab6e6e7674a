"""Carries out the puts and transactions that the commands of recipes make."""

from functools import partial
from typing import Any

from kvstore.base.codes import OK
from kvstore.protocol.transaction_encoding import Transaction
from kvstore.protocol.unpacking import Refused
from kvstore.state_machine.apply_budget import ApplyBudget
from kvstore.state_machine.lease_commands import LeaseCommands
from kvstore.state_machine.quotas import WhyNoRoom, why_no_room_for_all
from kvstore.state_machine.state import State
from kvstore.state_machine.transactions import Writing, put_alone


class Committer:
    """Owned by one state machine."""

    def __init__(self, state: State, leases: LeaseCommands, budget: ApplyBudget) -> None:
        self.state = state
        self.leases = leases
        self._budget = budget

    def put(self, key: bytes, value: bytes, lease: int = 0, flags: int = 0) -> None:
        """Is quicker than a transaction with one put. Raises Refused."""
        put_alone(self.state.store, self.leases, key, value, lease, flags)
        self._budget.charge_transaction(len(value), 1, 1)

    def commit(
        self, *operations: list[Any], compares: list[list[Any]] | None = None, has_ttl: bool = False
    ) -> bytes:
        """Raises Refused, and then nothing is changed. No key may be put twice, or both put and deleted.

        `has_ttl`: an empty key with a TTL has the shape of a claim, but no quota exempts it.
        """
        judge = partial(why_no_room_for_all, may_exempt=False) if has_ttl else why_no_room_for_all
        return self._run(Transaction(compares or [], [*operations], [], True), judge)

    def commit_beyond_quotas(self, *operations: list[Any]) -> None:
        self._run(Transaction([], [*operations], [], True), lambda *_: None)

    def _run(self, transaction: Transaction, judge: WhyNoRoom) -> bytes:
        writing = Writing(self.state.store, self.leases)
        result = writing.run(transaction, judge)
        changed = len(writing.puts) + len(writing.removed)
        self._budget.charge_transaction(writing.touched_bytes, writing.looked_at, changed)
        if result[1] != OK:  # the code follows the array's head
            raise Refused(result)
        return result
