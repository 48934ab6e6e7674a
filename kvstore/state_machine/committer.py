"""Carries out the puts and transactions that the commands of recipes make."""

from __future__ import annotations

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
        self,
        *operations: list[Any],
        compares: list[list[Any]] | None = None,
        why_no_room: WhyNoRoom = why_no_room_for_all,
    ) -> bytes:
        """Raises Refused, and then nothing is changed. No key may be put twice, or both put and deleted."""
        writing = Writing(self.state.store, self.leases)
        result = writing.run(Transaction(compares or [], [*operations], [], True), why_no_room)
        changed = len(writing.puts) + len(writing.removed)
        self._budget.charge_transaction(writing.touched_bytes, writing.looked_at, changed)
        if result[1] != OK:  # the code follows the array's head
            raise Refused(result)
        return result
