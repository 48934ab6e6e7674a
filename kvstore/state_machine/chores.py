"""Long work that the leader proposes in portions: it ends leases of removed users, and counts for quotas.

Pure: it sees the state, and changes nothing. Each command is harmless if it is late or repeated.
"""

from __future__ import annotations

from typing import Final

from kvstore.protocol.leases import expire_body
from kvstore.protocol.limits import count_quotas_body
from kvstore.state_machine.lease_expiry import MAX_COMMANDS, MAX_KEYS, MAX_LEASES
from kvstore.state_machine.leases import NEVER_MS
from kvstore.state_machine.state_machine import StoreMachine

MAX_COUNTS: Final = 16  # commands for each look, which leaves most of the applier's time to clients


class Chores:
    """Implements raft's Housekeeper; owned by one applier."""

    def __init__(self, machine: StoreMachine) -> None:
        self._machine = machine

    def due_commands(self, now_seconds: float) -> list[bytes]:
        machine = self._machine
        counts = range(min(machine.counts_left(), MAX_COUNTS))
        return [*self._expiries(), *(count_quotas_body(machine.applied_index + each) for each in counts)]

    def _expiries(self) -> list[bytes]:
        """Ends the leases of removed users as if all time had passed. Every version knows that command.

        Such an expiry spares a lease that no tick has seen. So it never ends a later lease with the same id.
        """
        machine, leases = self._machine, self._machine.leases
        removed = {owner for owner in leases.holders() if owner not in machine.users}
        if not removed:
            return []
        batches: list[list[int]] = []
        keys = 0
        for lease in leases.of_owners(removed):
            if not leases.has_ended(lease, NEVER_MS):
                continue
            count = machine.key_count(lease)
            if not batches or len(batches[-1]) == MAX_LEASES or keys + count > MAX_KEYS:
                if len(batches) == MAX_COMMANDS:
                    break
                batches.append([])
                keys = 0
            batches[-1].append(lease)
            keys += count
        return [expire_body(NEVER_MS, batch) for batch in batches]
