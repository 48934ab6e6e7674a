"""The bytes of a small backup file, made without a node."""

from zlib import crc32

from raft.core.entries import SnapshotMeta
from raft.disk.snapshot_files import SnapshotHeader, encode_chunk

CONTENT = bytes(range(256)) * 8


def file_bytes(content: bytes = CONTENT, chunk_bytes: int = 700) -> bytes:
    meta = SnapshotMeta(7, 2, b"{}", len(content), crc32(content))
    chunks = [content[start : start + chunk_bytes] for start in range(0, len(content), chunk_bytes)]
    encoded = [encode_chunk(meta, number, data) for number, data in enumerate(chunks)]
    return SnapshotHeader("old", chunk_bytes, meta).encode() + b"".join(encoded)
