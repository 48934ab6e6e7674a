"""Packs the envelope of a frame into the name of its connection. Pure.

A REQ socket, and each ROUTER on the way, put parts before a request, and expect them before the reply. The
owner of a port gets them as part of the sender's name. So it answers as it answers anybody, and the port
keeps nothing for an envelope.
"""

from typing import Final

MAX_ENVELOPE_PARTS: Final = 16
MAX_PART_BYTES: Final = 255  # as for a routing id
# Ends each name with an envelope, and no other.
ENVELOPE_MARK: Final = b"\xff\0envelope\0\xff"
_SIZE_BYTES: Final = 2


def with_envelope(connection: bytes, parts: list[bytes]) -> bytes:
    packed = b"".join(bytes([len(part)]) + part for part in parts)
    return connection + packed + len(packed).to_bytes(_SIZE_BYTES) + ENVELOPE_MARK


def has_envelope(name: bytes) -> bool:
    return name.endswith(ENVELOPE_MARK)


def split_envelope(name: bytes) -> tuple[bytes, list[bytes]]:
    """Returns the name of the connection itself, and the parts of the envelope, if there is one."""
    if not has_envelope(name):
        return name, []
    end = len(name) - len(ENVELOPE_MARK) - _SIZE_BYTES
    at = start = max(0, end - int.from_bytes(name[end : end + _SIZE_BYTES]))
    parts = []
    while at < end:
        parts.append(name[at + 1 : at + 1 + name[at]])
        at += 1 + name[at]
    return name[:start], parts
