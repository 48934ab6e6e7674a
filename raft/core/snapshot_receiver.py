"""Receives a leader's snapshot in chunks, and installs it when it is whole (Raft §7, figure 13).

May know the core and the messages, and nothing of disks: the owner of the core writes each accepted chunk.
Only the chunk that comes next is accepted. Any other chunk is answered with the offset that is wanted. A
newer snapshot or a restart discards what was received. A chunk with a wrong checksum counts as lost. If only
the checksum of the whole snapshot is wrong, all of it is received again, after a pause.
"""

import logging

from raft.core.contradictions import is_contradicted
from raft.core.crc import crc32_behind
from raft.core.entries import LIMIT, Index, NodeId, SnapshotMeta
from raft.core.membership import Configuration, CorruptConfiguration
from raft.core.messages import InstallSnapshot, InstallSnapshotResponse
from raft.core.ready import ReceivedChunk
lazy from raft.core.core import Core

log = logging.getLogger("assent.snapshot")

# After a damaged snapshot, resume() is called at most this many times before the next try.
MAX_PAUSES = 64


class SnapshotReceiver:
    """Owned by a core's Snapshots. A new leader may go on where the last one ended."""

    __slots__ = (
        "_checksum",
        "_configuration",
        "_core",
        "_damaged_chunks",
        "_leader_term",
        "_meta",
        "_next_pauses",
        "_offset",
        "_pauses",
    )

    def __init__(self, core: Core) -> None:
        self._core = core
        self._meta: SnapshotMeta | None = None  # the snapshot that is being received
        self._configuration = Configuration()  # the configuration in _meta
        self._leader_term = 0  # the term of the leader that sent the last accepted chunk
        self._offset = 0  # all data before it was accepted
        self._checksum = 0  # CRC-32 of that data
        self._damaged_chunks = 0  # the count since a snapshot was last begun or finished
        self._pauses = 0  # resume() must be called this many times before a chunk is accepted again
        self._next_pauses = 1  # _pauses after the next damaged snapshot

    @property
    def is_suspended(self) -> bool:
        """Is every chunk ignored for now, as if it were lost?"""
        return self._pauses > 0

    def suspend(self, pauses: int = 1) -> None:
        """Discard what was received, and ignore chunks until resume() was called `pauses` times."""
        self._meta, self._offset, self._checksum = None, 0, 0
        self._pauses = pauses

    def resume(self) -> None:
        """To be called about once a second: the disk may have room by now."""
        self._pauses = max(0, self._pauses - 1)

    @property
    def is_under_way(self) -> bool:
        """Is a snapshot being received that is still newer than the commit index?"""
        return self._meta is not None and self._meta.index > self._core.commit_index

    def take(self, leader_id: NodeId, message: InstallSnapshot) -> Index | None:
        """Take in a chunk. Returns the match index to acknowledge, if there is one."""
        core = self._core
        if not _is_well_formed(message):
            core.ignored_messages += 1
            return None
        if message.chunk_checksum != message.checksum_of_chunk():
            self._note_damage(leader_id, message)
            return None
        if is_contradicted(core, message.index, message.snapshot_term):
            return None
        if message.index <= core.commit_index:
            return core.commit_index  # late: all entries that it stands for are here
        if core.log.term_at(message.index) == message.snapshot_term:
            # The log has the snapshot's last entry and so all before it, and keeps the entries after it (rule
            # 6).
            core.commit_to(message.index)
            return message.index
        if core.snapshots.awaits_installation:
            # A snapshot was finished in this turn, and is not on disk under its name yet. A chunk of the next
            # snapshot would be written into it.
            if not message.is_question():
                self._want(leader_id, message, 0)
            return None
        if self.is_suspended:
            return None
        if not self._is_continued_by(message) and not self._begin(leader_id, message):
            return None
        self._leader_term = message.term
        if message.offset == self._offset and not message.is_question():
            self._take_chunk(message)
            if self._offset == message.size_bytes:
                return self._finish(leader_id, message)
        self._want(leader_id, message, self._offset)
        return None

    def _want(self, leader_id: NodeId, message: InstallSnapshot, offset: int) -> None:
        """Answer a chunk with the offset that is wanted next."""
        sent_offset = message.offset + len(message.data)
        response = InstallSnapshotResponse(self._core.term, message.index, offset, sent_offset)
        self._core.send(leader_id, response)

    def _is_continued_by(self, message: InstallSnapshot) -> bool:
        """Is it a chunk of the snapshot that is being received, from any leader?"""
        meta = self._meta
        return meta is not None and (meta.index, meta.term, meta.size_bytes, meta.checksum) == (
            message.index,
            message.snapshot_term,
            message.size_bytes,
            message.checksum,
        )

    def _begin(self, leader_id: NodeId, message: InstallSnapshot) -> bool:
        """Begin to receive this snapshot, and discard another one. Returns False if the chunk cannot begin
        it."""
        core, meta = self._core, self._meta
        if meta is not None and message.term == self._leader_term and message.index <= meta.index:
            core.ignored_messages += 1  # a late chunk of a snapshot that this leader no longer sends
            return False
        try:
            configuration = Configuration.decode(message.configuration)
        except CorruptConfiguration:
            # Only the first chunk carries the configuration. This is another chunk, or a broken one.
            configuration = None
        if meta is not None:
            self._tell_damage()
        self._meta, self._offset, self._checksum = None, 0, 0
        if message.offset or configuration is None:
            self._want(leader_id, message, 0)
            return False
        self._configuration = configuration
        self._meta = SnapshotMeta(
            message.index, message.snapshot_term, message.configuration, message.size_bytes, message.checksum
        )
        return True

    def _note_damage(self, leader_id: NodeId, message: InstallSnapshot) -> None:
        """Do not answer a damaged chunk, so that the leader sends it again."""
        self._core.ignored_messages += 1
        self._damaged_chunks += 1
        if self._damaged_chunks == 1:
            log.warning(
                "a chunk of a snapshot came damaged index=%d offset=%d bytes=%d from=%s",
                message.index,
                message.offset,
                len(message.data),
                leader_id,
            )

    def _tell_damage(self) -> None:
        """A snapshot ends. Only its first damaged chunk was logged: log how many there were."""
        if self._damaged_chunks > 1:
            log.warning("a snapshot has ended damaged_chunks=%d", self._damaged_chunks)
        self._damaged_chunks = 0

    def _take_chunk(self, message: InstallSnapshot) -> None:
        meta = self._meta
        assert meta is not None, "a chunk of no snapshot"
        self._core.snapshots.add_received(ReceivedChunk(meta, self._offset, message.data))
        self._offset += len(message.data)
        # The checksum of the chunk is right, so the data need not be read again for the overall checksum.
        before = self._checksum ^ message.checksum_before_data()
        self._checksum = crc32_behind(before, message.chunk_checksum, len(message.data))

    def _finish(self, leader_id: NodeId, message: InstallSnapshot) -> Index | None:
        core, meta = self._core, self._meta
        assert meta is not None, "no snapshot is being received"
        self._meta = None
        self._tell_damage()
        if self._checksum != meta.checksum:
            core.ignored_messages += 1
            self._refuse_whole(leader_id, meta)
            return None
        self._next_pauses = 1
        core.snapshots.install(meta, self._configuration)
        return meta.index

    def _refuse_whole(self, leader_id: NodeId, meta: SnapshotMeta) -> None:
        """Receive a damaged snapshot again after a pause. The pause doubles each time, as the cause may
        last."""
        log.warning(
            "a snapshot came damaged index=%d from=%s bytes=%d checksum=%08x expected=%08x pause_seconds=%d",
            meta.index,
            leader_id,
            meta.size_bytes,
            self._checksum,
            meta.checksum,
            self._next_pauses,
        )
        self.suspend(self._next_pauses)
        self._next_pauses = min(2 * self._next_pauses, MAX_PAUSES)


def _is_well_formed(message: InstallSnapshot) -> bool:
    return (
        1 <= message.index < LIMIT
        and 1 <= message.snapshot_term <= message.term
        and 0 <= message.offset <= message.offset + len(message.data) <= message.size_bytes
    )
