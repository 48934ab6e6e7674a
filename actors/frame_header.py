"""Encodes and decodes the header of frames between nodes: sender, receiver, incarnation and sequence.

Layout: magic "AP", version byte, cluster id, incarnation and storage id (8 bytes each, big-endian), then
source node, source actor, destination node and destination actor (a length byte and UTF-8 each), then the
sequence (8 bytes). Everything before the sequence is the same for all frames of one pair of actors, so both
ends remember it as one string. Express frames have their own connection and count, and the highest bit of
their sequence is set.

A zero byte and a label may follow the name of the source actor. The last zero byte counts, so a name that
has one is always followed by another.
"""

import struct
from typing import NamedTuple

from actors.address import Address
from actors.errors import MalformedFrame

MAGIC = b"AP"
HEADER_VERSION = 3
LONGEST_NAME_BYTES = 255
SEQUENCE_BYTES = 8
FIRST_EXPRESS_BYTE = 0x80  # the lowest first byte of an express frame's sequence
FIRST_EXPRESS_SEQUENCE = FIRST_EXPRESS_BYTE << 56
_FIXED = struct.Struct(">2sBQQQ")
encode_sequence = struct.Struct(">Q").pack
LONGEST_HEADER_BYTES = _FIXED.size + 4 * (1 + LONGEST_NAME_BYTES) + SEQUENCE_BYTES


class Header(NamedTuple):
    """A header without its sequence."""

    cluster_id: int
    incarnation: int  # random for each start of a process
    source: Address
    destination: Address
    storage_id: int = 0  # random for each data directory; 0: the sender has none
    label: str = ""


class WrongVersion(MalformedFrame):
    """The sender uses another version of the peer protocol."""


def encode_prefix(header: Header) -> bytes:
    """Encodes the header without its sequence."""
    parts = [_FIXED.pack(MAGIC, HEADER_VERSION, header.cluster_id, header.incarnation, header.storage_id)]
    actor = header.source.actor
    if header.label or "\0" in actor:
        actor += f"\0{header.label}"
    for name in (header.source.node, actor, *header.destination):
        encoded = name.encode()
        assert 0 < len(encoded) <= LONGEST_NAME_BYTES, f"a name of {len(encoded)} bytes does not fit a header"
        parts.append(bytes([len(encoded)]) + encoded)
    return b"".join(parts)


def decode_prefix(prefix: bytes) -> Header:
    """Decodes what `encode_prefix` wrote. Raises MalformedFrame, or WrongVersion for another version."""
    if len(prefix) < len(MAGIC) + 1 or prefix[:2] != MAGIC:
        raise MalformedFrame("not a header")
    if prefix[2] != HEADER_VERSION:
        raise WrongVersion(f"header version {prefix[2]}")
    if len(prefix) < _FIXED.size:
        raise MalformedFrame("a header ends too early")
    _, _, cluster_id, incarnation, storage_id = _FIXED.unpack_from(prefix)
    names: list[str] = []
    offset = _FIXED.size
    for _ in range(4):
        if offset >= len(prefix):
            raise MalformedFrame("a header ends too early")
        end = offset + 1 + prefix[offset]
        if end > len(prefix) or end == offset + 1:
            raise MalformedFrame("a header has a bad name")
        try:
            names.append(prefix[offset + 1 : end].decode())
        except UnicodeDecodeError as error:
            raise MalformedFrame("a name is not UTF-8") from error
        offset = end
    if offset != len(prefix):
        raise MalformedFrame("a header is too long")
    actor, label = names[1], ""
    if "\0" in actor:
        actor, _, label = actor.rpartition("\0")
        if not label and "\0" not in actor:
            raise MalformedFrame("a header has an empty label")
    source, destination = Address(names[0], actor), Address(names[2], names[3])
    return Header(cluster_id, incarnation, source, destination, storage_id, label)
