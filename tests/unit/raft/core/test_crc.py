"""The checksum of joined data is that of the data itself."""

from random import Random
from zlib import crc32

import pytest

from raft.core import crc
from raft.core.crc import crc32_behind


@pytest.mark.parametrize("length_bytes", [0, 1, 2, 7, 255, 4096, 262_144, 262_145])
def test_the_checksum_of_joined_data_follows_from_those_of_its_parts(length_bytes: int) -> None:
    chance = Random(length_bytes)
    data = chance.randbytes(length_bytes)
    for before in (0, 1, crc32(b"before"), chance.getrandbits(32), 0xFFFFFFFF):
        assert crc32_behind(before, crc32(data), length_bytes) == crc32(data, before)


def test_nodes_with_and_without_the_faster_library_get_the_same_numbers() -> None:
    chance = Random(0)
    for length_bytes in (*range(300), 4095, 4096, 70_001):
        data = chance.randbytes(length_bytes)
        for seed in (0, chance.getrandbits(32), 0xFFFFFFFF):
            for form in (data, bytearray(data), memoryview(data)[1:]):
                assert crc.crc32(form, seed) == crc32(form, seed)
