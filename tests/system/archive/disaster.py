"""One disaster: three nodes under load are destroyed at once, and the archive must bring their store back.

The truth comes from the disk of a node, which is read before it is deleted. Beside that, the accounts of the
load must add up at each revision.
"""

import itertools
import shutil
import threading
import time
from contextlib import suppress
from typing import NamedTuple

from kvstore.backup.backup_file import reading
from kvstore.backup.restorable_check import restored_in_memory
from kvstore.backup.salvage import salvage
from kvstore.client import Client, Operation
from kvstore.errors import AssentError
from tests.harness.encrypted_cluster import KeyedCluster
from tests.system.archive.commands import WAIT_SECONDS, Commands
from tests.unit.kvstore.archive.world import records

# The nodes compact every second or so, and must keep the log for the archiver meanwhile.
SHORT_LOG = ("--snapshot-interval-entries", "300", "--trailing-entries", "20")
WRITERS = 3


class Outcome(NamedTuple):
    lost_seconds: float  # from the first acknowledged write that is lost, to the disaster
    revision: int
    gaps: int  # how often the archiver fell behind what the nodes keep
    kills: int


class Load:
    """Transactions on two keys, and leases that are revoked or expire."""

    def __init__(self, cluster):
        self.client = Client(cluster.endpoints, keys=cluster.client_keys(), timeout_seconds=1)
        self.acknowledged, self.ends = [], threading.Event()
        self.threads = [threading.Thread(target=self.write, args=[number]) for number in range(WRITERS)]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.ends.set()
        for thread in self.threads:
            thread.join()
        self.client.close()

    def write(self, writer):
        for step in itertools.count(1):
            if self.ends.wait(0.005):
                return
            with suppress(AssentError):
                puts = (Operation.put(f"/accounts/{writer}/{sign}", str(sign * step)) for sign in (1, -1))
                self.acknowledged.append((self.client.txn().then(*puts).commit().revision, time.monotonic()))
                if step % 5 == 0:
                    lease = self.client.lease(1)
                    self.client.put(f"/leased/{writer}/{step}", "", lease=lease)
                    lease.revoke() if step % 15 == 0 else lease.release()


def store_in(file):
    with reading(file) as reader:
        return restored_in_memory(reader, file)


def disaster(directory, draw, *, archive=None, variables=(), kills=2, calm_seconds=3.0, harass=None):
    """`harass` is called with each life of the archiver, and may harm its storage."""
    if archive is None:
        (archive := directory / "archive").mkdir(parents=True)
    schedule = "snapshot", "schedule", archive, "--continuous", "--every", "4s", "--keep", "1000"
    with (
        KeyedCluster(directory / "cluster", arguments=SHORT_LOG) as cluster,
        Commands(cluster, variables) as assent,
    ):
        with Load(cluster) as load:
            for _ in range(kills):
                assent.start(*schedule)
                time.sleep(draw.uniform(0.5, 3))
                if harass:
                    harass()
                assent.kill()
                time.sleep(draw.uniform(0, 1))
            assent.start(*schedule)
            wanted = max(load.acknowledged, default=(2, 0))[0]
            cluster.wait_for("the archive", lambda: has_reached(assent, archive, wanted), WAIT_SECONDS)
            time.sleep(draw.uniform(0, calm_seconds))
            for name in cluster.names:
                cluster.pause(name)  # all within a moment
            ended_at = time.monotonic()
            assent.kill()  # it is lost with the site
            for name in cluster.names:
                cluster.kill(name)
        truth = destroy(cluster)
        spans = assent.json("snapshot", "list", archive)["spans"]
        revision = check(assent, archive, truth, directory / "newest")
        assert revision >= max(wanted, spans[-1]["to"]["revision"])
        span = draw.choice(spans)
        earlier = draw.randint(span["from"]["revision"], span["to"]["revision"])
        assert check(assent, archive, truth, directory / "earlier", "--rev", earlier) == earlier
        assent.run("snapshot", "verify", archive)
    lost = [at for written, at in load.acknowledged if written > revision]
    gaps = assent.log.read_text().count("fallen behind")
    return Outcome(max(0.0, ended_at - min(lost, default=ended_at)), revision, gaps, kills)


def has_reached(assent, archive, revision):
    listed = assent.run("snapshot", "list", archive, "-w", "simple", expect=None)
    return listed.returncode == 0 and int(listed.stdout.splitlines()[-1].split("\t")[2]) >= revision


def destroy(cluster):
    """Deletes all data directories. Returns the store of the node that got furthest."""
    found = {}
    for name in cluster.names:
        saved = salvage(cluster.data_directory(name), file := cluster.directory / f"{name}.truth")
        found[saved.term, saved.log_index] = file
        shutil.rmtree(cluster.data_directory(name))
    return store_in(found[max(found)])


def check(assent, archive, truth, data_dir, *moment):
    where = "--name", "m1", "--data-dir", data_dir, "--cluster", "m1=tcp://127.0.0.1:1"
    revision = assent.json("snapshot", "restore", archive, *where, *moment, "--keep-revisions")["revision"]
    [file] = data_dir.glob("wal/snapshot-*")
    machine = store_in(file)
    found = records(machine)
    assert (machine.revision, found) == (revision, records(truth, revision))
    assert sum(int(item.value) for item in found if item.key.startswith(b"/accounts/")) == 0
    assert all(item.lease in machine.leases for item in found if item.lease)
    assert machine.history.stamps.of(revision) == truth.history.stamps.of(revision)
    return revision
