"""The checksum that tells the retry of a write from another write under the same sequence."""

from typing import Final
from zlib import crc32

# The size of a msgpack integer, or of the head of an array, by its first byte.
_LONG: Final = {0xCC: 2, 0xCD: 3, 0xCE: 5, 0xCF: 9, 0xD0: 2, 0xD1: 3, 0xD2: 5, 0xD3: 9, 0xDC: 3, 0xDD: 5}
_SIZES: Final = tuple(_LONG.get(first, 1) for first in range(256))


def command_checksum(body: bytes) -> int:
    """Returns the CRC-32 of operation and arguments. `body` is a valid write in a session, without a tag.

    The three numbers before them are left out, because a retry may acknowledge more.
    """
    at = _SIZES[body[0]]
    at += _SIZES[body[at]]
    at += _SIZES[body[at]]
    return crc32(body[at + _SIZES[body[at]] :])
