"""Messages about snapshots among the actors of one node: taking one, restoring one, and reading one for a
client.

May know the core's values. A snapshot travels in slices within a node, and in chunks between nodes.
"""

from dataclasses import dataclass, field

# Length of a slice, unless it is the last one or the state machine ends it earlier. Encoding a slice from
# small records takes one to two milliseconds, and a command may have to wait for that.
SLICE_BYTES = 64 << 10


@dataclass(slots=True)
class TakeSnapshot:
    """replication to applier: take a snapshot of the state as it is now, and send its first slice."""


@dataclass(slots=True)
class NextSlice:
    """replication to applier: send the next `count` slices of the snapshot at `index`, joined."""

    index: int
    count: int = 1
    seconds: float = 0.0  # once this has passed, fewer are sent, but at least one


@dataclass(slots=True)
class SnapshotSlice:
    """applier to replication: the answer to TakeSnapshot and NextSlice."""

    index: int
    offset: int
    data: bytes
    is_last: bool
    is_urgent: bool = False  # commands wait for the last slice


@dataclass(slots=True)
class SnapshotFailed:
    """applier to replication and gateway, handed over: the machine cannot give a snapshot now."""

    reason: str


@dataclass(slots=True)
class SnapshotGivenUp:
    """replication to applier: the snapshot at `index` was given up, so drop what is left of it."""

    index: int


@dataclass(slots=True)
class IncomingSlice:
    """replication to applier: a slice of a leader's snapshot that is not whole yet. RestoreSnapshot follows,
    unless the transfer breaks off."""

    index: int
    term: int  # of the entry at `index`
    offset: int
    data: bytes


@dataclass(slots=True)
class RestoreSnapshot:
    """replication to applier: replace the state by the leader's snapshot. Ask for its slices."""

    index: int
    size_bytes: int
    term: int = 0  # of the entry at `index`. The two numbers are in the name of the snapshot's file


@dataclass(slots=True)
class InstalledSliceWanted:
    """applier to replication: send the slice of the installed snapshot that begins at `offset`."""

    index: int
    offset: int


@dataclass(slots=True)
class InstalledSlice:
    """replication to applier: the answer to InstalledSliceWanted."""

    index: int
    offset: int
    data: bytes


@dataclass(slots=True)
class SnapshotRestored:
    """applier to replication: the snapshot at `index` is restored. Send the entries that follow."""

    index: int


@dataclass(slots=True)
class OpenSnapshot:
    """gateway to replication: open a snapshot that includes everything acknowledged so far.

    `stream` is the client's name for it. Answered by SnapshotOpened; by SnapshotPending, after which the
    gateway asks again; or by Refused or SnapshotGone, after which nothing is open.

    With `purges`, it is opened only once the disk has no older snapshot, and no entry from before the call.
    """

    ticket: int
    stream: bytes
    purges: bool = False
    owner: int = field(default=0, compare=False)  # who asks; one owner cannot take all streams
    is_read: bool = True  # False: nobody reads or closes it, so it must not keep its snapshot on the disk

    @property
    def tickets(self) -> list[int]:
        return [self.ticket]


@dataclass(slots=True)
class SnapshotPending:
    """replication to gateway: the snapshot is not complete yet. `written_bytes` are on disk, of it or of an
    earlier one."""

    ticket: int
    written_bytes: int


@dataclass(slots=True)
class SnapshotOpened:
    """replication to gateway: the snapshot is open, and is kept while it is read."""

    ticket: int
    index: int
    term: int
    configuration: bytes  # encoded (raft/core/membership.py)
    size_bytes: int
    checksum: int  # CRC-32 of all of it


@dataclass(slots=True)
class ReadSnapshot:
    """gateway to replication: read the slice at `offset`. SnapshotData, SnapshotGone or Refused answers."""

    ticket: int
    stream: bytes
    offset: int


@dataclass(slots=True)
class SnapshotData:
    """replication to gateway: the answer to ReadSnapshot."""

    ticket: int
    offset: int
    data: bytes  # empty from the end of the snapshot on


@dataclass(slots=True)
class CloseSnapshot:
    """gateway to replication: the client has read all it wants. Always answered by SnapshotClosed."""

    ticket: int
    stream: bytes


@dataclass(slots=True)
class SnapshotClosed:
    """replication to gateway: the answer to CloseSnapshot."""

    ticket: int


@dataclass(slots=True)
class SnapshotGone:
    """replication to gateway: the stream is not open, or no longer."""

    ticket: int
    is_for_want_of_room: bool = False  # the disk has no room for the snapshot; another node's may have


@dataclass(slots=True)
class ReadEntries:
    """gateway to replication: read committed entries. EntriesData or Refused answers."""

    ticket: int
    reader: bytes  # the client's name for its copy of the log
    first_index: int
    last_index: int  # less than first_index: the client only tells how far it is
    saved_index: int  # it needs no entry up to here any more
    age_ms: int  # its copy has all that was committed this long ago. 0: it does not know


@dataclass(slots=True)
class EntriesData:
    """replication to gateway: the answer to ReadEntries."""

    ticket: int
    log_first_index: int  # earlier entries are compacted
    data: bytes  # an encoded batch with the first of the wanted entries; empty if this node has none
    first_index: int  # of the wanted entries


SNAPSHOT_MESSAGES: tuple[type, ...] = (
    TakeSnapshot,
    NextSlice,
    SnapshotSlice,
    SnapshotGivenUp,
    IncomingSlice,
    RestoreSnapshot,
    InstalledSliceWanted,
    InstalledSlice,
    SnapshotRestored,
    OpenSnapshot,
    SnapshotPending,
    SnapshotOpened,
    ReadSnapshot,
    SnapshotData,
    CloseSnapshot,
    SnapshotClosed,
    SnapshotGone,
    ReadEntries,
    EntriesData,
)
