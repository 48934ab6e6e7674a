"""The configuration of a cluster: its members, and which sets of them make a quorum.

Knows sets of names and their majorities; nothing of logs, terms or messages. All code that counts votes or
acknowledgements asks a Configuration. Each set in `quorums` must agree by itself. There is usually one such
set, and a joint configuration has two: the old voters and the new (Raft §6, dissertation 4.3). Configurations
travel in the log. Each has the same bytes on all nodes."""

import json
import re
from collections.abc import Collection, Iterable, Mapping
from hashlib import sha256
from typing import Any

from raft.core.entries import MAX_CONFIGURATION_BYTES, NodeId
from raft.core.majority import VoteResult, has_majority, majority_value, vote_result

LONGEST_NAME_BYTES = 255  # of a node's name; messages have no room for longer ones
_STORAGE_ID = re.compile(r"#(?!0{16})([0-9a-f]{16})\Z")
# Marks are encoded among the removed names, because the fields of a stored configuration are fixed.
_MARK = re.compile(r"#founding:(pending|[0-9a-f]{16})|#storage:[0-9a-f]{16}:(?!0{16})[0-9a-f]{16}")
_FOUNDING = "#founding"
PENDING = "pending"  # the founding of a restored snapshot, whose members have had no leader yet
RECOVERED = "5a1ba9ed"  # begins the founding of a recovered replica, which has kept its old cluster id


class CorruptConfiguration(ValueError):
    """The bytes are not an encoded configuration."""


def has_bytes(text: str) -> bool:
    """Can `text` be encoded? Lone surrogates cannot, so no message or file can hold them."""
    try:
        text.encode()
    except UnicodeEncodeError:
        return False
    return True


def is_name(name: str) -> bool:
    """Is this a valid name for a node?"""
    return has_bytes(name) and 0 < len(name.encode()) <= LONGEST_NAME_BYTES


class Configuration:
    """Never changes: a change of membership makes a new one. Two are equal if members and addresses are.

    A node that waits to be added to a cluster has an empty one.
    """

    __slots__ = (
        "addresses",
        "electorate",
        "founding",
        "incoming",
        "learners",
        "marks",
        "members",
        "outgoing",
        "quorums",
        "removed",
        "retiring",
        "storage_ids",
        "voters",
    )

    def __init__(
        self,
        voters: Iterable[NodeId] = (),
        learners: Iterable[NodeId] = (),
        outgoing: Iterable[NodeId] = (),
        *,
        addresses: Mapping[NodeId, str] | None = None,
        removed: Iterable[NodeId] = (),
        incoming: Iterable[NodeId] = (),
        retiring: Iterable[NodeId] = (),
        marks: Iterable[str] = (),
    ) -> None:
        self.voters: frozenset[NodeId] = frozenset(voters)  # the new ones, while joint
        # Learners receive the log and count for no quorum (dissertation 4.2.1). While joint, an old voter
        # that becomes a learner is in both sets.
        self.learners: frozenset[NodeId] = frozenset(learners)
        self.outgoing: frozenset[NodeId] = frozenset(outgoing)  # the old voters while joint, otherwise empty
        self.members: frozenset[NodeId] = self.voters | self.learners | self.outgoing
        # The addresses of members only; some may be missing.
        self.addresses: Mapping[NodeId, str] = dict(addresses or {})
        self.marks: frozenset[str] = frozenset(marks)  # each is a key, a colon and a value
        marked = dict(mark.rsplit(":", 1) for mark in sorted(self.marks))
        self.founding: str = marked.get(_FOUNDING, "")  # see founding.py
        # A storage id (see storages.py) stands in a mark, or after a "#" at the end of the member's address.
        ids = {node: marked.get(_storage_key(node)) for node in sorted(self.members) if marked}
        ids |= {node: found[1] for node, at in self.addresses.items() if (found := _STORAGE_ID.search(at))}
        self.storage_ids: Mapping[NodeId, int] = {node: int(its, 16) for node, its in ids.items() if its}
        # Names of former members, which are never used again: a node that lost its disk must not vote under
        # the name with which it voted before.
        self.removed: frozenset[NodeId] = frozenset(removed)
        # The next change, which every leader continues. The incoming learners become voters once they have
        # caught up, and the retiring members leave in the same step. Members retire only if others come.
        self.incoming: frozenset[NodeId] = frozenset(incoming)
        self.retiring: frozenset[NodeId] = frozenset(retiring)
        # Each of these sets must agree by its own majority.
        self.quorums: tuple[frozenset[NodeId], ...] = (
            (self.voters, self.outgoing) if self.outgoing else (self.voters,)
        )
        self.electorate: frozenset[NodeId] = self.voters | self.outgoing  # the nodes whose votes count
        problem = self._problem()
        if problem is not None:
            raise AssertionError(problem)  # not an assert: decode() relies on it

    def _problem(self) -> str | None:
        """Describes what is wrong with these sets. Returns None if they are valid."""
        both = self.voters & self.learners
        if both:
            return f"{sorted(both)} cannot be voters and learners at once"
        if self.outgoing and not self.voters:
            return "a joint configuration leads to some voters"
        back = self.removed & self.members
        if back:
            return f"{sorted(back)} cannot be members again"
        if not self.addresses.keys() <= self.members:
            return f"{sorted(self.addresses.keys() - self.members)} have addresses and are no members"
        if not self.incoming <= self.learners:
            return f"{sorted(self.incoming - self.learners)} are to be voters and are no learners"
        if not self.retiring <= self.members - self.incoming or (self.retiring and not self.incoming):
            return f"{sorted(self.retiring)} are to retire for {sorted(self.incoming)}"
        return None

    # -- questions -------------------------------------------------------------------------------------

    @property
    def is_joint(self) -> bool:
        """Must two sets of voters agree (Raft §6)?"""
        return bool(self.outgoing)

    def may_campaign(self, node_id: NodeId) -> bool:
        """False for a learner, and for a node that waits to be added."""
        return node_id in self.electorate

    def has_quorum(self, nodes: Collection[NodeId]) -> bool:
        """Do these nodes include a majority of each set that must agree?"""
        return all(has_majority(quorum, nodes) for quorum in self.quorums)

    def quorum_value(self, values: Mapping[NodeId, int]) -> int:
        """The largest number that a quorum has reached: a commit index, or a confirmed read round."""
        value = majority_value(self.voters, values)
        return min(value, majority_value(self.outgoing, values)) if self.outgoing else value

    def vote_result(self, granted: Collection[NodeId], denied: Collection[NodeId]) -> VoteResult:
        """Won with a majority of each set; lost once one set cannot reach its majority."""
        results = [vote_result(quorum, granted, denied) for quorum in self.quorums]
        if VoteResult.LOST in results:
            return VoteResult.LOST
        return VoteResult.PENDING if VoteResult.PENDING in results else VoteResult.WON

    # -- the next configurations -----------------------------------------------------------------------

    def toward(self, target: Configuration) -> Configuration:
        """The next configuration on the way to `target`. Keeps known addresses and removed names.

        It is the target itself if at most one voter changes, because any majorities of both then share a node
        (dissertation 4.1). Otherwise it is a joint configuration (Raft §6).
        """
        outgoing = self.voters if len(self.voters ^ target.voters) > 1 else frozenset()
        return self._successor(target.voters, target.learners, outgoing, target)

    def left(self) -> Configuration:
        """The configuration after this joint one, with only the new voters."""
        assert self.is_joint, f"{self} is not joint"
        return self._successor(self.voters, self.learners, frozenset(), self)

    def completed(self, ready: Collection[NodeId]) -> Configuration:
        """The target in which these incoming learners are voters, and the retiring members are gone."""
        entering = self.incoming & frozenset(ready)
        assert entering and (entering == self.incoming or not self.retiring), f"{self}: not only {ready}"
        return Configuration(
            (self.voters - self.retiring) | entering,
            self.learners - self.retiring - entering,
            incoming=self.incoming - entering,
        )

    def founded(self, founding: str) -> Configuration:
        """The same, with this founding id, or with none."""
        marks = _without(self.marks, {_FOUNDING}) | ({f"{_FOUNDING}:{founding}"} if founding else set())
        return self._with(self.addresses, marks)

    def with_storage_ids(self, ids: Mapping[NodeId, int], *, in_addresses: bool = False) -> Configuration:
        """The same, with these ids. Stored configurations of the service have them in the addresses, and
        those of the library among the marks."""
        if in_addresses:
            places = {node: _STORAGE_ID.sub("", self.addresses.get(node, "")) for node in ids}
            addresses = {node: f"{places[node]}#{its:016x}" for node, its in ids.items()}
            return self._with({**self.addresses, **addresses}, self.marks)
        marks = {f"{_storage_key(node)}:{its:016x}" for node, its in ids.items()}
        return self._with(self.addresses, _without(self.marks, {*map(_storage_key, ids)}) | marks)

    def _with(self, addresses: Mapping[NodeId, str], marks: Iterable[str]) -> Configuration:
        return Configuration(
            **{name: getattr(self, name) for name in _SETS}, addresses=addresses, marks=marks
        )

    def _successor(
        self,
        voters: frozenset[NodeId],
        learners: frozenset[NodeId],
        outgoing: frozenset[NodeId],
        other: Configuration,
    ) -> Configuration:
        members = voters | learners | outgoing
        addresses = {**self.addresses, **other.addresses}
        marks = _without(self.marks, {*map(_key_of, other.marks)}) | other.marks
        return Configuration(
            voters,
            learners,
            outgoing,
            addresses={node: address for node, address in addresses.items() if node in members},
            removed=self.removed | (self.members - members),
            incoming=other.incoming,
            retiring=other.retiring,
            marks=_without(marks, {*map(_storage_key, self.members - members)}),
        )

    # -- bytes -----------------------------------------------------------------------------------------

    def encode(self) -> bytes:
        """A configuration gives the same bytes on any node. Empty fields are left out."""
        fields: dict[str, object] = {name: sorted(getattr(self, name)) for name in _SETS}
        fields["addresses"] = self.addresses
        fields["removed"] = sorted(self.removed | self.marks)
        kept = {name: value for name, value in fields.items() if value}
        return json.dumps(kept, sort_keys=True, separators=(",", ":"), ensure_ascii=False).encode()

    @classmethod
    def decode(cls, blob: bytes) -> Configuration:
        """Raises CorruptConfiguration for bytes that encode() did not make, and for too many bytes."""
        if len(blob) > MAX_CONFIGURATION_BYTES:
            raise CorruptConfiguration(f"it has {len(blob)} bytes")
        try:
            fields = json.loads(blob)
        except (ValueError, RecursionError) as error:
            raise CorruptConfiguration(str(error)) from None
        if not isinstance(fields, dict) or not fields.keys() <= _FIELDS:
            raise CorruptConfiguration("it is not an object with the fields of a configuration")
        addresses = fields.pop("addresses", {})
        if not isinstance(addresses, dict) or not all(isinstance(each, str) for each in addresses.values()):
            raise CorruptConfiguration("addresses are not a map of strings")
        if not all(isinstance(names, list) and _are_names(names) for names in fields.values()):
            raise CorruptConfiguration("a set of members is not a list of names")
        removed = {*fields.pop("removed", ())}
        marks = {*filter(_MARK.fullmatch, removed)}
        try:
            made = cls(**fields, addresses=addresses, removed=removed - marks, marks=marks)
            again = made.encode()
        except (AssertionError, UnicodeEncodeError) as error:
            raise CorruptConfiguration(str(error)) from None
        if again != bytes(blob):
            raise CorruptConfiguration("it is not written as encode() writes it")
        return made

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Configuration):
            return NotImplemented
        return all(getattr(self, name) == getattr(other, name) for name in (*_SETS, "addresses"))

    def __hash__(self) -> int:
        return hash((self.voters, self.learners, self.outgoing))

    def __repr__(self) -> str:
        told = [f"{name}={sorted(getattr(self, name))}" for name in _SETS if getattr(self, name)]
        return f"Configuration({', '.join(told)})"


_SETS = ("voters", "learners", "outgoing", "removed", "incoming", "retiring")
_FIELDS = frozenset({*_SETS, "addresses"})


def _storage_key(node: NodeId) -> str:
    """A mark must be as short as a name, so it has a digest of the member's."""
    return f"#storage:{sha256(node.encode(errors='replace')).hexdigest()[:16]}"


def _key_of(mark: str) -> str:
    return mark.rpartition(":")[0]


def _without(marks: Iterable[str], keys: Collection[str]) -> set[str]:
    return {mark for mark in marks if _key_of(mark) not in keys}


def _are_names(values: list[Any]) -> bool:
    return all(isinstance(value, str) and is_name(value) for value in values)
