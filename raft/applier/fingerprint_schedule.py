"""Takes fingerprints of the state at the indexes where they are due, and passes them on for comparison.

Knows the state machine's fingerprint, the comparison and the node's fence; the time is passed in. Commands do
not pay for it, because nothing here is called between two such indexes.
"""

import logging
from typing import Final

from raft.applier.fingerprint_comparison import CHECK_EVERY, Difference, Divergence
from raft.core.crc import crc32
from raft.core.entries import Index, NodeId
from raft.core.errors import StateDamaged
from raft.core.membership import Configuration
from raft.core.messages import StateReport
from raft.fence_mark import Fence, FenceMark
from raft.state_machine import BaseStateMachine, overridden

log = logging.getLogger("assent.guard")

NEVER: Final = 1 << 63  # an index that no log reaches
REPEAT_SECONDS: Final = 5.0  # a report is repeated after this time, because it may have been lost
OUTVOTED: Final = "a majority of the voters has another state at this index"


class Reports:
    """Says when a node reports its fingerprints. Owned by a StateCheck."""

    def __init__(self) -> None:
        self._repeat_at = 0.0

    def due(self, divergence: Divergence, now_seconds: float) -> StateReport | None:
        if not divergence.has_news and now_seconds < self._repeat_at:
            return None
        self._repeat_at = now_seconds + REPEAT_SECONDS
        pairs = divergence.report()
        return StateReport(divergence.version, pairs) if pairs else None


class StateCheck:
    """One per applier, which calls `tick` regularly, and `passed` at `next_check`.

    Any call may show that this node's state is wrong. Then `verdict` says why.
    """

    def __init__(self, machine: object, fence: Fence, *, check_every: int = CHECK_EVERY) -> None:
        self._fingerprint = overridden(machine, BaseStateMachine.fingerprint)
        version = getattr(machine, "fingerprint_version", 0)
        if not isinstance(version, int) or isinstance(version, bool) or not 0 <= version < NEVER:
            version = crc32(repr(version).encode())  # a report has room only for such a number
        self._divergence = Divergence(version, every=check_every)
        self._check_every = check_every
        self.fence = fence
        self.verdict: FenceMark | None = None  # set once the fence has to go up
        self.next_check: Index = NEVER  # passed() is called when this entry is applied
        self.audience: list[NodeId] = []  # the nodes that get reports
        self.is_only_voter = False
        self.least_index: Index = 0  # before it, a machine with a disk of its own is ahead of the applier
        self._seen_index: Index = 0  # applied at the last tick
        self._marked_index: Index = 0  # where the log last stood still
        self._reports = Reports()
        self._suspects: frozenset[NodeId] = frozenset()  # the suspects that were logged

    @property
    def compares(self) -> bool:
        """Tells whether the machine has fingerprints."""
        return self._fingerprint is not None

    def follow(self, configuration: Configuration, node_id: NodeId, applied_index: Index) -> None:
        """Use another configuration."""
        self._divergence.follow(configuration)
        self.audience = sorted(configuration.members - {node_id})
        self.is_only_voter = configuration.electorate == {node_id}
        self._look_ahead(applied_index)

    def _look_ahead(self, applied_index: Index) -> None:
        is_due = self._fingerprint is not None and self.audience
        every = self._check_every
        self.next_check = applied_index - applied_index % every + every if is_due else NEVER

    def passed(self, index: Index) -> None:
        """The state has reached `index`, where a check is due."""
        self._note(index)
        self._look_ahead(index)

    def restored(self, index: Index) -> None:
        """The state was replaced by a snapshot's at `index`."""
        self._divergence.forget()
        self._look_ahead(index)

    def tick(self, now_seconds: float, applied_index: Index) -> StateReport | None:
        """Called a few times a second. Returns a report for the other nodes if one is due.

        When the log stands still, all nodes reach the same index, and their states are compared there, too.
        """
        if self._fingerprint is None or not self.audience:
            return None
        if applied_index == self._seen_index != self._marked_index:
            self._marked_index = applied_index
            self._note(applied_index)
        self._seen_index = applied_index
        return self._reports.due(self._divergence, now_seconds)

    def hear(self, node_id: NodeId, report: StateReport) -> None:
        """Take another node's report."""
        self._judge(self._divergence.hear(node_id, report.version, report.pairs))

    def _note(self, index: Index) -> None:
        assert self._fingerprint is not None, "a state without fingerprint was noted"
        if index < self.least_index:
            return
        try:
            fingerprint = self._fingerprint() % (1 << 64)  # that of hash() has a sign
        except StateDamaged as damage:
            self.verdict = self.judge_damage(index, damage)
        else:
            self._judge(self._divergence.note(index, fingerprint))

    def judge_damage(self, index: Index, damage: StateDamaged) -> FenceMark:
        """The machine itself reports that its state is damaged. Returns the mark for the fence.

        The only voter raises the error instead, because no other node could serve. Its process ends, and
        builds the state from the disk again at the next start.
        """
        if self.is_only_voter:
            raise damage
        return FenceMark(index, 0, 0, str(damage))

    def _judge(self, difference: Difference | None) -> None:
        suspects = self._divergence.suspects
        if suspects.keys() != self._suspects:
            for node_id in sorted(suspects.keys() - self._suspects):
                log.error(
                    "event=divergence node=%s index=%d own=%016x theirs=%016x", node_id, *suspects[node_id]
                )
            for node_id in sorted(self._suspects - suspects.keys()):
                log.info("event=divergence_over node=%s", node_id)
            self._suspects = frozenset(suspects)
        if difference is not None:
            self.verdict = FenceMark(*difference, OUTVOTED)

    def suspects(self) -> list[NodeId]:
        """Returns the members whose state differs from this node's."""
        return sorted(self._divergence.suspects)

    def status(self) -> dict[str, object]:
        """Returns facts for operators: the fence, and the members whose state differs, with the index."""
        mark, suspects = self.fence.mark, self._divergence.suspects
        return {
            "fenced": mark.fields() if mark is not None else None,
            "divergence": {
                node_id: {"index": index, "own": f"{own:016x}", "theirs": f"{theirs:016x}"}
                for node_id, (index, own, theirs) in sorted(suspects.items())
            },
        }
