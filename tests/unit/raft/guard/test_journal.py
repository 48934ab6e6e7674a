"""The journal and the accounts come back as they were written, and any other bytes do no harm."""

import errno
from random import Random

import pytest

from raft import StorageError
from raft.core.messages import StateReport
from raft.disk.file_system import OsFiles
from raft.guard import journal as journals
from raft.guard import record as records
from raft.guard.account import VERSION, Account, account_of
from raft.guard.journal import Journal
from raft.guard.record import Fingerprint, Record
from tests.promises.golden.catalog import HERE


def reopened(path, last_index=1 << 60):
    journal = Journal(path, OsFiles())
    journal.read()
    journal.fit(0, last_index)
    return journal


def content(journal):
    standing = journal.confirmed_index, journal.skipped_index
    return journal.record.since(0), *standing, journal.is_split, journal.is_copy


def change(journal, rng):
    last_index = journal.record.last_index
    if (luck := rng.random()) < 0.6:
        first_index = max(1, last_index + rng.choice([1, 1, 1, 1, -3, 9]))
        journal.put(first_index, rng.randbytes(4 * rng.randrange(9)))
    elif luck < 0.65:
        journal.skip_from(rng.randrange(3))
    elif luck < 0.7:
        journal.distrust(is_split=rng.random() < 0.2, is_copy=rng.random() < 0.2)
    elif luck < 0.9:
        seen = Fingerprint(last_index, frozenset(rng.sample("abc", rng.randrange(3))), rng.getrandbits(64))
        journal.keep(seen, is_agreed=rng.random() < 0.5)
    else:
        journal.note(last_index)
    journal.write()


@pytest.mark.parametrize("seed", range(5))
def test_a_file_that_is_cut_or_damaged_gives_an_earlier_content(seed, tmp_path, monkeypatch):
    monkeypatch.setattr(journals, "SPARE_BYTES", 500)
    monkeypatch.setattr(records, "KEPT_MARKS", 20)
    rng, journal, file = Random(seed), reopened(tmp_path), tmp_path / "outcomes"
    earlier = [content(journal)]
    for _ in range(150):
        change(journal, rng)
        earlier.append(content(journal))
        assert content(reopened(tmp_path)) == earlier[-1]
    journal.close()
    data = file.read_bytes()
    assert len(data) < 1000
    for at in range(len(data)):
        file.write_bytes(data[:at] + rng.choice([b"", bytes(50), bytes([data[at] ^ 1]) + data[at + 1 :]]))
        assert content(reopened(tmp_path)) in earlier


def test_a_full_disk_is_logged_once_and_the_file_is_whole_afterwards(tmp_path, monkeypatch, caplog):
    def refuse(*_):
        raise OSError(errno.ENOSPC, "full")

    journal = reopened(tmp_path)
    with monkeypatch.context() as patch:
        patch.setattr(OsFiles, "pwrite", refuse)
        for index in (1, 2):
            journal.put(index, b"mark")
            journal.write()
            journal.sync()
            assert not list(tmp_path.iterdir())
    journal.sync()
    journal.close()
    assert caplog.text.count("journal_unwritten") == 1
    assert reopened(tmp_path).record.marks == b"markmark"
    assert reopened(tmp_path, last_index=1).record.marks == b"mark"


def test_a_file_that_cannot_be_read_stops_the_start(tmp_path):
    (tmp_path / "outcomes").mkdir()
    with pytest.raises(StorageError, match="outcomes"):
        reopened(tmp_path)


SEEN = Fingerprint(6, frozenset({"self.a", "Box.b"}), 2**64 - 1)
RECORDS = {
    1: Record(7, bytearray(), SEEN),  # its marks have another meaning
    2: Record(5, bytearray(b"fivesix."), SEEN, Fingerprint(5, frozenset({"self.a"}), 1)),
}


@pytest.mark.parametrize("number", RECORDS)
def test_each_format_keeps_its_meaning(tmp_path, number):
    (tmp_path / "outcomes").write_bytes((HERE / f"outcomes-{number}.bin").read_bytes())
    assert content(reopened(tmp_path)) == (RECORDS[number], 5, 6, False, False)


def test_an_account_arrives_equal_and_no_change_of_it_raises():
    rng, places = Random(1), frozenset({"self.a b", "Box.c"})
    account = Account(places, 3, 4, RECORDS[2])
    data = account.report().pairs
    assert account_of(account.report()) == account
    found = []
    for _ in range(3000):
        at = rng.randrange(len(data))
        found.append(
            account_of(StateReport(VERSION, data[:at] + rng.randbytes(1) + data[at + rng.randrange(3) :]))
        )
    assert None in found and all(each.record.last_index >= 0 for each in found if each)
