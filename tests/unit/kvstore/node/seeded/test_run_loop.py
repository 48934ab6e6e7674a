"""A node with seeds, alone, while volumes come and go, data is copied, or its cluster has been replaced."""

import os
import threading
from concurrent.futures import Future
from pathlib import Path
from random import Random
from unittest.mock import Mock

import pytest

from actors import ManualClock, MemoryNetwork
from kvstore.archive.owner import Owner
from kvstore.node.config.settings import NodeSettings
from kvstore.node.message_tags import make_codec
from kvstore.node.node import LIMITS
from kvstore.node.seeded import successor_watch
from kvstore.node.seeded.directory import SeededDirectory
from kvstore.node.seeded.phase import SeedEnvironment
from kvstore.node.seeded.run_loop import RunLoop
from kvstore.node.seeded.successor_mark import refuse_marked
from kvstore.node.source_watch import RestorePoint, RestoreSource
from kvstore.protocol.admin import join_address
from kvstore.protocol.member_notes import Note, with_note
from kvstore.seeds.hello import Hello, Plan, State
from kvstore.seeds.sources import SourceEnd
from raft import Configuration
from raft.core.entries import EntryBatch, HardState, SnapshotMeta
from raft.disk.data_directory import DataDirectory, read_founding
from raft.disk.directory_from_snapshot import restore_directory
from raft.storage import CorruptLog, DirectoryChanged, WrongDirectory
from tests.unit.raft.disk.mounts import MountPoint
from tests.unit.raft.disk.simulated import Inode, PowerLoss, SimulatedDisk, write

DATA = Path("/data")
OWN, OTHER = "tcp://10.0.0.1:7101", "tcp://10.0.0.2:7101"
OLD = f"{7:016x}"


def settings_with(**more) -> NodeSettings:
    ports = {"peer": OWN, "client": "tcp://10.0.0.1:7001", "watch": "tcp://10.0.0.1:7201"}
    return NodeSettings(
        name="n1", data_dir=DATA, cluster={}, cluster_id=0, **ports, **{"seeds": (OWN,)} | more
    )


def volume() -> SimulatedDisk:
    disk = SimulatedDisk()
    directory = DataDirectory(DATA, OLD, "n1", disk, storage_id="5", members={})
    log = directory.open_log(segment_bytes=4096)
    log.load()
    write(log, HardState(1, "n1", 0), EntryBatch(1, [(1, 1, b"precious")]))
    log.close()
    directory.close()
    return disk


def data_of(disk: SimulatedDisk) -> dict[Path, bytes]:
    return {path: data for path, data in disk.contents().items() if path.name not in ("lock", "ticket")}


def copy(files: dict[Path, bytes], disk: SimulatedDisk) -> None:
    disk.names |= {path: Inode(data) for path, data in files.items()}


class Node:
    """Goes through its lives, and stops where it would serve."""

    def __init__(self, disk: SimulatedDisk, successor: str = "", read=None, **more) -> None:
        self.point, self.settings, self.clock = MountPoint(disk), settings_with(**more), ManualClock()
        self.successor, self.restores, self.hellos = successor, [], []
        seeds = {seed: (seed,) for seed in self.settings.seeds}
        world = SeedEnvironment(
            lambda _: seeds, self._restore, Random(1), lambda: 0.0, lambda *_: self.successor, read
        )
        self.loop = RunLoop(self.settings, self.point, world)
        self.begin()

    def _restore(self, *what) -> Future:
        self.restores.append((Future(), self.loop.files, what))
        return self.restores[-1][0]

    def begin(self) -> None:
        self.directory = self.loop.open()
        if self.directory is None:
            transport = MemoryNetwork().transport(LIMITS)
            self.system = self.loop.build_waiting(self.settings, transport, self.clock, make_codec(), {})
            self.actor = self.system._by_name["gateway"].actor

    def end(self, error=None) -> None:
        self.directory.close()
        self.loop.end(error)
        self.begin()

    def run(self, seconds: float) -> str:
        """Returns the id of the cluster that it serves, or else why it waits."""
        for _ in range(int(seconds * 4)):
            if self.directory is not None:
                break
            self.actor.receive_calls([(None, hello) for hello in self.hellos])
            self.system.turn(0.0)
            self.clock.advance(0.25)
            if self.system._stopping:
                self.system.close()
                self.loop.end()
                self.begin()
        return self.directory.identity.cluster_id if self.directory else self.actor._status()["waits_for"]

    def asks(self) -> int:
        return self.actor._view(self.clock.now()).own.asks


def leader(*founders: str) -> Hello:
    ends = {"n1": join_address(OWN, 5), "n2": join_address(OTHER, 6)}
    addresses = {name: with_note(at, Note(2, founder=int(name in founders))) for name, at in ends.items()}
    committed = Configuration(addresses, addresses=addresses).encode()
    return Hello("n2", OTHER, State.WELL, 7, 6, leads=True, committed=committed, called=OWN, answers=(OTHER,))


@pytest.mark.parametrize("seconds", [1, 8])
def test_a_node_that_waits_or_restores_starts_on_its_volume(seconds):
    node, disk = Node(SimulatedDisk(), restore_from="archive"), volume()
    before = data_of(disk)
    node.run(seconds)
    assert bool(node.restores) == (seconds == 8)
    node.point.mount(disk)
    assert node.run(1) == OLD and data_of(disk) == before


@pytest.mark.parametrize("earlier", [None, b"4194303\n"])
def test_a_node_that_waits_has_its_process_id_in_the_lock_file(earlier):
    disk = SimulatedDisk()
    if earlier:
        disk.make_directory(DATA)
        copy({DATA / "lock": earlier}, disk)
    assert Node(disk).directory is None
    assert disk.contents()[DATA / "lock"] == b"%d\n" % os.getpid()


def test_a_node_whose_volume_vanishes_founds_nothing_and_goes_on_when_it_returns():
    disk = volume()
    node = Node(disk)
    node.point.mount(SimulatedDisk())
    with pytest.raises(DirectoryChanged) as change:
        node.directory.check_place()
    node.end(change.value)
    assert "Mount its volume again" in node.run(30)
    node.point.mount(disk)
    assert node.run(1) == OLD


@pytest.mark.parametrize("outcome", [False, "the source does not answer"])
def test_data_that_is_copied_in_during_a_restore_is_read_once_it_is_whole(outcome):
    node, files = Node(SimulatedDisk(), restore_from="archive"), data_of(volume())
    node.run(8)
    copy({path: data for path, data in files.items() if path.name != "identity"}, node.point.disk)
    node.restores[0][0].set_result(outcome)
    assert "files are being put" in node.run(3)
    copy(files, node.point.disk)
    assert node.run(8) == OLD and data_of(node.point.disk) == files


def test_only_data_that_the_node_has_read_or_made_is_moved_or_deleted():
    disk, files = SimulatedDisk(), data_of(volume())
    home = SeededDirectory(DATA, "n1", disk, Random(1))
    home.prepare()
    copy(files, disk)
    for act in (home.make_way, home.discard):
        with pytest.raises(DirectoryChanged):
            act()
    assert data_of(disk) == files


def test_a_log_that_was_put_into_an_interrupted_beginning_is_kept():
    disk = SimulatedDisk()
    first = SeededDirectory(DATA, "n1", disk, Random(1))
    first.prepare()
    first.make_way()
    files = {path: data for path, data in data_of(volume()).items() if path.name != "identity"}
    copy(files, disk)
    assert SeededDirectory(DATA, "n1", disk, Random(1)).prepare() and data_of(disk) == files


@pytest.mark.parametrize("calls", range(45))
def test_a_discard_that_loses_power_is_finished_or_has_not_begun(calls):
    disk = volume()
    first = SeededDirectory(DATA, "n1", disk, Random(1))
    first.prepare()
    first.open().close()
    disk.fail_at(calls, PowerLoss())
    try:
        first.discard()
    except PowerLoss:
        pass
    disk.lose_power(Random(calls))
    has_data = SeededDirectory(DATA, "n1", disk, Random(1)).prepare()
    assert has_data == (read_founding(DATA, disk) is not None)


@pytest.mark.parametrize("is_emptied", [False, True])
def test_a_restored_state_is_used_only_for_the_founders_that_have_promised(is_emptied):
    node = Node(SimulatedDisk(), restore_from="archive", founders=("n1", "n2"))
    other = Hello("n2", OTHER, State.EMPTY, offered_id=6, restores=True, founders=("n1", "n2"))
    other = other._replace(called=OWN, answers=(OTHER,))
    node.hellos = [other]
    node.run(6)
    plan: Plan = node.actor._home.pending.promise
    node.hellos = [other.promising(plan)]
    node.run(1)
    [(result, files, (cluster_id, storage_id, _))] = node.restores
    node.hellos = []
    node.run(5)
    ids = f"{cluster_id:016x}", "n1", f"{storage_id:016x}"
    restore_directory(DATA, *ids, SnapshotMeta(1, 1, b"", 0, 0), [b"state"], files)
    result.set_result(True)
    assert "waits for n2" in node.run(2)
    node.hellos = [other._replace(offered_id=9) if is_emptied else other.promising(plan)]
    assert (node.run(2) == ids[0]) != is_emptied
    assert bool(data_of(node.point.disk)) != is_emptied


def answered(position: int) -> Future:
    result = Future()
    result.set_result(RestoreSource("backup", end=RestorePoint("x", position)))
    return result


def promised_founder(read) -> Node:
    """It is the first of two, and the source of the other one ends at 5."""
    node = Node(SimulatedDisk(), read=read, restore_from="backup", founders=("n1", "n2"))
    other = Hello("n2", OTHER, State.EMPTY, offered_id=6, restores=True, founders=("n1", "n2"))
    node.hellos = [other._replace(called=OWN, answers=(OTHER,)), SourceEnd("n2", False, True, "x", (), 5, 5)]
    node.run(6)
    node.hellos[0] = node.hellos[0].promising(node.actor._home.pending.promise)
    return node


def finish_restore(node: Node) -> str:
    result, files, (cluster_id, storage_id, _) = node.restores[-1]
    ids = f"{cluster_id:016x}", "n1", f"{storage_id:016x}"
    restore_directory(DATA, *ids, SnapshotMeta(1, 1, b"", 0, 0), [b"state"], files)
    result.set_result(True)
    return ids[0]


def test_a_founder_restores_only_once_its_source_has_caught_up():
    positions = [4]
    node = promised_founder(lambda: answered(positions[-1]))
    assert "older than that of n2" in node.run(30) and not node.restores
    positions.append(5)
    node.run(6)
    assert finish_restore(node) == node.run(1)


def test_a_restore_from_a_source_that_has_turned_out_to_be_behind_is_given_up():
    readings = [answered(5)]
    node = promised_founder(lambda: readings[-1])
    readings.append(Future())
    node.run(0.5)
    finish_restore(node)
    assert "it restores" in node.run(3)
    readings[-1].set_result(answered(4).result())
    assert "older than that of n2" in node.run(1) and not data_of(node.point.disk)


def test_a_source_that_does_not_answer_delays_a_founding_and_then_only_warns(caplog):
    node = promised_founder(Future)
    assert "is read on n1" in node.run(5) and not node.restores
    node.run(5)
    assert finish_restore(node) == node.run(16) and "source_not_compared" in caplog.text


def test_a_node_with_no_founding_only_joins():
    node = Node(SimulatedDisk(), no_founding=True, restore_from="archive")
    assert "--no-founding" in node.run(30) and not node.restores
    node.hellos = [leader("n1")]
    node.run(1)
    assert node.asks() == 7


def test_a_node_that_is_its_own_seed_does_not_ask_the_cluster_of_other_founders():
    node = Node(SimulatedDisk())
    node.hellos = [leader("n1", "n2")]
    for _ in range(40):
        reason = node.run(0.25)
        assert not node.asks()
    assert "only itself as seed" in reason


def test_a_rebuild_waits_for_room_for_a_second_copy_and_the_reserve():
    disk = volume()
    disk.names[DATA / "wal" / "spare"] = Inode(bytes(4 << 20))
    disk.capacity_bytes = 103 << 20
    node = Node(disk)
    node.end(CorruptLog(DATA, 0, 1, "a bit has flipped"))
    node.hellos = [leader()]
    assert "for a second copy" in node.run(15) and not node.asks()
    assert [alarm[0] for alarm in node.actor._status()["alarms"]] == ["node_waits"]
    disk.capacity_bytes = 105 << 20
    node.run(1)
    assert node.asks() == 7


def test_a_replaced_cluster_waits_and_changes_nothing():
    disk = volume()
    before, node = data_of(disk), Node(disk, "the-new-one", restore_from="archive")
    assert "the-new-one" in node.run(15) and data_of(disk) == before
    assert [alarm[0] for alarm in node.actor._status()["alarms"]] == ["node_waits"]
    node.successor = ""
    assert node.run(2) == OLD


def test_only_the_word_of_an_archive_comes_with_the_folder_to_delete():
    reason = Node(volume(), "the-new-one", restore_from="s3://b/archive/").run(1)
    assert "s3://b/archive/the-new-one" in reason and "assent cluster recover /data" in reason


@pytest.mark.parametrize("replaced", [OLD, f"{8:016x}"])
def test_data_whose_successor_has_served_here_serves_no_more_even_after_a_restart(replaced):
    node, disk = Node(SimulatedDisk()), volume()
    before, new = data_of(disk), node.run(8)
    node.loop.begin_serving(Mock(), Mock(replaced_clusters=lambda: [replaced]))
    node.point.mount(disk)
    node.end(DirectoryChanged(DATA))
    if replaced != OLD:
        assert node.run(1) == OLD and data_of(disk) == before
        return
    assert new in node.run(5)
    disk.lose_power(Random(1))
    reason = Node(disk).run(5)
    assert new in reason and "assent cluster recover" in reason and "delete" not in reason
    assert data_of(disk) == before | {DATA / "wal" / f"replaced-by-{new}": b""}
    disk.kill_process()
    with pytest.raises(WrongDirectory, match="assent cluster recover"):
        refuse_marked(DataDirectory(DATA, OLD, "n1", disk))


def test_a_node_that_learns_late_of_a_successor_stops_serving():
    node, stops = Node(volume(), restore_from="archive"), []
    node.loop.begin_serving(Mock(stop=lambda: stops.append(1)), Mock(replaced_clusters=list))
    look_up = node.loop.seeding().look_up
    look_up(False)
    assert not stops
    node.successor = "the-new-one"
    look_up(False)
    assert stops


def test_a_source_that_hangs_or_fails_holds_no_start_and_is_asked_until_it_answers(monkeypatch):
    replaced = RestoreSource("archive", newest=Owner("new", 1), replaced=(OLD,))
    answers, may_answer = [RestoreSource("unreadable"), RestoreSource("empty"), replaced], threading.Event()
    monkeypatch.setattr(
        "kvstore.node.seeded.successor_watch.read_source", lambda *_: may_answer.wait(60) and answers.pop(0)
    )
    monkeypatch.setattr(successor_watch, "START_SECONDS", 0.01)
    monkeypatch.setattr(successor_watch, "AGAIN_SECONDS", 0.0)
    watch = successor_watch.SuccessorWatch(settings_with(restore_from="archive"))
    assert watch.successor_of(7, True) == ""
    may_answer.set()
    watch._reader.join()
    while answers:
        watch.successor_of(7, False)
        watch._reader.join()
    answers.append(replaced)
    assert watch.successor_of(7, False) == "new"
    watch._reader.join()
    assert watch.successor_of(8, False) == "" and not watch._reader.is_alive()
