"""Files of etcd for tests: those that a real etcd has made, and made-up ones of any shape."""

import hashlib
import lzma
import os
import random
import struct
import time
from pathlib import Path

from kvstore.backup.bbolt import MAGIC, fnv64

GOLDEN = Path(__file__).parents[3] / "promises/golden" / "etcd"
VERSIONS = ("3.4", "3.5")


def golden(name):
    return lzma.decompress((GOLDEN / f"{name}.xz").read_bytes())


def draws(count):
    """Yields seeded sources of chance: `count`, or more for a third of ASSENT_FUZZ_SECONDS."""
    first = seed = int(os.environ.get("ASSENT_FUZZ_SEED", "0"))
    ends_at = time.monotonic() + float(os.environ.get("ASSENT_FUZZ_SECONDS", "0")) / 3
    while seed < first + count or time.monotonic() < ends_at:
        yield random.Random(seed)
        seed += 1


# ---------------------------------------------------------------- bbolt


def meta_page(number, page_bytes, root, page_count, transaction):
    meta = struct.pack("<4sIIIQQQQQ", MAGIC, 2, page_bytes, 0, root, 0, 2**64 - 1, page_count, transaction)
    page = struct.pack("<QHHI", number, 4, 0, 0) + meta + struct.pack("<Q", fnv64(meta))
    return page.ljust(page_bytes, b"\0")


def _leaf(items, flags):
    table = data = b""
    for place, (key, value) in enumerate(items):
        table += struct.pack("<IIII", flags, 16 * (len(items) - place) + len(data), len(key), len(value))
        data += key + value
    return table + data


class Tree:
    """The pages of a file that is being made."""

    def __init__(self, page_bytes=4096, width=8):
        self.page_bytes, self.width = page_bytes, width
        self.pages = bytearray()

    @property
    def next_page(self):
        return 2 + len(self.pages) // self.page_bytes

    def page(self, kind, count, body):
        number, further = self.next_page, (15 + len(body)) // self.page_bytes
        page = struct.pack("<QHHI", number, kind, count, further) + body
        self.pages += page.ljust((1 + further) * self.page_bytes, b"\0")
        return number

    def branch(self, children):
        return self.page(1, len(children), b"".join(struct.pack("<IIQ", 0, 0, child) for child in children))

    def root(self, items, flags=0):
        level = [self.page(2, len(some), _leaf(some, flags)) for some in self._split(sorted(items.items()))]
        while len(level) > 1:
            level = [self.branch(some) for some in self._split(level)]
        return level[0]

    def _split(self, items):
        return [items[at : at + self.width] for at in range(0, len(items) or 1, self.width)]

    def bucket(self, items):
        if isinstance(items, int):  # its root page
            return struct.pack("<QQ", items, 0)
        if len(items) > 2:
            return self.bucket(self.root(items))
        return bytes(16) + struct.pack("<QHHI", 0, 2, len(items), 0) + _leaf(sorted(items.items()), 0)

    def file(self, buckets, older=None, newest=0):
        """`newest` is the meta page that has `buckets`. The other one has `older`."""
        roots = [
            self.root({name: self.bucket(items) for name, items in each.items()}, flags=1)
            for each in (buckets, older or {})
        ]
        metas = [
            meta_page(at, self.page_bytes, roots[at ^ newest], self.next_page, 9 - (at ^ newest))
            for at in (0, 1)
        ]
        return b"".join(metas) + self.pages


# ---------------------------------------------------------------- etcd


def _number(number):
    number %= 1 << 64
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + _number(number >> 7)


def message(*fields):
    """The first field has the number 1. A list is repeated."""
    encoded = b""
    for number, field in enumerate(fields, 1):
        for value in field if isinstance(field, list) else filter(None, [field]):
            if isinstance(value, int):
                encoded += _number(number << 3) + _number(value)
            else:
                encoded += _number(number << 3 | 2) + _number(len(value)) + value
    return encoded


def place(revision, sub=0):
    return struct.pack(">QcQ", revision, b"_", sub)


def put(revision, key, value=b"v", lease=0):
    return {place(revision): message(key, revision, revision, 1, value, lease)}


def snapshot(keys=(), *, meta=(), leases=(), users=(), roles=(), more=()):
    """`leases`, `users` and `roles` have the fields of etcd's messages."""
    buckets = {
        b"key": dict(keys),
        b"meta": dict(meta),
        b"lease": {struct.pack(">q", each[0]): message(*each) for each in leases},
        b"authUsers": {each[0]: message(*each) for each in users},
        b"authRoles": {name: message(name, [message(*each) for each in rights]) for name, rights in roles},
    }
    data = Tree().file(buckets | dict(more))
    return data + hashlib.sha256(data).digest()
