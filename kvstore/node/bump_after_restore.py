"""Lets the first leader of a restored cluster propose the bump of its revision.

Knows the state machine and the time of day. `kvstore/state_machine/numbering.py` explains the bump.
"""

import logging
from collections.abc import Callable, Iterator

from kvstore.protocol.leases import bump_restored_body
from kvstore.protocol.member_notes import note_of
from kvstore.protocol.remedies import AlarmCause
from kvstore.state_machine.numbering import ETCD_BUMP, estimated_revision, revision_by_clock
from kvstore.state_machine.state_machine import StoreMachine
from raft import Configuration
from raft.core.entries import SnapshotMeta

log = logging.getLogger("assent.applier")


def noted_bump(snapshot: SnapshotMeta | None, name: str) -> int:
    """Returns the `--bump-revision` with which `snapshot restore` has made this member's data, or 0."""
    if snapshot is None:
        return 0
    return note_of(Configuration.decode(snapshot.configuration).addresses.get(name, "")).bump


class BumpAfterRestore:
    """Implements raft's Housekeeper; owned by one applier. With a `bump`, it asks no clock."""

    def __init__(self, machine: StoreMachine, unix_time: Callable[[], float | None], bump: int = 0) -> None:
        """`unix_time` returns None while no majority of the voters agrees on the time."""
        self._machine = machine
        self._unix_time = unix_time
        self._bump = bump
        self._has_waited = False  # as a leader

    def due_commands(self, now_seconds: float) -> list[bytes]:
        """Returns the bump until one is applied. Only the first in the log has an effect."""
        machine = self._machine
        if not machine.numbering.awaits_bump:
            return []
        bump = self._bump or (ETCD_BUMP if machine.history.descent.follows_etcd else 0)
        seconds = 0.0 if bump else self._unix_time()
        if seconds is None:
            # A slow clock would lower the tokens now, and a fast one would at the next restore.
            self._has_waited = True
            return []
        microseconds, highest = int(seconds * 1e6), machine.highest_number
        revision = highest + bump if bump else revision_by_clock(microseconds, highest)
        if revision is not None:
            log.info("event=raising_revision of_backup=%d to=%d", machine.revision, revision)
        else:
            revision = estimated_revision(microseconds, highest)
            log.warning(
                "event=raising_revision of_backup=%d to=%d reason=%r remedy=%r",
                machine.revision,
                revision,
                "this clock is wrong, or one was at an earlier restore, so the bump is an estimate",
                "set the clocks. If the lost cluster got beyond this revision, restore the backup again",
            )
        return [bump_restored_body(revision)]

    def causes(self, _: Configuration) -> Iterator[AlarmCause]:
        if self._has_waited and self._machine.numbering.awaits_bump and self._unix_time() is None:
            text = "the restored cluster serves nothing until the clocks of most voters agree within 5 s"
            yield AlarmCause("restore_waits", "", text)
