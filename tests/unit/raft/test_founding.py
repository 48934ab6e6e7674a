"""Replicas on directories: who founds a cluster, who counts in it, and how two clusters meet."""

import shutil
from random import Random

import pytest

from actors import MemoryTransport
from examples.counter import Counter
from raft import Configuration, assembly
from raft.changes import Verb
from raft.core.entries import SnapshotMeta
from raft.core.errors import ConfigurationRefused, Fenced
from raft.core.membership import PENDING
from raft.core.raft_config import RaftConfig
from raft.core.ready import Right
from raft.disk.data_directory import DataDirectory
from raft.disk.directory_from_snapshot import restore_directory
from raft.rehearsal import Rehearsal
from raft.replica import Replica, ReplicaSettings, recover
from raft.replication.meetings import REPEAT_SECONDS, STRANGER_SECONDS, Meetings, home_of_replica


class World(Rehearsal):
    def __init__(self, home, running="n1 n2 n3", listed="n1 n2 n3"):
        super().__init__(Counter, seed=1, size=0)
        self.home, self.listed = home, listed
        for name in running.split():
            self.start(name)

    def directory(self, name):
        return DataDirectory(self.home / name, "0" * 16, name, storage_id=f"{self.rng.getrandbits(63):016x}")

    def start(self, name, *, listed="", joins=False, storage=None, cluster_id=0):
        self.machines[name] = Counter()
        self.replicas[name] = Replica(
            name,
            self.machines[name],
            members={each: f"memory://{each}" for each in (listed or self.listed).split()},
            joins=joins,
            storage=storage or self.directory(name),
            transport=self.network.transport(),
            settings=ReplicaSettings(cluster_id),
            clock=self.clock,
            rng=Random(self.rng.getrandbits(64)),
        )
        return self.replicas[name]

    def stop(self, *names):
        for name in names:
            self.replicas.pop(name).stop()

    def wipe(self, *names):
        self.stop(*(self.replicas.keys() & names))
        for name in names:
            shutil.rmtree(self.home / name)

    def leaders(self):
        return [name for name, replica in self.replicas.items() if replica.is_leader]

    def leader(self):
        assert self.run_until(self.leaders)
        return self.replicas[self.leaders()[0]]

    def add(self, *numbers):
        for number in numbers:
            self.finish(self.leader().propose(b"%d" % number))
        self.run(0.2)

    def core(self, name):
        return self.replicas[name]._system._by_name["replication"].actor._core

    def totals(self):
        return {name: self.machines[name].total for name in self.replicas}


@pytest.fixture
def hasty(monkeypatch):
    """Founders leave out a member that they have never reached, as nodes and the replicas of 2.0 do."""
    monkeypatch.setattr(
        assembly, "home_of_replica", lambda *given, awaits_all: home_of_replica(*given, awaits_all=False)
    )


@pytest.fixture
def make(tmp_path):
    made = []
    yield lambda *arguments: made.append(World(tmp_path, *arguments)) or made[0]
    made[0].stop(*made[0].replicas)


def test_the_first_entry_has_all_ids_and_the_addresses_stay_as_given(make):
    world = make()
    now = world.leader().members
    assert now.founding and now.storage_ids.keys() == now.voters and not now.removed
    assert now == Configuration(now.voters, addresses={name: f"memory://{name}" for name in now.voters})
    world.add(5)  # it is held until the founding is committed
    assert {*world.totals().values()} == {5}


@pytest.mark.usefixtures("hasty")
def test_an_absent_founder_counts_once_a_leader_has_recorded_it(make):
    world = make("n1 n2")
    world.add(5)
    world.stop("n1")
    world.run(1)
    world.start("n3")
    assert not world.run_until(world.leaders, seconds=3)
    world.start("n1")
    world.add(1)
    world.stop(world.leader().node_id)
    world.add(1)
    assert {*world.totals().values()} == {7}


@pytest.mark.usefixtures("hasty")
def test_a_late_founder_votes_while_it_still_lacks_the_entry_with_its_id(make):
    world = make("n1 n2")
    leader = world.leader()
    for _ in range(20):
        world.finish(leader.propose(b"1"))
    world.core(leader.node_id).config = RaftConfig(max_append_entries=1, max_inflight_messages=1)
    late = world.start("n3")
    assert world.run_until(lambda: world.core("n3").last_index > 1)
    world.crash(leader.node_id)
    assert "n3" not in late.members.storage_ids
    world.add(1)
    assert {*world.totals().values()} == {21}


def test_a_member_may_be_renewed_before_it_has_started_again(make):
    world = make()
    world.add(5)
    world.wipe("n2")
    renewal = world.leader().change(Verb.RENEW, "n2")
    world.run(1)
    assert "n2" in world.leader().members.storage_ids  # by which a twin of n2 would know itself
    world.start("n2")
    assert "n2" in world.finish(renewal).voters


@pytest.mark.usefixtures("hasty")
def test_not_even_force_makes_a_majority_depend_on_an_absent_founder(make):
    world = make("n1 n2")
    world.add(5)
    with pytest.raises(ConfigurationRefused, match=r"n3.*must first run"):
        world.finish(world.leader().change(Verb.DEMOTE, "n2", force=True))


def test_a_wiped_replica_elects_nobody_and_is_renewed_under_its_name(make):
    world = make()
    world.add(1)
    world.stop("n1")
    world.add(5)
    world.wipe("n2")
    world.stop("n3")
    world.start("n1"), world.start("n2")
    assert not world.run_until(world.leaders, seconds=3)
    world.start("n3")
    world.add(0)
    assert "n2" in world.finish(world.leader().change(Verb.RENEW, "n2")).voters
    world.stop(world.leader().node_id)
    world.add(1)
    assert {*world.totals().values()} == {7}


@pytest.mark.usefixtures("hasty")
def test_replicas_that_have_heard_of_a_cluster_found_none_even_after_a_restart(make):
    world = make("n1", "n1")
    world.add(5)
    world.stop("n1")
    world.listed = "n1 n2 n3"
    for name in world.listed.split():
        world.start(name)
    world.run(2)
    assert world.leaders() == ["n1"]
    world.stop("n1", "n2", "n3")
    world.start("n2"), world.start("n3")
    assert not world.run_until(world.leaders, seconds=3)


@pytest.mark.parametrize("cluster_id", [0, 7])
def test_a_replica_answers_founders_that_it_does_not_know_and_they_never_found(make, cluster_id, caplog):
    world = make("n1", "n1")
    world.add(5)
    world.listed = "n1 n2 n3"
    for _ in range(2):
        world.start("n2", cluster_id=cluster_id), world.start("n3", cluster_id=cluster_id)
        world.run(1)
        world.stop(*(world.replicas.keys() & {"n1"}))
        assert not world.run_until(world.leaders, seconds=3)
        world.stop("n2", "n3")
    assert "event=not_counted" in caplog.text and "event=may_not_begin" not in caplog.text
    assert "call recover()" in caplog.text


def restore(world, names, cluster_id):
    first = Configuration(["n1", "n2", "n3"], addresses={f"n{i}": f"memory://n{i}" for i in (1, 2, 3)})
    meta = SnapshotMeta(300, 1, first.founded(PENDING).encode(), 0, 0)
    for name in names.split():
        storage_id = f"{world.rng.getrandbits(63):016x}"
        restore_directory(world.home / name, "0" * 16, name, storage_id, meta, [b"0"])
        world.start(name, cluster_id=cluster_id)


@pytest.mark.parametrize("cluster_id", [7, 8], ids=["same id", "new token"])
def test_a_restore_that_is_repeated_beside_a_survivor_begins_only_under_another_id(make, cluster_id):
    world = make("")
    restore(world, "n1 n2", 7)
    world.add(5)
    restore(world, "n3", 7)  # a late founder takes its place
    assert world.run_until(lambda: "n3" in world.leader().members.storage_ids)
    world.run(0.5)
    world.finish(world.leader().change(Verb.DEMOTE, "n1"))  # it never campaigns, so it only answers
    world.run(0.5)
    world.wipe("n2", "n3")
    restore(world, "n2 n3", cluster_id)
    assert bool(world.run_until(world.leaders, seconds=4)) is (cluster_id == 8)


def test_a_founder_that_was_answered_may_be_added_and_the_answer_leaves_no_connection(make):
    world = make("n1", "n1")
    world.add(5)
    world.start("n2", listed="n1 n2 n3")
    world.run(0.5)
    system = world.replicas["n1"]._system
    assert (world.core("n2").storages.right, system._called) == (Right.JOINED, {"memory://n2"})
    world.finish(world.leader().change(Verb.ADD_VOTER, "n2", addresses={"n2": "memory://n2"}))
    world.add(1)
    assert {*world.totals().values()} == {6}
    assert world.run_until(lambda: not system._called, seconds=2 * STRANGER_SECONDS)


@pytest.mark.usefixtures("hasty")
def test_a_member_answers_founders_whose_names_it_knows_with_other_directories(make):
    world = make()
    world.add(5)
    world.finish(world.leader().change(Verb.DEMOTE, "n1"))  # it never campaigns, so it only answers
    world.run(0.5)
    world.wipe("n2", "n3")
    world.start("n2"), world.start("n3")
    world.run(0.5)
    world.stop("n1", "n2", "n3")
    world.start("n2"), world.start("n3")
    assert not world.run_until(world.leaders, seconds=3)


@pytest.mark.parametrize("way_on", ["it answers", "the founders restart"])
@pytest.mark.usefixtures("hasty")
def test_a_member_that_was_reached_and_silent_blocks_the_founding(make, way_on, monkeypatch, caplog):
    monkeypatch.setattr(Meetings, "answer", lambda *_: None)  # as release 0.6
    world = make("n1", "n1")
    world.add(5)
    world.listed = "n1 n2 n3"
    world.start("n2"), world.start("n3")
    world.run(0.1)
    world.stop("n1")
    assert not world.run_until(world.leaders, seconds=4)
    assert "event=may_not_begin silent=n1" in caplog.text and "empty their directories" in caplog.text
    if way_on == "it answers":
        world.wipe("n1")
        world.start("n1")
    else:
        world.stop("n2", "n3")
        world.start("n2"), world.start("n3")
    assert world.run_until(world.leaders)


def test_founders_wait_for_the_handshake_with_a_distant_member_whose_first_packet_is_lost(make, monkeypatch):
    world = make("n1", "n1")
    world.add(5)
    reached_at = world.clock.now() + 1 + 7 * ReplicaSettings().election_timeout_seconds / 3 - 0.05
    reaches = MemoryTransport.reaches
    monkeypatch.setattr(
        MemoryTransport, "reaches", lambda own, node: node not in world.cut_off and reaches(own, node)
    )
    world.listed, world.cut_off = "n1 n2 n3", {"n1"}
    world.start("n2"), world.start("n3")
    world.run(reached_at - world.clock.now())
    world.cut_off = set()
    world.run(3)
    assert world.leaders() == ["n1"]


def test_founders_that_all_run_wait_for_nobody(make):
    world = make()
    assert world.run_until(world.leaders, seconds=REPEAT_SECONDS)


def test_a_founder_that_got_another_directory_while_the_others_waited_is_renewed(make):
    world = make("n1 n2", "n1 n2 n3 n4 n5")
    world.run(0.2)
    world.wipe("n2")
    for name in ("n2", "n3", "n4", "n5"):
        world.start(name)
    world.run(0.1)
    world.core("n1").campaign()
    world.add(5)
    assert (world.leaders(), world.totals()["n2"]) == (["n1"], 0)
    world.finish(world.leader().change(Verb.RENEW, "n2"))
    world.add(1)
    assert {*world.totals().values()} == {6}


@pytest.mark.parametrize("pause_seconds", [0, 0.3, 4])
@pytest.mark.parametrize(("first", "second"), [("n1", "n3"), ("n3", "n1")])
@pytest.mark.usefixtures("hasty")
def test_two_of_three_found_a_cluster_in_any_order_and_at_any_pace(
    make, first, second, pause_seconds, caplog
):
    world = make(first)
    world.run(pause_seconds)
    world.start(second)
    world.add(5)
    assert {*world.totals().values()} == {5}
    assert "may_not_begin" not in caplog.text


def test_two_empty_replicas_serve_nothing_while_the_third_is_down(make, caplog):
    world = make()
    world.add(5)
    world.stop("n3")
    world.wipe("n1", "n2")
    world.start("n1"), world.start("n2")
    assert not world.run_until(world.leaders, seconds=10)
    assert "event=may_not_begin silent=n3" in caplog.text


@pytest.mark.parametrize("way_on", ["it starts", "it is left out"])
def test_founders_go_on_once_all_have_answered(make, way_on):
    world = make("n1 n2")
    world.run(5)
    if way_on == "it starts":
        world.start("n3")
    else:
        world.stop("n1", "n2")
        world.start("n1", listed="n1 n2"), world.start("n2", listed="n1 n2")
    world.add(5)
    assert {*world.totals().values()} == {5}


def test_the_log_tells_once_of_a_list_that_could_found_a_twin(make, caplog):
    world = make("n1", "n1")
    world.add(5)
    for name, warnings in (("n2", 0), ("n3", 1), ("n4", 1)):
        world.start(name, listed=f"n1 {name}", joins=True)
        world.finish(world.leader().change(Verb.ADD_VOTER, name, addresses={name: f"memory://{name}"}))
        assert (
            caplog.text.count("event=founders_few replica=n1") == caplog.text.count("joins=True") == warnings
        )
    for joins, warnings in ((True, 1), (False, 2)):
        world.stop("n1")
        world.start("n1", joins=joins)
        world.run(0.1)
        assert caplog.text.count("event=founders_few") == warnings


def test_status_tells_the_term_of_the_last_entry_which_may_be_older_than_the_present_one(make):
    world = make()
    world.add(5)
    old = world.leader()
    world.stop(old.node_id)
    world.add(1)
    new = world.leader()
    world.core(new.node_id).become_follower(new.term + 5, None)
    told = world.finish(new.status())
    assert told["term"] - 5 == told["last_term"] > old.term


@pytest.mark.usefixtures("hasty")
def test_a_twin_and_the_survivor_ignore_each_other(make, caplog):
    world = make()
    world.add(5, 0)
    world.stop("n3")
    world.wipe("n1", "n2")
    world.start("n1"), world.start("n2")
    world.add(*[100] * 5)
    term = world.leader().term
    survivor = world.start("n3")
    world.run(3)
    assert world.totals() == {"n1": 500, "n2": 500, "n3": 5}
    assert (world.leader().term, survivor.leader_id, survivor.fenced) == (term, None, None)
    assert "event=other_cluster node='n3'" in caplog.text


def test_a_founding_that_was_never_committed_is_given_up(make):
    world = make()
    deliver = world.network.route
    world.network.route = lambda frame: world.core(frame.source).last_index or deliver(frame)
    first = world.leader()
    first.propose(b"100")
    world.run(0.1)
    mark = first.members.founding
    world.stop(first.node_id)
    world.network.route = deliver
    world.add(5)
    world.start(first.node_id)
    world.run(2)
    assert world.leader().members.founding != mark and {*world.totals().values()} == {5}


def test_a_sole_founder_stops_for_good_when_it_hears_the_cluster_that_it_had(make):
    world = make("n1", "n1")
    world.add(5)
    for name in ("n2", "n3"):
        world.start(name, listed="n1 n2 n3", joins=True)
        world.finish(world.leader().change(Verb.ADD_VOTER, name, addresses={name: f"memory://{name}"}))
    world.wipe("n1")
    world.cut_off = {"n1"}
    twin = world.start("n1")
    assert world.run_until(lambda: len(world.leaders()) == 2)
    world.cut_off = set()
    assert world.run_until(lambda: twin.fenced)
    world.stop("n1", "n2", "n3")
    twin = world.start("n1")
    assert not world.run_until(world.leaders, seconds=3)
    assert twin.fenced.is_displaced
    with pytest.raises(Fenced, match=r"recover\(\)"):
        world.finish(twin.propose(b"1"))
    world.stop("n1")
    recover(world.home / "n1", {"n1": "memory://n1"})  # a person decides for its data
    assert len([*world.home.glob("n1/before-recovery-*/fenced")]) == 1
    world.start("n1")
    world.add(7)
    assert world.totals() == {"n1": 7}


@pytest.mark.usefixtures("hasty")
def test_a_single_replica_goes_on_when_another_cluster_only_lists_its_name(make):
    world = make("n2 n3")
    world.add(5)
    world.cut_off = {"n1"}
    single = world.start("n1", listed="n1")
    assert world.run_until(lambda: len(world.leaders()) == 2)
    world.cut_off = set()
    world.run(2)
    assert world.finish(single.propose(b"1")) == b"1"


def left_without_ids(world):
    """Leaves directories as an earlier release does, of which n1 lacks the last command."""
    directories = {name: world.directory(name) for name in world.listed.split()}
    for name, directory in directories.items():
        directory.keep_right(Right.BY_NAME)
        world.start(name, storage=directory.open_log())
    world.add(1)
    world.stop("n1")
    world.add(5)
    world.stop(*world.replicas)
    for directory in directories.values():
        directory.close()


def test_directories_of_an_earlier_release_count_by_name_and_an_empty_one_begins_as_a_learner(make):
    world = make("")
    left_without_ids(world)
    world.wipe("n2")
    world.start("n1"), world.start("n2")
    assert not world.run_until(world.leaders, seconds=3)
    leader = world.start("n3")
    assert world.run_until(lambda: "n2" in leader.members.storage_ids)
    assert "n2" in leader.members.learners
    assert world.run_until(lambda: len(leader.members.voters) == len(leader.members.storage_ids) == 3)
    assert {*world.totals().values()} == {6}


def test_two_empty_directories_never_count_as_the_old_voters_of_a_joint_configuration(make):
    world = make("", "n1 n2 n3 n4 n5")
    left_without_ids(world)
    world.wipe("n4", "n5")
    for name in world.listed.split():
        world.start(name)
    world.add(1)
    learners = set()
    for _, step in world.core("n2").configurations.after(0):
        assert step.storage_ids.keys() & step.electorate & {"n4", "n5"} <= learners
        learners |= step.learners
    assert learners == {"n4", "n5"}


@pytest.mark.parametrize("later_writes", [0, 20])
@pytest.mark.parametrize("lagging_one_led", [False, True])  # if so, one term gets two leaders
def test_a_replica_whose_leader_lacks_committed_entries_is_fenced_and_keeps_them(
    make, later_writes, lagging_one_led
):
    world = make()
    world.add(1)
    first = world.leader().node_id
    copied, other = sorted(world.replicas.keys() - {first})
    lagging, witness = (first, other) if lagging_one_led else (other, first)
    shutil.copytree(world.home / copied, world.home / "copy")
    world.stop(lagging)
    world.add(5, 5, 0)
    world.stop(witness)
    world.wipe(copied)
    (world.home / "copy").rename(world.home / copied)
    world.start(lagging), world.start(copied)
    world.leader()
    world.add(*[100] * later_writes)
    for _ in range(2):
        replica = world.start(witness)
        world.run(1)
        assert replica.fenced.is_disputed and not replica.fenced.is_displaced
        assert world.core(witness).last_index == 5 + lagging_one_led
        world.stop(witness)
