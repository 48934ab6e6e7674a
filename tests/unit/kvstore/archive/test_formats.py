"""Names and log files: what is written is read, and any other input gets an error. ASSENT_FUZZ_SECONDS runs
longer."""

import os
import random
import time
from contextlib import suppress
from zlib import adler32, crc32

import pytest

from kvstore.archive.catalog import Base, Catalog, Gap, LogFile, Mark, parse_name
from kvstore.archive.errors import DamagedArchive, WrongArchive
from kvstore.archive.log_file import Content, batches_of, block_of, decode_log_file, encode_log_file
from kvstore.archive.owner import OWNER_NAME, read_owner
from raft.core.entries import EntryBatch
from tests.unit.kvstore.archive.world import CLUSTER_ID, MemoryStorage


def draws(count):
    first, seconds = (
        int(os.environ.get("ASSENT_FUZZ_SEED", "0")),
        float(os.environ.get("ASSENT_FUZZ_SECONDS", "0")),
    )
    seed, ends_at = first, time.monotonic() + seconds / 3
    while seed < first + count or time.monotonic() < ends_at:
        yield random.Random(seed)
        seed += 1


def harmed(draw, data):
    storage = draw.randrange(len(data))
    return data[:storage] + draw.randbytes(draw.randrange(3)) + data[storage + draw.randrange(3) :]


def sums(batches):
    return [adler32(batch.encode()) for batch in batches]


def test_a_name_is_read_as_written_and_a_harmed_one_as_itself_or_not_at_all():
    for draw in draws(500):
        first, mark = (
            draw.randrange(1, 1 << draw.randrange(1, 62)),
            Mark(draw.getrandbits(53), draw.getrandbits(47)),
        )
        for each in (Base(first, mark), LogFile(first, 2 * first, mark), Gap(first, first)):
            assert parse_name(each.name) == each
            name = harmed(draw, each.name.encode()).decode("latin-1")
            assert (found := parse_name(name)) is None or found.name == name


def test_a_log_file_is_read_as_written_and_a_harmed_one_is_refused():
    for draw in draws(300):
        entries = [(1, 1, draw.randbytes(draw.randrange(9))) for _ in range(draw.randrange(2, 9))]
        batches = [EntryBatch(5, entries[:1]), EntryBatch(5, entries[:2]), EntryBatch(6, entries[1:])]
        log_file = LogFile(5, 4 + len(entries), Mark())
        data = encode_log_file(
            log_file, Content(CLUSTER_ID, 3, [block_of(batch.encode()) for batch in batches])
        )
        assert list(batches_of(log_file, decode_log_file(log_file, data))) == batches
        if (wrong := harmed(draw, data)) != data:
            with pytest.raises(DamagedArchive):
                decode_log_file(log_file, wrong)
        sealed = wrong[:-4] + crc32(wrong[:-4]).to_bytes(4, "little")
        with suppress(DamagedArchive, WrongArchive):
            # With a new CRC, only zlib's sum is left. About one harm in a million has the same one.
            assert sums(batches_of(log_file, decode_log_file(log_file, sealed))) == sums(batches)


@pytest.mark.parametrize("harm", [lambda block: block[:-1], lambda block: block + b"more"])
def test_a_block_that_does_not_end_with_its_checksum_is_refused(harm):
    block = block_of(EntryBatch(5, [(1, 1, b"body")]).encode())
    with pytest.raises(DamagedArchive, match="does not end"):
        list(batches_of(LogFile(5, 5, Mark()), Content(CLUSTER_ID, 3, [harm(block)])))


def test_the_spans_are_all_that_can_be_reached_from_a_base():
    for draw in draws(300):
        bases = {Base(draw.randrange(1, 30), Mark()) for _ in range(3)}
        log_files = {
            LogFile(first := draw.randrange(1, 30), first + draw.randrange(6), Mark()) for _ in range(8)
        }
        there = {
            index for log_file in log_files for index in range(log_file.first_index, log_file.last_index + 1)
        }
        reached = {base.log_index for base in bases}
        for index in range(40):
            reached |= {index} if index in there and index - 1 in reached else set()
        spans = Catalog({each.name: 1 for each in bases | log_files}).spans
        assert {at for span in spans for at in range(span.bases[0].log_index, span.last_index + 1)} == reached


@pytest.mark.parametrize(
    "text",
    [b"", b"\xff", b"[" * 100_000, b"[]", b'{"format": 1}', b'{"format": 2}', b'{"format": 3, "key": 1}'],
    ids=len,
)
def test_a_strange_file_of_the_owner_is_refused(text):
    storage = MemoryStorage()
    storage.files[OWNER_NAME] = text
    with pytest.raises(WrongArchive):
        read_owner(storage)
