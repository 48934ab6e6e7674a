"""The applier of a Replica, which guards a machine that somebody else has written.

The machine gets each command once, none that it has on its own disk already, and none while its state is
being read.
"""

import logging
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from itertools import chain
from typing import Any, Final

from raft.actor_messages import Committed, Propose, StatusReport
from raft.applier.applier_actor import ApplierActor
from raft.applier.sessions import Session, SessionRestorer, Sessions
from raft.applier.state_scan import StateScan
from raft.core.entries import Index, Recovered
from raft.core.errors import Outdated, StateDamaged, Unstorable
from raft.envelope import Answered, stamped
from raft.fence_mark import Fence, FenceMark, restored_unless_fenced
from raft.snapshot_actor_messages import IncomingSlice, NextSlice, RestoreSnapshot, SnapshotFailed
from raft.state_machine import (
    BaseStateMachine,
    Housekeeper,
    LongAnswer,
    Restorer,
    Scanned,
    StateMachine,
    overridden,
)
from raft.storage import Storage, StorageError

log = logging.getLogger("assent.applier")

# After a snapshot has failed, none is begun for this many times its duration: commands wait for each attempt.
FAILED_SNAPSHOT_PAUSE: Final = 20


class ReplicaApplier(ApplierActor):
    """`session_name` is that of this replica's proposer. Call `load` before the first turn."""

    def __init__(
        self, machine: StateMachine, fence: Fence, session_name: bytes, heartbeat_seconds: float
    ) -> None:
        has_chores = overridden(machine, BaseStateMachine.due_commands) is not None
        super().__init__(
            machine,
            housekeeper=machine if has_chores and isinstance(machine, Housekeeper) else None,
            fence=fence,
            heartbeat_interval_seconds=heartbeat_seconds,
        )
        self._scans = StateScan(machine, fence) if isinstance(machine, Scanned) else None
        self._state_check = self._scans or self._state_check
        self._snapshots.holds_commands = not getattr(machine, "snapshot_copies", False)
        self.version: int = getattr(machine, "command_version", 0)
        if not (isinstance(self.version, int) and 0 <= self.version < 1 << 32):
            raise TypeError(f"command_version is {self.version!r}: use a whole number, such as 2")
        self._sessions = Sessions(self.version)
        self._session_name = session_name
        self._own_id: Index = 0
        self._own: Session | None = None
        self._answers: list[tuple[int, bytes]] = []  # to this replica's commands, in this turn
        self._unwrapped: Committed | None = None
        self._stored_index: Index = 0  # the machine had applied this much before it was started
        self._needs_state = True  # of a snapshot, and not only its sessions
        self._snapshot_began_at = self._snapshot_again_at = 0.0
        self._complaint = ""  # why the last snapshot has failed

    def _all_handlers(self) -> dict[type, Callable[[Any], None]]:
        def send_slices(message: NextSlice) -> None:
            self._try_snapshot(partial(self._snapshots.send_slices, message))

        return {**super()._all_handlers(), NextSlice: send_slices}

    def load(self, storage: Storage, recovered: Recovered) -> None:
        """Restores the recovered snapshot, unless the machine has a later state on its own disk."""
        if callable(applied_index := getattr(self._machine, "applied_index", None)):
            self._stored_index = self._state_check.least_index = applied_index() or 0
        last_index = recovered.first_index + len(recovered.entries) - 1
        if self._stored_index > last_index:
            raise StorageError(
                f"the machine's applied_index() is {self._stored_index}, but the log ends at {last_index}, "
                "so they do not belong together. Start with the right directory, or with an empty machine"
            )
        self._needs_state = recovered.snapshot is not None and recovered.snapshot.index > self._stored_index
        self.applied_index = restored_unless_fenced(self._state_check.fence, self, storage, recovered)
        self._needs_state = True

    # -- commands --------------------------------------------------------------------------------------

    def _is_held(self) -> bool:
        return self._snapshots.is_holding or (self._scans is not None and self._scans.holds_commands)

    def _has_left(self) -> bool:
        if self._scans is not None and self._scans.scan is not None:
            return True
        return self._waiting_reads.has_ready(self.applied_index) if self._is_held() else super()._has_left()

    def on_deadline(self) -> None:
        if self._scans is not None and self._scans.scan is not None:
            self._share.begin()
            self._scans.work(self._share.is_used_up)  # the next tick acts on the verdict
        super().on_deadline()

    def _apply(self, message: Committed) -> bool:
        if self._is_held():
            return False
        # No snapshot is taken within a message, so the sessions may run ahead.
        if self._unwrapped is None or self._unwrapped.first_index != message.first_index:
            unwrap = self._sessions.unwrap
            bodies = [unwrap(index, body) for index, body in enumerate(message.bodies, message.first_index)]
            self._unwrapped = replace(message, bodies=bodies)
            if None in bodies:
                self._follow_session()
        return super()._apply(self._unwrapped)

    def _apply_some(self, first_index: int, bodies: list[bytes | None]) -> list[bytes | None]:
        if self._scans is not None:
            if self._scans.holds_commands:
                return []
            self._scans.drop()
        senders = self._sessions.senders
        if first_index <= self._stored_index:
            count = min(len(bodies), self._stored_index + 1 - first_index)
            for index in range(first_index, first_index + count):
                senders.pop(index, None)
            return [None] * count
        answers = _filled(super()._apply_some(first_index, bodies))
        for index, answer in enumerate(answers, first_index) if senders else ():
            if (sender := senders.pop(index, None)) is not None:
                session, number, oldest = sender
                if type(answer) is bytes:
                    session.keep(number, answer, oldest)
                if session is self._own:
                    self._answers.append((number, answer))
        return answers

    def _begin_query(self, bodies: list[bytes]) -> Sequence[bytes | LongAnswer]:
        return _filled(super()._begin_query(bodies))

    def _keep_house(self, now: float) -> None:
        if bodies := self._housekeeping.due(now):
            self.send_local("replication", Propose([], [], [stamped(body, self.version) for body in bodies]))

    def _send_status(self, report: StatusReport) -> None:
        """The machine's status may have values that no message can carry."""
        self.hand_over("gateway", replace(report, fields=_copied(report.fields)))

    def _follow_session(self) -> None:
        own_id = self._sessions.id_of(self._session_name)
        self._own = self._sessions.by_id.get(own_id)
        if own_id != self._own_id:
            self._send_answers()
            self._own_id = own_id
            self.hand_over("gateway", Answered(own_id, 0, []))

    def _send_results(self) -> None:
        self._send_answers()
        super()._send_results()

    def _send_answers(self) -> None:
        if self._answers:
            self.hand_over("gateway", Answered(self._own_id, 0, self._answers))
            self._answers = []

    # -- snapshots -------------------------------------------------------------------------------------

    def _take_snapshot(self) -> None:
        if self.applied_index < self._stored_index:
            self._fail_snapshot("")  # the state is later than the index
        elif self.now() < self._snapshot_again_at:
            self._fail_snapshot(self._complaint)
        else:
            self._snapshot_began_at = self.now()
            self._try_snapshot(super()._take_snapshot)

    def _snapshot(self) -> Iterator[bytes]:
        return chain([self._sessions.encode()], super()._snapshot())

    def _try_snapshot(self, step: Callable[[], None]) -> None:
        """The log still has everything, and a command may mend the state. So the replica goes on."""
        try:
            step()
        except Unstorable as error:
            now, self._complaint = self.now(), str(error)
            self._snapshot_again_at = now + (now - self._snapshot_began_at) * FAILED_SNAPSHOT_PAUSE
            log.error("event=state_unstorable reason=%r", self._complaint)
            self._fail_snapshot(self._complaint)

    def _fail_snapshot(self, reason: str) -> None:
        self._snapshots.stop_sending()
        for actor in ("gateway", "replication") if reason else ("replication",):
            self.hand_over(actor, SnapshotFailed(reason))

    def restorer(self) -> Restorer:
        machine = self._machine.restorer() if self._needs_state else None
        return SessionRestorer(machine, self.version, self._take_sessions)

    def _take_sessions(self, sessions: Sessions) -> None:
        self._sessions = sessions

    def _restorer_of(self, message: IncomingSlice | RestoreSnapshot) -> Restorer:
        return self.restorer()

    def _note_restored(self, index: Index) -> None:
        super()._note_restored(index)
        self._stored_index = 0
        self._send_answers()
        self._follow_session()
        if self._own is not None:
            self.hand_over("gateway", Answered(self._own_id, self._own.last, list(self._own.answers)))

    # -- the fence -------------------------------------------------------------------------------------

    def _fence_damaged(self, damage: StateDamaged) -> None:
        if not isinstance(damage, Outdated):
            super()._fence_damaged(damage)
            return
        # Nothing on the disk is wrong, so this fence ends with the process.
        mark = self._state_check.fence.mark = self._state_check.judge_damage(self.applied_index, damage)
        self._retire(mark)

    def _retire(self, mark: FenceMark) -> None:
        self._answers = []
        if self._scans is not None:
            self._scans.drop()
        super()._retire(mark)


def _copied(value: Any) -> Any:
    """Another thread gets it, while commands go on. Tuples become lists, as in a message."""
    if isinstance(value, dict):
        return {key: _copied(each) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return [*map(_copied, value)]
    return value.copy() if isinstance(value, set | bytearray) else value


def _filled(answers: Sequence[Any]) -> list[Any]:
    """A machine that has nothing to say may answer None."""
    return [b"" if answer is None else answer for answer in answers]
