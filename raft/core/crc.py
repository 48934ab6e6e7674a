"""CRC-32, and that of joined data from the checksums of its parts.

zlib-ng uses the processor's instructions for a CRC, and is ten times as fast as zlib with large values. It is
installed with Assent wherever it needs no compiler. Both give the same numbers.

A snapshot has a checksum for each chunk and one for the whole. With crc32_behind(), one pass over the data
gives both. A CRC is a polynomial over two elements, with the highest power in the lowest bit. Each further
byte multiplies it by x**8.
"""

from functools import lru_cache
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from zlib import crc32
else:
    try:
        from zlib_ng.zlib_ng import crc32
    except ImportError:
        from zlib import crc32

__all__ = ["crc32", "crc32_behind"]

_POLYNOMIAL: Final = 0xEDB88320
_ONE: Final = 1 << 31
_X: Final = 1 << 30


def crc32_behind(before: int, checksum: int, length_bytes: int) -> int:
    """Returns zlib.crc32(data, before), where `checksum` is zlib.crc32(data) of this many bytes."""
    return _product(before, _power_of_bytes(length_bytes)) ^ checksum


@lru_cache(maxsize=64)  # nearly all chunks have the same length
def _power_of_bytes(length_bytes: int) -> int:
    power, square, left = _ONE, _X, 8 * length_bytes
    while left:
        if left & 1:
            power = _product(power, square)
        square = _product(square, square)
        left >>= 1
    return power


def _product(first: int, second: int) -> int:
    product = 0
    while first:
        if first & _ONE:
            product ^= second
        first = first << 1 & 0xFFFFFFFF
        second = second >> 1 ^ (_POLYNOMIAL if second & 1 else 0)
    return product
