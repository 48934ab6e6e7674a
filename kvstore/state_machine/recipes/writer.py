"""The one transaction that a recipe's command carries out, and the time at which it does."""

from __future__ import annotations

from typing import Any, Final

from kvstore.protocol.arguments import KEY_TOO_LARGE
from kvstore.protocol.transaction_encoding import Transaction
from kvstore.protocol_codes import DELETE, MAX_KEY_BYTES, OK, PUT
from kvstore.state_machine.apply_budget import ApplyBudget
from kvstore.state_machine.lease_commands import LeaseCommands
from kvstore.state_machine.state import State
from kvstore.state_machine.transactions import Refused, Writing, put_alone

_LATEST_MS: Final = 10**14  # with any span, a time keeps the 15 digits that keys and values have for it


def put(key: bytes, value: bytes, lease: int = 0, flags: int = 0) -> list[Any]:
    """Raises Refused."""
    if len(key) > MAX_KEY_BYTES:
        raise Refused(KEY_TOO_LARGE)
    return [PUT, key, value, lease, flags]


def delete(key: bytes) -> list[Any]:
    return [DELETE, key, b"", 0]


class Writer:
    """The base of the recipes' commands. Owned by one state machine."""

    def __init__(self, state: State, leases: LeaseCommands, budget: ApplyBudget) -> None:
        self._state = state
        self._leases = leases
        self._budget = budget

    @property
    def _now_ms(self) -> int:
        """The time that a leader has last written into the log."""
        return min(self._state.history.doubts.told_ms, _LATEST_MS)

    def _put(self, key: bytes, value: bytes, lease: int = 0, flags: int = 0) -> None:
        """Is quicker than a transaction with one put. Raises Refused."""
        put_alone(self._state.store, self._leases, key, value, lease, flags)
        self._budget.charge_transaction(len(value), 1, 1)

    def _commit(self, *operations: list[Any], compares: list[list[Any]] | None = None) -> bytes:
        """Raises Refused, and then nothing is changed. No key may be put twice, or both put and deleted."""
        writing = Writing(self._state.store, self._leases)
        result = writing.run(Transaction(compares or [], [*operations], [], True))
        changed = len(writing.puts) + len(writing.removed)
        self._budget.charge_transaction(writing.touched_bytes, writing.looked_at, changed)
        if result[1] != OK:  # the code follows the array's head
            raise Refused(result)
        return result
