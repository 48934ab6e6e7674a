"""The bytes of a log file: log entries in a file of an archive. Pure. The decoder trusts nobody.

    bytes  field
        8  "ASSENT", 0x1A, "C"
        4  format version, 1
        4  the newest rules that the node knew which gave the entries
       16  cluster id, in hexadecimal digits
     8, 8  first and last index
           blocks: length (4), and a batch of entries (`raft/core/entries.py`) that zlib has compressed
        4  CRC-32 of everything before

Blocks may overlap, but leave no entry out. So log files are merged without unpacking a block.
"""

import struct
import zlib
from array import array
from collections.abc import Iterator
from typing import Final, NamedTuple

from kvstore.archive.catalog import LogFile
from kvstore.archive.errors import DamagedArchive, WrongArchive
from kvstore.backup.encryption import GIVE_THE_KEY, key_id_in
from raft.core.entries import CorruptEntries, EntryBatch

FORMAT_VERSION: Final = 1
MAX_BATCH_BYTES: Final = 16 << 20  # far more than a node sends
LATER_RELEASE: Final = "was written for a later release of Assent: use that release"
_MAGIC: Final = b"ASSENT\x1aC"
_HEADER: Final = struct.Struct("<8sII16sQQ")
_NUMBER: Final = struct.Struct("<I")


class Content(NamedTuple):
    cluster_id: str
    rules: int
    blocks: list[bytes]


def block_of(batch: bytes) -> bytes:
    return zlib.compress(batch, 1)


def encode_log_file(log_file: LogFile, content: Content) -> bytes:
    about = (
        FORMAT_VERSION,
        content.rules,
        content.cluster_id.encode(),
        log_file.first_index,
        log_file.last_index,
    )
    blocks = (_NUMBER.pack(len(block)) + block for block in content.blocks)
    data = b"".join([_HEADER.pack(_MAGIC, *about), *blocks])
    return data + _NUMBER.pack(zlib.crc32(data))


def decode_log_file(log_file: LogFile, data: bytes) -> Content:
    """Raises DamagedArchive, and WrongArchive for a later format."""
    end = len(data) - _NUMBER.size
    if key_id_in(data):
        raise damaged(log_file, f"it is encrypted. If the whole archive is, {GIVE_THE_KEY}")
    if end < _HEADER.size or not data.startswith(_MAGIC):
        raise damaged(log_file, "it does not begin as a file of changes does")
    if zlib.crc32(memoryview(data)[:end]) != _NUMBER.unpack_from(data, end)[0]:
        raise damaged(log_file, "its checksum is wrong")
    _, version, rules, cluster_id, first_index, last_index = _HEADER.unpack_from(data)
    if version != FORMAT_VERSION:
        raise WrongArchive(f"{log_file.name} {LATER_RELEASE}")
    if (first_index, last_index) != (log_file.first_index, log_file.last_index):
        raise damaged(log_file, f"it has the entries {first_index} to {last_index}")
    blocks, offset = [], _HEADER.size
    while offset < end:
        start = offset + _NUMBER.size
        offset = start + _NUMBER.unpack_from(data, offset)[0]
        if offset > end:
            raise damaged(log_file, "a block reaches beyond its end")
        blocks.append(data[start:offset])
    return Content(cluster_id.decode(errors="replace"), rules, blocks)


def batches_of(log_file: LogFile, content: Content, hashes: array[int] | None = None) -> Iterator[EntryBatch]:
    """Yields the entries in order, some of them more than once. Raises DamagedArchive.

    An empty array in `hashes` gets the hash of each entry.
    """
    index, hashes = log_file.first_index - 1, array("q") if hashes is None else hashes
    for block in content.blocks:
        unpacker = zlib.decompressobj()
        try:
            batch = EntryBatch.decode(unpacker.decompress(block, MAX_BATCH_BYTES))
        except (zlib.error, CorruptEntries) as error:
            raise damaged(log_file, str(error)) from None
        if not unpacker.eof or unpacker.unused_data:  # zlib checks a block only at its end
            raise damaged(log_file, "a block does not end where its length says")
        if not log_file.first_index <= batch.first_index <= index + 1:
            break
        own = array("q", map(hash, batch.entries))
        start = batch.first_index - log_file.first_index
        known = hashes[start : start + len(own)]
        if known != own[: len(known)]:  # versions before 0.7 merged files without comparing them
            raise damaged(
                log_file, f"it has two pasts, which differ behind log index {batch.first_index - 1}"
            )
        hashes += own[len(known) :]
        index = max(index, batch.last_index)
        yield batch
    if index != log_file.last_index:
        raise damaged(log_file, f"its entries end at {index}")


def damaged(log_file: LogFile, reason: str) -> DamagedArchive:
    return DamagedArchive(f"{log_file.name} is damaged: {reason}")
