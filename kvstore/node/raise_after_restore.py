"""Lets the first leader of a restored cluster propose the raise of its revision, by the cluster's clock.

Knows the state machine and the time of day. `kvstore/state_machine/numbering.py` explains the raise.
"""

from __future__ import annotations

import logging
from collections.abc import Callable

from kvstore.protocol.leases import raise_restored_body
from kvstore.state_machine.numbering import is_usable, raised_revision
from kvstore.state_machine.state_machine import StoreMachine

log = logging.getLogger("assent.applier")


class RaiseAfterRestore:
    """Implements raft's Housekeeper; owned by one applier."""

    def __init__(self, machine: StoreMachine, unix_time: Callable[[], float]) -> None:
        self._machine = machine
        self._unix_time = unix_time

    def due_commands(self, now_seconds: float) -> list[bytes]:
        """Returns the raise until one is applied. Only the first in the log has an effect."""
        machine = self._machine
        if not machine.numbering.awaits_raise:
            return []
        microseconds, highest = int(self._unix_time() * 1e6), machine.highest_number
        revision = raised_revision(microseconds, highest)
        if is_usable(microseconds, highest):
            log.info("event=raising_revision of_backup=%d to=%d", machine.revision, revision)
        else:
            log.warning(
                "event=raising_revision of_backup=%d to=%d reason=%r remedy=%r",
                machine.revision,
                revision,
                "this clock is wrong, or one was at an earlier restore, so the raise is an estimate",
                "set the clocks. If the lost cluster got beyond this revision, restore the backup again",
            )
        return [raise_restored_body(revision)]
