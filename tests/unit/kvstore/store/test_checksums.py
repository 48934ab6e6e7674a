"""The checksum of a store whose revisions and leases have more than 32 bits."""

import zlib

from kvstore.store import checksums, store


def test_a_crc_gets_no_start_value_that_python_deprecates_and_the_sums_stay(monkeypatch):
    def crc32(data, seed):
        assert 0 <= seed < 1 << 32
        return zlib.crc32(data, seed)

    for module in checksums, store:
        monkeypatch.setattr(module, "crc32", crc32)
    kept = store.Store()
    kept.revision = 1 << 50
    kept.put_all([(b"key", b"old", -5), (b"key", b"new", (1 << 62) + 7)])
    record = kept.get(b"key")
    sums = (
        checksums.record_sum(record),
        checksums.records_sum([record]),
        checksums.LargeSums().remove_all([record]),
    )
    assert {kept._checksum, *sums} == {4590835795556348897269990}  # as without a mask
