"""The fence: a durable mark that a node's state is wrong, or that its log has lost acknowledged entries.

A fenced node never serves again. The mark is never removed; an implementation of `Fence` stores it.
"""

from typing import NamedTuple, Protocol

from raft.core.entries import Index, Recovered
from raft.core.ready import Forgotten
from raft.state_machine import Restorable
from raft.storage import Storage, restored_index
lazy from raft.core import Core


class FenceMark(NamedTuple):
    """Why a node is fenced.

    If its state differs from a majority: the log index, its own fingerprint and theirs. If it has forgotten
    entries: the last index that it had acknowledged, and 0 for both fingerprints. If a leader contradicts it:
    the index and the term of its committed entry, and the leader's term. If it is displaced: 0, its storage
    id, and the one that the other cluster knows.
    """

    index: Index  # type: ignore[assignment]  # hides tuple.index
    own: int
    theirs: int
    reason: str
    # Its disk may lack acknowledged entries or votes. So it must not vote, nor count for a quorum.
    has_forgotten: bool = False

    @property
    def is_disputed(self) -> bool:
        """Its data may be the only copy of acknowledged writes, so only a person may give it up."""
        return self.has_forgotten and self.own != 0

    @property
    def is_displaced(self) -> bool:
        """It has founded a cluster alone, and is a member of another one."""
        return self.is_disputed and self.index == 0

    def fields(self) -> dict[str, object]:
        """Return the fields for display and status reports, with fingerprints as hexadecimal digits."""
        return {
            "index": self.index,
            "own": f"{self.own:016x}",
            "theirs": f"{self.theirs:016x}",
            "reason": self.reason,
        }

    def warning(self) -> str:
        """Return a warning for readers of such a node's files.

        There is only one mark, so a node that has forgotten entries may have had a wrong state before.
        """
        where = f" at index {self.index}" if self.index else ""
        if self.is_disputed:
            return f"this node had fenced itself{where}: {self.reason}"
        log = "its log may lack what was acknowledged, and " if self.has_forgotten else ""
        what = f"{log}its state may be wrong, its snapshots too"
        return f"this node had fenced itself{where}: {self.reason}; {what}"


class Fence(Protocol):
    """Owned by a node's applier."""

    mark: FenceMark | None  # None: the node is not fenced

    def keep_room(self) -> None:
        """Reserve room on the disk for a mark. Called once, at a successful start."""

    def put_up(self, mark: FenceMark) -> None:
        """Make the mark durable. Raises StorageFailed: then the process must end."""


class MemoryFence:
    """A fence for nodes whose storage is in memory, too."""

    def __init__(self) -> None:
        self.mark: FenceMark | None = None

    def keep_room(self) -> None:
        pass

    def put_up(self, mark: FenceMark) -> None:
        self.mark = mark


def restored_unless_fenced(
    fence: Fence, machine: Restorable, storage: Storage, recovered: Recovered
) -> Index:
    """Restore the recovered snapshot into a new state machine, unless the node is fenced.

    Return the last applied index. A fenced node needs no state, and its snapshot may be wrong.
    """
    if fence.mark is None:
        index = restored_index(machine, storage, recovered)
        fence.keep_room()  # only now, because a refused start must not change the directory
        return index
    return 0 if recovered.snapshot is None else recovered.snapshot.index


def withdraw_behind(fence: Fence, core: Core) -> None:
    """Make the core of a node that has forgotten entries withdraw. Call this before it gets any message."""
    if fence.mark is not None and fence.mark.has_forgotten:
        core.withdraw()
        core.founding.is_displaced = fence.mark.is_displaced


def mark_of(forgotten: Forgotten) -> FenceMark:
    """Return the mark for entries that the core found missing."""
    leader_id, term, known_index, held_index = forgotten
    reason = (
        f"it has acknowledged its log up to {known_index} to {leader_id} in term {term}, and no more "
        f"of it is here than up to {held_index}: its data directory was cut, or is an old copy"
    )
    return FenceMark(known_index, 0, 0, reason, True)
