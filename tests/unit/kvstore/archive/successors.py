"""Loses the cluster of a World, and founds the next one from its archive, as `--restore-from` does."""

from types import SimpleNamespace

from kvstore.archive.heartbeat import Heartbeats
from kvstore.archive.owner import Owner
from kvstore.archive.succession import ClusterFolder
from kvstore.node.seeded.first_state import restore_first_state
from kvstore.protocol.leases import bump_restored_body
from kvstore.state_machine.state_machine import StoreMachine
from raft.disk.data_directory import DataDirectory
from raft.state_machine import restore_all
from raft.storage import snapshot_content
from tests.harness.old_commands import version_bodies
from tests.unit.kvstore.archive.world import World

MEMBERS = {"n1": "tcp://127.0.0.1:1", "n2": "tcp://127.0.0.1:2"}


def founded(source, data_dir, number, **more):
    """Returns the first state of the cluster with this id; None if it begins empty."""
    given = {"allow_empty_source": False, "encryption_key": None, "quota_mib": 0} | more
    settings = SimpleNamespace(name="n1", data_dir=data_dir, restore_from=str(source), **given)
    if not restore_first_state(settings, number, 7, MEMBERS):
        return None
    directory = DataDirectory(data_dir, f"{number:016x}", "n1")
    log = directory.open_log()
    try:
        meta, machine = log.load().snapshot, StoreMachine.offline()
        restore_all(machine, snapshot_content(log, meta))
    finally:
        log.close()
        directory.close()
    return machine


class Cluster(World):
    """Its archiver has a folder in the archive `root`. With `machine`, it is a restored cluster."""

    def __init__(self, root, number=0xAA, machine=None, now_ms=None, **options):
        super().__init__(seed=number, **options)
        self.root, self.cluster_id, self.is_serving = root, f"{number:016x}", True
        self.now_ms = now_ms or self.now_ms
        if machine is None:
            self.write(*version_bodies(4, self.now_ms))
        else:
            self.machine, self.log = machine, [(1, 0, b"")] * machine.applied_index
            self.first_index, self.lease_ms = len(self.log) + 1, machine.leases.time_ms
            self.write(bump_restored_body(max(self.now_ms * 1000, machine.revision + 1000)))

    def join(self, heartbeats=None):
        """Starts its archiver, which saves changes and no base yet."""
        replaced = [Owner(*each) for each in self.machine.history.descent.replaced]
        self.cluster_folder = ClusterFolder.of(
            self.root,
            Owner(self.cluster_id, self.machine.origin),
            replaced,
            self.policy,
            heartbeats or Heartbeats(),
        )
        self.storage = self.cluster_folder.storage
        self.start()
        self.archiver.catch_up()
        return self

    def keep(self):
        self.cluster_folder.repair()
        super().keep()
        self.cluster_folder.tend(self.policy, self.now_ms, lambda: self.is_serving, self.warnings.append)

    def live(self, rounds=2, seconds=1):
        for _ in range(rounds):
            self.work(seconds)
            self.save()
        return self
