"""A store with its log, in the place of a cluster, and a real archiver and keeper that save it."""

import random
from contextlib import contextmanager
from types import SimpleNamespace

from kvstore import protocol
from kvstore.archive.archiver import Archiver
from kvstore.archive.catalog import Catalog
from kvstore.archive.errors import ArchiveUnavailable, FileMissing
from kvstore.archive.feed import Fetched
from kvstore.archive.keeper import Keeper
from kvstore.archive.policy import Policy
from kvstore.archive.service import keep_up
from kvstore.archive.storage import blocks_of, scratch_file
from kvstore.backup.restorable_check import measured
from kvstore.client.range_results import decode_range
from kvstore.errors import NoLeader
from kvstore.protocol.history import time_body
from kvstore.protocol.leases import expire_body, grant_body, tick_body
from kvstore.state_machine.state_machine import StoreMachine
from raft.core.entries import EntryBatch, SnapshotMeta
from raft.core.membership import Configuration
from raft.disk.snapshot_files import CHUNK_BYTES, SnapshotHeader, encode_chunk
from tests.harness.old_commands import begin_body

CLUSTER_ID = "00000000000000aa"
BEGAN_MS = 1_800_000_000_000
HOUR = 3600


def records(machine, revision=0):
    found, start = [], b"\0"
    while True:
        [answer] = machine.query([protocol.range_body(start, b"\0", revision=revision)])
        page = decode_range(protocol.split_results(answer, 1)[0])
        found += page.items
        if not page.more:
            return found
        start = page.items[-1].key + b"\0"


class MemoryStorage:
    address = "memory"
    key_id = ""
    write_every_seconds = 0
    keeps_versions = False

    def __init__(self):
        self.files = {}
        self.changes_left = None  # writes and deletes, after which the storage fails
        self.written_bytes = 0

    def _change(self):
        if self.changes_left is not None:
            self.changes_left -= 1
            if self.changes_left < 0:
                raise ArchiveUnavailable("killed")

    def sizes(self):
        return {name: len(data) for name, data in self.files.items()}

    def unfinished(self):
        return []

    def folders(self):
        return set()

    def read(self, name):
        if name not in self.files:
            raise FileMissing(name)
        return self.files[name]

    def write(self, name, data):
        self._change()
        self.files[name] = data
        self.written_bytes += len(data)

    def upload(self, name, backup):
        self.write(name, b"".join(blocks_of(backup)))

    def fetched(self, name):
        return _as_file(self.read(name))

    def delete(self, name):
        self._change()
        self.files.pop(name, None)

    def sweep(self, prefixes):
        pass


@contextmanager
def _as_file(data):
    with scratch_file() as file:
        file.write_bytes(data)
        yield file


class World:
    """It answers as the nodes do: it is the archiver's feed, and the keeper's client."""

    cluster_id = CLUSTER_ID

    def __init__(self, storage=None, seed=0, began_ms=BEGAN_MS, span_seconds=1000 * HOUR):
        self.storage, self.random = storage or MemoryStorage(), random.Random(seed)
        self.policy = Policy(HOUR, 2, 0, 0, span_seconds)
        self.machine, self.log = StoreMachine.offline(), []
        self.now_ms, self.lease_ms, self.first_index = began_ms, 0, 1
        self.has_majority, self.warnings, self.told = True, [], []
        self.revision_at = {}  # by time
        self.clock_ahead_ms = 0  # of the archiver, against the cluster's
        self.lowlevel, self.cluster = SimpleNamespace(timeout_seconds=1), self
        self.write(None, begin_body(began_ms))
        self.start()

    def start(self):
        """Starts an archiver anew, and returns it with its keeper."""
        warn = self.warnings.append
        self.archiver = Archiver(self, ["n1"], self.storage, timeout_seconds=1, warn=warn)
        self.keeper = Keeper(self, self.storage, self.policy, warn=warn, unix_time=self.unix_time)
        return self.archiver, self.keeper

    def unix_time(self):
        return (self.now_ms + self.clock_ahead_ms) / 1000

    def keep(self):
        keep_up(self.archiver, self.keeper, lambda base: None)

    def save(self):
        self.archiver.catch_up()
        self.keep()

    @property
    def catalog(self):
        return Catalog(self.storage.sizes())

    # -- the log

    def write(self, *bodies):
        self.machine.apply(len(self.log) + 1, bodies)
        self.log += [(1, int(body is not None), body or b"") for body in bodies]
        self.revision_at[self.now_ms] = self.machine.revision

    def roll_back(self, index):
        """As nodes that are started from older copies of their disks."""
        kept, self.machine, self.log = self.log[:index], StoreMachine.offline(), []
        self.write(*(body if kind else None for _, kind, body in kept))

    def work(self, seconds=1):
        """Lets time pass, and writes: puts, deletes of several keys, and leases that end together."""
        self.now_ms += 1000 * seconds
        self.write(time_body(self.now_ms), protocol.put_body(0, 0, 0, b"/time", b"%d" % self.now_ms))
        for _ in range(self.random.randrange(4)):
            key, kind = b"/k/%d" % self.random.randrange(12), self.random.random()
            if kind < 0.6:
                self.write(protocol.put_body(0, 0, 0, key, self.random.randbytes(8)))
            elif kind < 0.8:
                self.write(protocol.delete_body(0, 0, 0, key, b"/k/9"))
            else:
                self.end_leases(self.random.randrange(1, 4))

    def end_leases(self, count):
        leases = [len(self.log) * 100_000 + number for number in range(count)]
        for lease in leases:
            self.write(
                grant_body(0, 0, 0, 5, lease), protocol.put_body(0, 0, 0, b"/l/%d" % lease, b"", lease=lease)
            )
        self.lease_ms += 10_000
        self.write(tick_body(self.lease_ms, len(self.log)))
        self.lease_ms += 10_000
        before = self.machine.revision
        self.write(tick_body(self.lease_ms, len(self.log)), expire_body(self.lease_ms, leases))
        assert self.machine.revision == before + count

    # -- as the nodes

    def confirm(self, endpoint, seconds):
        if not self.has_majority:
            raise NoLeader("no leader")

    def status(self, endpoint, seconds):
        about = {
            "node": "n1",
            "cluster_id": self.cluster_id,
            "applied_index": len(self.log),
            "way_to": lambda name, given: given,
            "ways": lambda asked_at="": {"n1": endpoint},
            "fenced": None,
        }
        return SimpleNamespace(**self.machine.status(), **about)

    def fetch(self, endpoint, first_index, last_index, saved):
        if first_index < self.first_index:
            return None
        last_index = min(last_index, first_index + self.random.randrange(5) + len(self.log) // 4)
        return Fetched(EntryBatch(first_index, self.log[first_index - 1 : last_index]), 3)

    def tell(self, endpoints, saved):
        self.told.append(saved)

    def save_snapshot(self, file, timeout_seconds):
        meta = measured(SnapshotMeta(len(self.log), 1, Configuration().encode(), 0, 0), self.machine)
        content = b"".join(self.machine.snapshot())
        file.write(SnapshotHeader(self.cluster_id, CHUNK_BYTES, meta).encode())
        for number, start in enumerate(range(0, len(content), CHUNK_BYTES)):
            file.write(encode_chunk(meta, number, content[start : start + CHUNK_BYTES]))
        return SimpleNamespace(
            node="n1", cluster_id=self.cluster_id, log_index=len(self.log), revision=self.machine.revision
        )
