"""An etcd is read in few requests, and none of them brings an unbounded answer."""

from base64 import b64encode
from random import Random

import pytest

from kvstore.move import etcd_side
from kvstore.move.etcd_access import Access
from kvstore.move.etcd_gateway import AnswerTooLong, Gateway
from kvstore.move.etcd_side import EtcdSide
from tests.harness.draws import draws
from tests.unit.kvstore.cli.transfer.two_stores import started

KEYS = [b"/app/%05d" % number for number in range(5000)]


class Etcd:
    def __init__(self, keys, size_bytes):
        self.keys, self.size_bytes, self.pages = keys, size_bytes, []

    def ask(self, method, most_bytes=0, key=b"", range_end=b"", limit=0, count_only=False):
        if method == "maintenance/status":
            return {"dbSizeInUse": self.size_bytes}
        keys = [each for each in self.keys if key <= each and (range_end == b"\0" or each < range_end)]
        page = [{"key": b64encode(each)} for each in keys[:limit]]
        self.pages.append(len(page))
        return {"count": len(keys), "kvs": page, "more": len(keys) > limit}


def pages(keys, size_bytes, likely):
    etcd = Etcd(keys, size_bytes)
    assert [row.key for row in EtcdSide(etcd).rows((key, 10) for key in likely)] == keys
    return etcd.pages


def test_pages_are_large_only_in_a_small_database_or_where_the_keys_are_known():
    assert len(pages(KEYS, 1 << 20, [])) == 2
    assert len(pages(KEYS, 1 << 30, KEYS)) == 6
    assert max(pages(KEYS, 1 << 30, KEYS[::2])) == etcd_side.MAX_ROWS


@pytest.mark.parametrize("seed", draws(range(20)))
def test_each_key_comes_once_whatever_the_other_store_has(monkeypatch, seed):
    def keys():
        drawn = (random.choices(b"\0ab\xff", k=random.randint(1, 4)) for _ in range(random.randrange(90)))
        return sorted({*map(bytes, drawn)})

    random = Random(seed)
    for name, value in ("MAX_ROWS", 2), ("KNOWN_ROWS", 7), ("WIDE_RANGE_KEYS", 3):
        monkeypatch.setattr(etcd_side, name, value)
    pages(keys(), 1 << 30, keys())


def test_values_that_have_grown_come_in_small_pages(monkeypatch):
    for name, value in ("MAX_ROWS", 2), ("PAGE_BYTES", 1000), ("SMALL_DATABASE_BYTES", 0):
        monkeypatch.setattr(etcd_side, name, value)
    with started() as both:
        for size_bytes in (1, 2000):
            for key in KEYS[:5]:
                both.etcd.put(key, bytes(size_bytes))
            done = both.take_over()
            assert done.equal and done.changed == 5
        with pytest.raises(AnswerTooLong):
            Gateway(both.address, Access(), 20).ask("kv/range", 1000, key=KEYS[0])
