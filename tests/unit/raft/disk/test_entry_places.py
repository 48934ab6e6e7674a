"""A log reads its entries again, whatever was replaced, released or restarted in between."""

from contextlib import closing
from random import Random

import pytest

from raft.core.entries import EntryBatch, HardState
from raft.disk import entry_places
from raft.disk.file_system import OsFiles
from raft.disk.segment import Identity, segment_name
from raft.disk.wal import WriteAheadLog
from raft.storage import CorruptLog, StorageFailed
from tests.harness.draws import draws

WHO = Identity("cluster", "n1")


class Unsynced(OsFiles):
    def fsync_directory(self, path):
        pass

    def fdatasync(self, descriptor):
        pass


def opened(directory, **options):
    log = WriteAheadLog(directory, Unsynced(), WHO, segment_bytes=8192, **options)
    return log, log.load()


def body(rng):
    return rng.choice([rng.randbytes, bytes])(rng.choice([0, 5, 40, 300, 3000]))


@pytest.mark.parametrize("seed", draws(range(20)))
def test_any_range_is_read_as_it_was_written(tmp_path, monkeypatch, seed):
    rng = Random(seed)
    monkeypatch.setattr(entry_places, "PLACE_BYTES", rng.choice([32, 512, 1 << 16]))
    WriteAheadLog.create(tmp_path, Unsynced(), WHO)
    log, _ = opened(tmp_path)
    model, term, commit, released = [], 1, 0, 0
    for _ in range(120):
        kept = len(model)
        if rng.random() < 0.2:
            term, kept = term + 1, rng.randint(commit, len(model))
        commit = rng.randint(commit, kept)
        model[kept:] = [(term, rng.choice([0, 1, 1, 1]), body(rng)) for _ in range(rng.randint(1, 5))]
        log.append(HardState(term, None, commit), EntryBatch(kept + 1, model[kept:]))
        log.sync()
        if commit > released and rng.random() < 0.05:
            log.begin_snapshot(commit, model[commit - 1][0], b"")
            log.commit_snapshot(replaces_log=False)
            released = commit
            while log.compact(released):
                pass
        if rng.random() < 0.1:
            log.close()
            log, found = opened(tmp_path, drops_bodies=True)
            start, end = found.first_index - 1, max(found.first_index - 1, found.bodiless_index)
            assert found.bodiless_index <= commit
            assert found.entries[end - start :] == model[end:]
            assert [(*each[:2], len(each[2])) for each in found.entries] == [
                (*each[:2], len(each[2])) for each in model[start:]
            ]
        first = rng.randint(released + 1, len(model))
        last = rng.randint(first, len(model))
        assert log.read_entries(first, last) == model[first - 1 : last]
    log.close()


def test_damage_is_an_error_and_the_log_goes_on(tmp_path):
    WriteAheadLog.create(tmp_path, Unsynced(), WHO)
    log, _ = opened(tmp_path)
    with closing(log):
        for index in range(1, 40):
            log.append(HardState(1), EntryBatch(index, [(1, 1, b"%04d" % index * 100)]))
            log.sync()
        first = tmp_path / segment_name(1)
        first.write_bytes(first.read_bytes().replace(b"0002", b"0003", 1))
        with pytest.raises(CorruptLog, match="checksum"):
            log.read_entries(1, 3)
        first.unlink()
        with pytest.raises(StorageFailed):
            log.read_entries(1, 1)
        log.append(None, EntryBatch(40, [(1, 1, b"later")]))
        log.sync()
        assert log.read_entries(40, 40) == [(1, 1, b"later")]
