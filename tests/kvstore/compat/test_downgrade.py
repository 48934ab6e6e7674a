"""Snapshots for clients of earlier releases: 0.2 gets the part that it knows, and 0.3 gets all."""

from __future__ import annotations

import os
import subprocess
import sys
from functools import partial
from pathlib import Path
from random import Random
from zlib import crc32

import pytest

from kvstore.compat.downgrade import Downgrade, Relabel
from kvstore.protocol import leases
from kvstore.state_machine import snapshot_format
from kvstore.state_machine.snapshot_format import CorruptState
from tests.golden.releases import PROGRAM, unpack_program
from tests.harness.old_commands import begin_body, version_bodies
from tests.kvstore.state_machine.machine_log import TO_VERSION_3
from tests.kvstore.state_machine.random_states import fresh, random_body, restored

GOLDEN = sorted(PROGRAM.parent.glob("state-*.bin"))
TO_VERSION_4 = partial(Relabel, cluster_version=4)
WRITE_AGAIN = """
import sys
from kvstore.state_machine.state_machine import StoreMachine
from kvstore.watch.watch_plane import WatchPlane
from raft.state_machine import restore_all
machine = StoreMachine(WatchPlane(1))
restore_all(machine, [sys.stdin.buffer.read()])
sys.stdout.buffer.write(b"".join(machine.snapshot()))
"""


def downgraded(content: bytes, size: int, converter=Downgrade) -> bytes:
    """Reads and writes in parts of this size."""
    downgrade, result = converter(len(content), crc32(content)), None
    while result is None:
        result = downgrade.feed(content[downgrade.read_bytes :][:size])
    offsets = range(0, result.size_bytes + 2 * size, size)
    whole = b"".join(result.part(at, size, content[result.source_of(at) :][:size]) for at in offsets)
    assert (len(whole), crc32(whole)) == (result.size_bytes, result.checksum)
    return whole


@pytest.mark.parametrize("seed", range(30))
def test_it_equals_the_snapshot_of_a_store_that_never_knew_more(seed, monkeypatch):
    chance = Random(seed)
    monkeypatch.setattr(snapshot_format, "BATCH_BYTES", chance.choice([1, 3000, 1 << 16]))
    bodies = [random_body(chance, 5) for _ in range(chance.choice([0, 3, 150]))]
    bodies += [leases.grant_body(0, 0, 0, 60, lease) for lease in range(1, chance.randrange(4))]
    news = [TO_VERSION_3, begin_body(1_800_000_000_000)]
    first = chance.choice([news, news[:1], news[1:], version_bodies(4 + seed % 2, 1_800_000_000_000)])
    new, old = fresh(), fresh()
    new.apply(1, [*first, *bodies])
    old.apply(1, [*[None] * len(first), *bodies])
    content, expected = b"".join(new.snapshot()), b"".join(old.snapshot())
    assert content != expected
    assert downgraded(content, chance.choice([97, 4096, 1 << 18])) == expected
    assert downgraded(expected, 97) == expected


@pytest.mark.parametrize("seed", range(10))
def test_without_checksums_it_equals_the_snapshot_of_cluster_version_4(seed):
    chance = Random(seed)
    bodies = [random_body(chance, 5) for _ in range(30 * seed)]
    new, old = fresh(), fresh()
    new.apply(1, [*version_bodies(5, 1000), *bodies])
    old.apply(1, [*version_bodies(4, 1000), *bodies])
    content, expected = b"".join(new.snapshot()), b"".join(old.snapshot())
    assert content != expected
    assert {downgraded(content, size, TO_VERSION_4) for size in (48, 61, 4096)} == {expected}


@pytest.mark.full
@pytest.mark.parametrize("path", GOLDEN, ids=lambda path: path.stem)
def test_release_0_2_restores_it_whole(path: Path, tmp_path: Path):
    content = path.read_bytes()
    [result] = {downgraded(content, size) for size in (1, 7, len(content))}
    assert restored([result]).store.digest() == restored([content]).store.digest()
    done = subprocess.run(
        [sys.executable, "-P", "-c", WRITE_AGAIN],
        env={**os.environ, "PYTHONPATH": str(unpack_program(tmp_path, "0.2.0"))},
        input=result,
        capture_output=True,
        timeout=60,
    )
    assert done.stdout == result, done.stderr


@pytest.mark.full
@pytest.mark.parametrize("path", GOLDEN, ids=lambda path: path.stem)
def test_release_0_3_restores_what_it_gets_and_this_version_finds_nothing_missing(path: Path, tmp_path: Path):
    content = path.read_bytes()
    [result] = {downgraded(content, size, Relabel) for size in (100, 777, len(content))}
    of_version_4 = restored([downgraded(content, 100, TO_VERSION_4)])
    assert restored([result]).digest() == of_version_4.digest()
    assert of_version_4.fingerprint() == restored([content]).fingerprint()
    assert restored([result]).cluster_version == min(4, restored([content]).cluster_version)
    done = subprocess.run(
        [sys.executable, "-P", "-c", WRITE_AGAIN],
        env={**os.environ, "PYTHONPATH": str(unpack_program(tmp_path, "0.3.0"))},
        input=result,
        capture_output=True,
        timeout=60,
    )
    assert not done.returncode, done.stderr
    assert restored([done.stdout]).store.digest() == restored([content]).store.digest()


def test_a_snapshot_that_ends_before_its_history_is_refused():
    content = GOLDEN[-1].read_bytes()
    whole = Downgrade(len(content), 0).feed(content)
    for end in range(0, whole.source_of(whole.size_bytes), 13):
        with pytest.raises(CorruptState):
            downgraded(content[:end], 64)
