"""Requests of clients for snapshots: translates them for replication, and its answers for clients.

Knows the requests, their results and the messages to replication, but neither connections nor files.
Replication knows which snapshots are open, and for how long.
"""

from collections.abc import Callable
from typing import Any, Final

from kvstore.base.codes import CLUSTER_VERSION, MAX_ARCHIVES
from kvstore.gateway.cluster.cluster_version import VersionApplied
from kvstore.protocol import SNAPSHOT_GONE
from kvstore.protocol.command_decoding import error_result
from kvstore.protocol.history import version_body
from kvstore.protocol.snapshot_requests import (
    Close,
    Entries,
    Follow,
    Open,
    Opened,
    Purge,
    Read,
    Slice,
    SnapshotRequest,
    TellKey,
    encode_closed,
    encode_opened,
    encode_pending,
    encode_slice,
)
from raft.core.crc import crc32
from raft.snapshot_actor_messages import (
    CloseSnapshot,
    EntriesData,
    OpenSnapshot,
    ReadEntries,
    ReadSnapshot,
    SnapshotClosed,
    SnapshotData,
    SnapshotGone,
    SnapshotOpened,
    SnapshotPending,
)

# By version, the command that raises to it, without the digits of its time.
_RAISES: Final = {each: version_body(each, 1 << 32)[:-6] for each in range(4, CLUSTER_VERSION + 1)}
_GONE: Final = "the snapshot is not open at this node (any more): begin again"
_NO_ROOM: Final = "the node's disk has no room for another snapshot: make room, or delete keys and compact"


class SnapshotRequests:
    """Owned by the gateway."""

    def __init__(
        self,
        node: str,
        cluster_id: int,
        *,
        send: Callable[[object], None],
        answer: Callable[[int, bytes], None],
    ) -> None:
        self._node = node
        self._cluster_id = cluster_id
        self._send = send  # to replication
        self._answer = answer
        self.applied = VersionApplied(CLUSTER_VERSION, ())
        self.archive_keys: dict[str, str] = {}  # as in a status. The one that was heard last is last
        self.handlers: dict[type, Callable[[Any], None]] = {
            SnapshotOpened: self._on_opened,
            SnapshotPending: self._on_pending,
            SnapshotData: self._on_data,
            EntriesData: self._on_entries,
            SnapshotClosed: self._on_closed,
            SnapshotGone: self._on_gone,
        }

    def ask(self, ticket: int, request: SnapshotRequest, owner: int = 0) -> None:
        """Asks replication. The answer goes to `answer`, unless replication refuses the ticket."""
        match request:
            case Open(nonce):
                self._send(OpenSnapshot(ticket, nonce, owner=owner))
            case Purge(nonce):
                self._send(OpenSnapshot(ticket, nonce, purges=True, owner=owner))
            case Read(nonce, offset):
                self._send(ReadSnapshot(ticket, nonce, offset))
            case Close(nonce):
                self._send(CloseSnapshot(ticket, nonce))
            case Follow():
                self._send(ReadEntries(ticket, *request))
            case TellKey(nonce):
                self.archive_keys.pop(nonce.hex(), None)
                self.archive_keys[nonce.hex()] = request.key_id
                if len(self.archive_keys) > MAX_ARCHIVES:
                    del self.archive_keys[next(iter(self.archive_keys))]
                self._answer(ticket, encode_closed())

    def _on_opened(self, message: SnapshotOpened) -> None:
        opened = Opened(
            self._node,
            f"{self._cluster_id:016x}",
            message.index,
            message.term,
            message.size_bytes,
            message.checksum,
            message.configuration,
        )
        self._answer(message.ticket, encode_opened(opened))

    def _on_pending(self, message: SnapshotPending) -> None:
        self._answer(message.ticket, encode_pending(message.written_bytes))

    def _on_data(self, message: SnapshotData) -> None:
        answer = Slice(message.offset, crc32(message.data), message.data)
        self._answer(message.ticket, encode_slice(answer))

    def _on_entries(self, message: EntriesData) -> None:
        """Entries before the raise name the former version. So the last release can restore them, and a
        replay knows that the cluster has refused their new commands."""
        former = self.applied.before(message.first_index)
        raised = (each for each, body in _RAISES.items() if each > former and body in message.data)
        version = max(raised, default=former)
        answer = Entries(max(3, version), message.log_first_index, crc32(message.data), message.data)
        self._answer(message.ticket, encode_slice(answer))

    def _on_closed(self, message: SnapshotClosed) -> None:
        self._answer(message.ticket, encode_closed())

    def _on_gone(self, message: SnapshotGone) -> None:
        text = _NO_ROOM if message.is_for_want_of_room else _GONE
        self._answer(message.ticket, error_result(SNAPSHOT_GONE, text))
