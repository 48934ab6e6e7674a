"""What is true in a run, and no node knows: who has what on a disk, who has led, and what is committed.

A cluster is known here by its founding, and not by any id that nodes give it. Shares no code with the core
but the decoding of configurations: who counts, and what a majority is, are worked out anew.
"""

from collections.abc import Callable, Iterable
from itertools import count
from typing import NamedTuple

from raft.core.entries import Entry, EntryBatch, HardState, Index, Recovered, Term
from raft.core.membership import Configuration


class Root(NamedTuple):
    """What a founding begins with: nothing, or the snapshot of a restore."""

    index: Index = 0
    term: Term = 0
    configuration: Configuration | None = None


class Founding:
    """All that follows from one first entry. Within it, an index and a term stand for one entry."""

    def __init__(self, number: int, root: Root, first: Reign) -> None:
        self.number, self.root, self.first = number, root, first
        self.committed: list[Term] = [root.term] * root.index  # by index - 1
        self.committed_in: dict[Term, Index] = {}  # how far the leader of each term has committed
        self.reigns: dict[Term, Reign] = {}
        self.first_entry: Entry | None = None
        self.configurations: list[tuple[Index, Term, Configuration]] = []  # in the order of their making

    @property
    def is_committed(self) -> bool:
        return len(self.committed) > self.root.index

    def term_at(self, index: Index) -> Term | None:
        return self.committed[index - 1] if 0 < index <= len(self.committed) else None

    def is_in(self, recovered: Recovered) -> bool:
        at = self.root.index + 1 - recovered.first_index
        return at < 0 or recovered.entries[at : at + 1] == [self.first_entry]

    def configuration_of(self, term_at: Callable[[Index], Term | None], end: Index) -> Configuration | None:
        """The configuration that is in force for a log with these terms, up to `end`."""
        for index, term, configuration in reversed(self.configurations):
            if index <= end and term_at(index) == term:
                return configuration
        return self.root.configuration

    def deciding(self) -> list[Configuration]:
        """The last committed configuration, and all that may still follow it."""
        end = len(self.committed)
        later = [
            each for index, term, each in self.configurations if index > end and term >= self.committed[-1]
        ]
        return [self.configuration_of(self.term_at, end), *later]


class Directory:
    """One data directory, and what is durable in it. It stays known when its disk is lost."""

    def __init__(self, name: str, storage_id: int) -> None:
        self.name, self.storage_id = name, storage_id
        self.is_of_earlier_release = False  # and was a voter then
        self.was_sent_a_root = False  # so it is none of the founders that were restored
        self.root = Root()
        self.founding: Founding | None = None  # of the entries in its log
        self.former: list[Founding] = []  # all that it has had: a crash may bring an overwritten entry back
        self.votes: dict[Term, str] = {}  # that have left the node
        self.state = HardState()
        self._snapshot_index: Index = 0
        self._terms: list[Term] = []  # by index - 1; 0 where only a snapshot stands for the entry
        self._unsynced: list[tuple[HardState | None, EntryBatch | None]] = []

    def __repr__(self) -> str:
        return f"{self.name}/{self.storage_id:x}"

    def holds(self, index: Index, term: Term | None) -> bool:
        return index <= self._snapshot_index or self._terms[index - 1 : index] == [term]

    def begin_again(self) -> None:
        """Its data was moved aside, and it keeps its id."""
        self.founding, self.former, self.votes, self.is_of_earlier_release = None, [], {}, False

    def join(self, founding: Founding) -> None:
        self.founding, self.root = founding, founding.root
        self.former.append(founding)

    def loaded(self, recovered: Recovered) -> None:
        snapshot = recovered.snapshot
        self._snapshot_index = 0 if snapshot is None else snapshot.index
        self._terms = [0] * (recovered.first_index - 1) + [term for term, _, _ in recovered.entries]
        self.state, self._unsynced = recovered.hard_state, []
        if snapshot is None:
            self.root = Root()
        elif not self.former:
            self.root = Root(snapshot.index, snapshot.term, Configuration.decode(snapshot.configuration))
        held = [each for each in self.former if each.is_in(recovered)]
        self.founding = held[-1] if held else None
        if self.founding is not None:
            self.root = self.founding.root

    def appended(self, state: HardState | None, batch: EntryBatch | None) -> None:
        self._unsynced.append((state, batch))

    def synced(self) -> None:
        for state, batch in self._unsynced:
            self.state = state or self.state
            if batch is not None:
                self._terms[batch.first_index - 1 :] = [term for term, _, _ in batch.entries]
        self._unsynced.clear()

    def snapshot_stored(self, index: Index, *, replaces_log: bool) -> None:
        self.synced()
        self._snapshot_index = index
        if replaces_log:
            self._terms = [0] * index


class Asked(NamedTuple):
    """When a read began, and how far its cluster had committed by then."""

    moment: int
    committed_index: Index


class Campaign(NamedTuple):
    """What a candidate had when it asked for votes."""

    founding: Founding | None
    configuration: Configuration


class Reign:
    """One leader in one term, and what has really reached it."""

    def __init__(self, leader: Directory, term: Term, inherited: list[Term]) -> None:
        self.leader, self.term = leader, term
        self.founding: Founding
        self.inherited = inherited  # the terms of its log at the election, by index - 1
        self.last_index = len(inherited)
        self.acknowledged: dict[Directory, Index] = {}
        self.followed_at: dict[
            Directory, int
        ] = {}  # the latest moment at which each is known to have followed
        self.answered_at: dict[tuple[Directory, int], int] = {}  # by round: when an answer to it last left

    def term_at(self, index: Index) -> Term | None:
        if index > len(self.inherited):
            return self.term if index <= self.last_index else None
        return self.inherited[index - 1] if index else 0


class Ledger:
    """Owned by the cluster. The witnesses of all nodes write in it."""

    def __init__(self) -> None:
        self.foundings: list[Founding] = []
        self.reigns: dict[tuple[Directory, Term], Reign] = {}
        self.requests: dict[tuple[str, int], Asked] = {}  # for read indexes, by follower and number
        self.campaigns: dict[tuple[Directory, Term], Campaign] = {}
        self.moments = count(1)  # orders events, also within a turn
        self._directories: dict[tuple[str, int], Directory] = {}

    def directory(self, name: str, storage_id: int) -> Directory:
        found = self._directories.get((name, storage_id))
        if found is None:
            found = self._directories[name, storage_id] = Directory(name, storage_id)
        return found


def counts(configuration: Configuration, directory: Directory) -> bool:
    """Is this directory the member of its name? Only one of an earlier release can be so without its id."""
    known = configuration.storage_ids.get(directory.name)
    return directory.is_of_earlier_release if known is None else known == directory.storage_id


def are_majority(
    configuration: Configuration, directories: Iterable[Directory], *, found: bool = False
) -> bool:
    """Directories that `found` a cluster count by name, unless they have agreed on their ids beforehand."""
    is_by_name = found and not configuration.storage_ids
    names = {each.name for each in directories if is_by_name or counts(configuration, each)}
    sets = (configuration.voters, configuration.outgoing or configuration.voters)
    return all(2 * len(names & voters) > len(voters) for voters in sets)
