"""The time after a start in which a replica serves nobody: it must first have the state that it should have.

A replay and a catching up are one case. The witnesses are the replica's own record and those of its peers.
The replica is wrong if more witnesses have one other outcome or fingerprint than have any further one. So a
lone witness is enough, and peers outvote a record that a wrong program has left.

Pure: the time is passed in.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Mapping
from math import inf
from typing import Final, NamedTuple

from raft.core.entries import Index, NodeId
from raft.core.membership import Configuration
from raft.guard.machine import MARK_BYTES, SHORTAGE
from raft.guard.record import Fingerprint, Record

# For the last peers it waits one election timeout. It waits this many without a quorum of them, which may be
# away or have an earlier release of Assent.
LONG_PATIENCE: Final = 3


class Objection(NamedTuple):
    at: Index
    witnesses: frozenset[NodeId]
    own: int = 0  # both are 0 if an outcome differs, and not a fingerprint
    theirs: int = 0
    is_of_memory: bool = False  # it has sufficed either here or at the witnesses


class Probation:
    """Owned by one applier. `start_index` is that of the snapshot from which the replica goes on."""

    def __init__(self, node_id: NodeId, own: Record, start_index: Index, patience_seconds: float) -> None:
        self.fresh = Record(start_index + 1)  # what this run has seen
        self.fingerprint: Fingerprint | None = None  # likewise
        self.unchanged: Fingerprint | None = None  # the last run's, while the state is still the one it had
        if own.fingerprint is not None and own.fingerprint.at <= start_index:  # no replay gets there
            self.unchanged = own.fingerprint if own.fingerprint.at == start_index else None
            own.fingerprint = None
        self._node_id = node_id
        self._records = {node_id: own}
        self._expected: set[NodeId] = set()
        self._patience_seconds = patience_seconds
        self._judged_index = start_index
        self._until = inf  # it goes on without the peers from then on; inf before the first look
        self._is_in_touch = False
        self._quorum_at = inf
        self.is_heard = False  # no further witness is waited for
        self.waits = True  # for witnesses; nothing is applied meanwhile

    def expect(self, node_id: NodeId) -> None:
        """This peer has asked something, so it runs, and is worth the long wait."""
        self._expected.add(node_id)

    def hear(self, node_id: NodeId, record: Record) -> None:
        """Only a peer's first record counts, or a busy cluster would never be caught up with."""
        if node_id not in self._records:
            self._records[node_id] = record
            self._judged_index = 0

    def look(self, now: float, configuration: Configuration, *, is_in_touch: bool) -> None:
        """`is_in_touch`: a leader has just given entries or a read. Then the peers get their time anew."""
        if self._until == inf or (is_in_touch and not self._is_in_touch):
            self._until, self._is_in_touch = now + LONG_PATIENCE * self._patience_seconds, is_in_touch
        voters = configuration.electorate
        if voters and configuration.has_quorum(list(voters & self._records.keys())):
            has_all = voters <= self._records.keys()
            self._quorum_at = min(self._quorum_at, -inf if has_all else now)
        has_enough = (
            now >= self._quorum_at + self._patience_seconds and self._expected <= self._records.keys()
        )
        self.is_heard = has_enough or (self._is_in_touch and now >= self._until)
        self.waits = not self.is_heard and now < self._until

    @property
    def end_index(self) -> Index:
        return max(record.last_index for record in self._records.values())

    def due(self, applied_index: Index, places: frozenset[str]) -> Fingerprint | None:
        """Returns the latest fingerprint of a witness that this program can still compute."""
        known = (record.fingerprint for record in self._records.values())
        usable = [each for each in known if each and each.at >= applied_index and each.places <= places]
        return max(usable, key=lambda each: (each.at, len(each.places)), default=None)

    def agreeing(self, fingerprint: Fingerprint) -> list[NodeId]:
        """Returns this replica, and the peers that have this fingerprint."""
        peers = (node_id for node_id, record in self._records.items() if record.fingerprint == fingerprint)
        return sorted({self._node_id, *peers})

    def objection(self) -> Objection | None:
        """Judges what is new in `fresh`, and the `fingerprint`."""
        fresh = self.fresh
        first_index, self._judged_index = max(fresh.first_index, self._judged_index + 1), fresh.last_index
        if not all(_agree(fresh, record, first_index) for record in self._records.values()):
            for index in range(first_index, fresh.last_index + 1):
                marks = {node_id: each.between(index, index) for node_id, each in self._records.items()}
                if witnesses := _against(fresh.between(index, index), marks):
                    is_of_memory = SHORTAGE in (fresh.between(index, index), marks[min(witnesses)])
                    return Objection(index, witnesses, is_of_memory=is_of_memory)
        if (own := self.fingerprint) is not None:
            known = {node_id: record.fingerprint for node_id, record in self._records.items()}
            comparable = {node_id: each for node_id, each in known.items() if each and each[:2] == own[:2]}
            if witnesses := _against(own, comparable):
                theirs = comparable[min(witnesses)]
                # If the last run agrees with them, the state only looks different to this program.
                if self.unchanged is None or self.unchanged._replace(at=own.at) != theirs:
                    return Objection(own.at, witnesses, own.value, theirs.value)
        return None

    def has_recorded(self, index: Index) -> bool:
        return any(record.between(index, index) for record in self._records.values())


def _agree(fresh: Record, other: Record, first_index: Index) -> bool:
    first_index = max(first_index, other.first_index)
    theirs = other.between(first_index, fresh.last_index)
    return theirs == fresh.between(first_index, first_index + len(theirs) // MARK_BYTES - 1)


def _against(own: Hashable, words: Mapping[NodeId, Hashable]) -> frozenset[NodeId]:
    """Returns the witnesses that outvote this replica. One without a word abstains."""
    ranking = [*Counter(filter(None, words.values())).most_common(2), (own, 0), (own, 0)]
    (top, votes), (_, next_votes) = ranking[:2]
    if top == own or votes == next_votes:
        return frozenset()
    return frozenset(node_id for node_id, word in words.items() if word == top)
