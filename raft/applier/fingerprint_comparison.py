"""Compares the fingerprints of the nodes' states at equal indexes, and finds out when this node is wrong.

Pure: no clock, no message, no disk. The state at an index depends on the log alone, and so does its
fingerprint. It stays valid forever, on every node, after a restart and after a restored snapshot. So the age
of a report does not matter. Reports have a version: fingerprints that were computed in different ways are
never compared.

This node is wrong if a majority of the voters agrees on a different fingerprint at an index that this node
passed since its start. So a false alarm takes several nodes that are wrong in the same way.

Nodes pass the same indexes at different times, and report seldom. So each node keeps a few fingerprints of
each step size: the last ones at multiples of CHECK_EVERY, of twice as much, of four times as much, and so on.
Two nodes that are n entries apart share a checkpoint at most a few times n entries back.
"""

import struct
from collections import deque
from collections.abc import Iterator
from typing import Final, NamedTuple

from raft.core.entries import Index, NodeId
from raft.core.membership import Configuration

CHECK_EVERY: Final = 256  # every node takes a fingerprint at the multiples of this index
STEPS: Final = 16  # the number of step sizes, each twice the one before
KEPT_OF_EACH: Final = 4
KEPT_MARKS: Final = 4  # further indexes, at which the log stood still
MAX_PAIRS: Final = STEPS * KEPT_OF_EACH + KEPT_MARKS  # per report, and kept per node
# With one node's word against another's, nobody can tell which of them is right.
MIN_WITNESSES: Final = 2

_PAIR: Final = struct.Struct(">QQ")


class Difference(NamedTuple):
    """This node's fingerprint at an index, and a different one there."""

    index: Index  # type: ignore[assignment]  # hides tuple.index
    own: int
    theirs: int


class Checkpoints:
    """The fingerprints that one node keeps, by index; older ones are farther apart. Owned by a Divergence."""

    __slots__ = ("_by_index", "_every", "_kept", "_marks")

    def __init__(self, every: int) -> None:
        self._every = every
        self._by_index: dict[Index, int] = {}
        # For each step size, the indexes that are not multiples of a larger step; the last has the rest.
        self._kept: list[deque[Index]] = [deque() for _ in range(STEPS)]
        self._marks: deque[Index] = deque()

    def add(self, index: Index, fingerprint: int) -> None:
        """Adds the fingerprint at an index that is higher than all before."""
        if index % self._every:
            kept, most = self._marks, KEPT_MARKS
        else:
            multiple = index // self._every
            step = (multiple & -multiple).bit_length() - 1  # how often it can be halved
            kept, most = self._kept[min(step, STEPS - 1)], KEPT_OF_EACH
        if index not in self._by_index:
            kept.append(index)
        self._by_index[index] = fingerprint
        if len(kept) > most:
            del self._by_index[kept.popleft()]

    def get(self, index: Index) -> int | None:
        return self._by_index.get(index)

    def clear(self) -> None:
        for kept in (*self._kept, self._marks):
            kept.clear()
        self._by_index.clear()

    def __len__(self) -> int:
        return len(self._by_index)

    def __iter__(self) -> Iterator[tuple[Index, int]]:
        return iter(self._by_index.items())


class Divergence:
    """A node's own fingerprints, and those reported by the other members. Owned by its StateCheck.

    Keeps at most MAX_PAIRS of each node, whatever is in a report.
    """

    def __init__(self, version: int, *, every: int = CHECK_EVERY) -> None:
        self.version = version  # changes with the way in which fingerprints are computed
        self.has_news = False  # since the last report
        # Members whose fingerprint differs from this node's, at the newest index that both have.
        self.suspects: dict[NodeId, Difference] = {}
        self._configuration = Configuration()
        self._own = Checkpoints(every)
        self._heard: dict[NodeId, dict[Index, int]] = {}  # the last report of each other member

    def follow(self, configuration: Configuration) -> None:
        """Use another configuration, and forget the reports of nodes that are no longer members."""
        self._configuration = configuration
        for node_id in self._heard.keys() - configuration.members:
            del self._heard[node_id]
            self.suspects.pop(node_id, None)

    def forget(self) -> None:
        """Forget this node's own fingerprints, because a snapshot has replaced its state."""
        self._own.clear()
        self.suspects.clear()

    def note(self, index: Index, fingerprint: int) -> Difference | None:
        """Note this node's fingerprint at an index, in rising order. Returns a Difference if it is wrong."""
        if self._own.get(index) == fingerprint:
            return None
        self._own.add(index, fingerprint)
        self.has_news = True
        for node_id, heard in self._heard.items():
            if index in heard:
                self._compare(node_id, index, fingerprint, heard[index])
        return self._judged(index, fingerprint)

    def hear(self, node_id: NodeId, version: int, pairs: bytes) -> Difference | None:
        """Take a node's report, which may contain anything. Returns a Difference if this node is wrong.

        The report replaces that node's last one. Its fingerprints at higher indexes wait until this node gets
        there. Those at indexes that this node no longer keeps are not compared.
        """
        if version != self.version or node_id not in self._configuration.members:
            return None
        if len(pairs) % _PAIR.size or len(pairs) > MAX_PAIRS * _PAIR.size:
            return None
        heard = self._heard[node_id] = dict(_PAIR.iter_unpack(pairs))
        common = sorted(index for index in heard if self._own.get(index) is not None)
        if not common:
            self.suspects.pop(node_id, None)
            return None
        verdict = None
        for index in common:
            own = self._own.get(index)
            assert own is not None, f"{index} was in common"
            self._compare(node_id, index, own, heard[index])
            verdict = verdict or self._judged(index, own)
        return verdict

    def report(self) -> bytes:
        """Returns all of this node's fingerprints, for the other members."""
        self.has_news = False
        return b"".join([_PAIR.pack(index, fingerprint) for index, fingerprint in self._own])

    def agreed_index(self, node_id: NodeId) -> Index:
        """Returns the highest index at which a quorum has this node's fingerprint, or 0."""
        for index, own in sorted(self._own, reverse=True):
            agreeing = [each for each, heard in self._heard.items() if heard.get(index) == own]
            if self._configuration.has_quorum([node_id, *agreeing]):
                return index
        return 0

    def own_at(self, index: Index) -> int | None:
        return self._own.get(index)

    def is_split(self, node_id: NodeId) -> bool | None:
        """Returns True if no state can have a quorum, False if all voters agree, and otherwise None.

        The highest index that tells one or the other counts.
        """
        voters, has_quorum = self._configuration.electorate, self._configuration.has_quorum
        for index, own in sorted(self._own, reverse=True):
            words = {it: own if it == node_id else self._heard.get(it, {}).get(index) for it in voters}
            if (values := set(words.values())) <= {own}:
                return False
            if not any(has_quorum([it for it in voters if words[it] in (value, None)]) for value in values):
                return True
        return None

    def _compare(self, node_id: NodeId, index: Index, own: int, theirs: int) -> None:
        if own == theirs:
            self.suspects.pop(node_id, None)
        else:
            self.suspects[node_id] = Difference(index, own, theirs)

    def _judged(self, index: Index, own: int) -> Difference | None:
        """Returns a Difference if a quorum of the voters has a different fingerprint at this index.

        They must agree on it: nodes that are wrong in different ways outvote nobody.
        """
        witnesses: dict[int, list[NodeId]] = {}
        for node_id, heard in self._heard.items():
            theirs = heard.get(index, own)
            if theirs != own:
                witnesses.setdefault(theirs, []).append(node_id)
        for theirs, nodes in witnesses.items():
            electorate = [node_id for node_id in nodes if node_id in self._configuration.electorate]
            if len(electorate) >= MIN_WITNESSES and self._configuration.has_quorum(electorate):
                return Difference(index, own, theirs)
        return None
