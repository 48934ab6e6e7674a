"""If no state has a majority, only the leader's is served, and each way on that a refusal names works."""

import re
from itertools import count
from pathlib import Path

import pytest

from examples.sqlite_storage import SqliteStorage
from raft import (
    ConfigurationRefused,
    RaftError,
    Replicated,
    StorageError,
    Unstorable,
    Verb,
    command,
    query,
    recover,
)
from raft.disk.wal import WriteAheadLog
from raft.storage import DiskFull
from tests.unit.raft.guard.world import NAMES, REFUSES, World

CLOCK = count(1)


class Bank(Replicated):
    fee = 0

    def __init__(self):
        self.cents, self.extra = 0, None

    @command
    def deposit(self):
        self.cents += 100 - self.fee

    @command
    def stamp(self, *, tells=False):
        self.cents = next(CLOCK)
        return self.cents if tells else None

    @command
    def spoil(self):
        self.extra = object()

    @query
    def state(self):
        return self.cents


class Dearer(Bank):
    fee = 1


class OwnStorage(World):
    def storage(self, name):
        return SqliteStorage(self.path / f"{name}.sqlite")

    def crash(self, name):
        storage = self.replicas[name]._parts.storage
        self.replicas.pop(name).crash()
        storage.close()


def roles(world):
    """Returns the leader, and then the followers."""
    world.states()
    leader = world.leader().node_id
    return [leader, *sorted(world.replicas.keys() - {leader})]


def refuse(world, *names, seconds=3):
    return world.run_until(lambda: all(world.replicas[name].fenced for name in names), seconds=seconds)


def split(world):
    """Returns the leader's state, and the roles."""
    leader, *followers = roles(world)
    world.at(leader).stamp()
    assert refuse(world, *followers)
    return world.state(leader), leader, *followers


def replace(world, old, new):
    leader = world.leader().node_id
    assert "remove()" in world.replicas[old].fenced.reason
    world.restart(leader)
    world.state(leader)
    world.finish(world.replicas[leader].change(Verb.REMOVE, old))
    world.stop(old)
    world.start(new)
    world.finish(world.replicas[leader].change(Verb.ADD_VOTER, new, addresses={new: f"memory://{new}"}))


@pytest.fixture
def world(tmp_path):
    with World(tmp_path, Bank) as world:
        yield world


def test_the_followers_refuse_until_renewals_give_them_the_state_of_the_leader(world):
    cents, _, *followers = split(world)
    assert re.search(r"the clock.*Rehearsal.*renew\(\)", world.replicas[followers[0]].fenced.reason)
    for name in followers:
        assert world.state(name) == REFUSES
        world.renew(name)
    assert world.states() == [cents] * 3


def test_a_late_voter_can_still_outvote_the_leader(world):
    leader, right, late = roles(world)
    world.machines[leader].state.cents = -1
    world.cut_off = {late}
    world.at(right).deposit()
    assert not refuse(world, right, seconds=7)
    world.cut_off = set()
    assert refuse(world, leader)
    world.run(5)
    assert world.state(right) == world.state(late) == 100


@pytest.mark.parametrize("end", ["stop", "crash"])
def test_a_wrong_leader_that_has_won_is_taken_back(world, end):
    leader, right, away = roles(world)
    world.restart(leader, program=Dearer)
    world.states()
    world.finish(world.leader().transfer_leadership(leader))
    world.stop(away)
    world.at(leader).deposit()
    assert refuse(world, right, seconds=12) and world.state(leader) == 99
    world.start(away)
    world.state(away)
    world.restart(leader, end=end)
    for _ in range(3):
        world.run(1)
        for name in NAMES:
            if world.state(name) == REFUSES:
                world.restart(name)
    assert world.states() == [100] * 3


def test_a_new_leader_starts_the_wait_anew(tmp_path):
    with World(tmp_path, Bank, size=5) as world:
        first, second, third, *away = roles(world)
        world.cut_off = set(away)
        world.at(first).stamp()
        world.run(7)
        world.finish(world.replicas[first].transfer_leadership(second))
        assert not refuse(world, third, seconds=8)
        assert refuse(world, first, third) and world.state(second) != REFUSES


@pytest.mark.parametrize("tells", [False, True])
def test_no_restart_ends_a_refusal_although_a_snapshot_has_the_state(world, tells):
    leader, first, second = roles(world)
    world.at(leader).stamp(tells=tells)
    world.snapshot(first)
    assert refuse(world, first, second)
    for _ in range(2):
        world.restart(first)
        assert world.state(first) == REFUSES


def test_a_replica_that_has_refused_answers_no_local_query_while_it_hears_no_leader(world):
    _, leader, first, _ = split(world)
    world.stop(leader)
    world.restart(first)
    with pytest.raises(RaftError):
        world.at(first, 5).state.local()


def test_a_snapshot_from_the_leader_ends_a_refusal(tmp_path):
    with World(tmp_path, Bank, trailing_entries=0) as world:
        cents, leader, first, _ = split(world)
        world.stop(first)
        world.at(leader).deposit()
        world.run(7)
        world.snapshot(leader)
        world.run(1)
        world.start(first)
        assert world.state(first) == cents + 100


def test_a_follower_serves_without_its_journal_once_the_leader_is_lost(world):
    _, leader, first, second = split(world)
    world.crash(leader)
    (path,) = re.findall(r"delete (\S+)", world.replicas[first].fenced.reason)
    world.stop(first)
    with pytest.raises(StorageError, match=f"the leader had another state.*delete {path}"):
        recover(world.path / first, {first: f"memory://{first}"})
    Path(path).unlink()
    world.start(first)
    cents = world.state(first)
    world.renew(leader)
    world.renew(second)
    assert cents != REFUSES and world.states() == [cents] * 3


def test_one_of_two_members_is_replaced_since_a_renewal_lacks_its_majority(tmp_path):
    with World(tmp_path, Bank, size=2) as world:
        cents, _, follower = split(world)
        replace(world, follower, "n3")
        assert world.states() == [cents] * 2


@pytest.mark.parametrize("end", ["stop", "crash"])
def test_the_right_one_of_two_members_is_recovered_after_a_wrong_leader(tmp_path, end):
    with World(tmp_path, Bank, size=2) as world:
        leader, follower = roles(world)
        world.restart(leader, program=Dearer)
        while roles(world)[0] != leader:
            world.restart(follower)
        world.at(leader).deposit()
        assert refuse(world, follower, seconds=12)
        (path,) = re.findall(r"stop both, delete (\S+), recover", world.replicas[follower].fenced.reason)
        getattr(world, end)(leader)
        world.stop(follower)
        Path(path).unlink()
        recover(world.path / follower, {follower: f"memory://{follower}"})
        world.start(follower, Bank)
        assert world.state(follower) == 100


def test_a_replica_with_a_custom_storage_is_replaced_under_a_new_name(tmp_path):
    with OwnStorage(tmp_path, Bank) as world:
        cents, _, first, second = split(world)
        world.restart(first)
        assert world.state(first) == REFUSES
        replace(world, second, "n4")
        world.restart("n4")
        replace(world, first, "n5")
        assert world.states() == [cents] * 3


def test_replicas_with_a_custom_storage_serve_after_a_full_stop_once_the_leader_is_lost(tmp_path):
    with OwnStorage(tmp_path, Bank) as world:
        _, leader, *followers = split(world)
        world.crash(leader)
        assert "stop all replicas" in world.replicas[followers[0]].fenced.reason
        world.restart(*followers)
        world.run(15)
        assert world.states().count(REFUSES) == 1


def test_a_renewal_without_room_for_a_snapshot_gives_the_log_and_can_be_repeated(world, monkeypatch):
    def refuse_room(_):
        raise DiskFull(world.path, "no space left")

    cents, _, first, _ = split(world)
    with monkeypatch.context() as patch:
        patch.setattr(WriteAheadLog, "check_draft_room", refuse_room)
        world.renew(first)
        assert world.state(first) == REFUSES
    world.renew(first)
    assert world.state(first) == cents


def test_a_state_that_cannot_be_stored_holds_no_renewal_up(world):
    leader, first, _ = roles(world)
    world.at(leader).deposit()
    with pytest.raises(Unstorable):
        world.at(leader).spoil()
    world.renew(first)
    assert world.states() == [100] * 3


def test_only_one_renewal_waits_for_a_snapshot(world):
    leader, *followers = roles(world)
    _, second = (world.replicas[leader].change(Verb.RENEW, name) for name in followers)
    with pytest.raises(ConfigurationRefused, match="another renewal"):
        world.finish(second)


def test_a_leader_that_release_1_2_has_marked_as_split_serves_on(world):
    world.at("n1").deposit()
    for name in NAMES:
        world.replicas[name]._parts._guard._journal.distrust(is_split=True)
    world.restart(*NAMES)
    assert world.states() == [100] * 3
