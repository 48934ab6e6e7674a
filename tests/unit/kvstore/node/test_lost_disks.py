"""Members that lost their disks and come back with the same names: they must not begin an empty cluster.
A new cluster must begin as fast as ever."""

from itertools import permutations

import pytest

from kvstore import protocol
from kvstore.protocol.admin import AddMember, DemoteMember, MoveLeader, ReplaceMember, encode_admin
from raft.replication.meetings import HANDSHAKE_TIMEOUTS, REPEAT_SECONDS
from tests.harness.memory_cluster import MemoryCluster, peer_of

TIMEOUT_SECONDS = 0.4  # of elections
PAIRS = [("n1", "n2"), ("n1", "n3"), ("n2", "n3")]
ORDERS = list(permutations(["n1", "n2", "n3"]))


def begun(seed: int) -> MemoryCluster:
    """One that has written down which data directory each member has."""
    cluster = MemoryCluster(seed)
    cluster.leader()
    cluster.run(3.0)
    return cluster


def assert_nobody_begins(cluster: MemoryCluster, lost: tuple[str, str]) -> None:
    cluster.run(5.0)
    for name in lost:
        status = cluster.status(name)
        assert (status["role"], status["leader"], status["last_index"]) == ("follower", None, 0)
        assert status["refused_by"] and status["member"] == "waiting"
    [survivor] = set(cluster.names) - set(lost)
    assert cluster.status(survivor)["last_index"]


@pytest.mark.parametrize("lost", PAIRS)
def test_two_lost_disks_begin_no_empty_cluster_beside_a_survivor(lost: tuple[str, str]) -> None:
    cluster = begun(1)
    for name in lost:
        cluster.crash(name)
        cluster.lose_disk(name)
    for name in lost:
        cluster.start(name)
    assert_nobody_begins(cluster, lost)


@pytest.mark.nightly(but_first=True)
@pytest.mark.parametrize("order", ORDERS)
def test_nor_if_all_three_start_at_once(order: tuple[str, ...]) -> None:
    cluster = begun(2)
    for name in order:
        cluster.crash(name)
    for name in ("n1", "n2"):
        cluster.lose_disk(name)
    for name in order:
        cluster.start(name)
    assert_nobody_begins(cluster, ("n1", "n2"))


@pytest.mark.nightly(but_first=True)
@pytest.mark.parametrize("order", ORDERS)
def test_disks_lost_one_after_the_other_are_known_as_lost_after_any_restart(order: tuple[str, ...]) -> None:
    """Each was told so by those who knew it, and its directory remembers it: even if they come later."""
    cluster = begun(3)
    for name in ("n1", "n2"):
        cluster.crash(name)
        cluster.lose_disk(name)
        cluster.start(name)
        cluster.run(1.0)
    for name in order:
        cluster.crash(name)
    for name in order:
        cluster.start(name)
        cluster.run(1.0)
    assert_nobody_begins(cluster, ("n1", "n2"))


def test_nothing_begins_beside_a_member_of_another_cluster_until_it_is_gone_and_the_others_restart() -> None:
    """It was restored from a backup, say, and the others were not."""
    cluster = MemoryCluster(seed=4)
    cluster.crash("n1")
    cluster.cluster_ids["n1"] = 8
    cluster.start("n1")
    cluster.run(5.0)
    assert {cluster.status(name)["last_index"] for name in cluster.names} == {0}
    cluster.crash("n1")
    cluster.run(3.0)
    for name in ("n2", "n3"):
        assert cluster.status(name)["last_index"] == 0
        cluster.crash(name)
    for name in ("n2", "n3"):
        cluster.start(name)
    assert cluster.leader() in ("n2", "n3")


@pytest.mark.parametrize("is_other_cluster", [False, True])
def test_nodes_that_a_cluster_has_answered_found_nothing_when_it_is_gone(is_other_cluster: bool) -> None:
    cluster = begun(5)
    for name in ("n2", "n3"):
        cluster.crash(name)
        cluster.lose_disk(name)
        if is_other_cluster:  # as with a longer --cluster, or after a restore
            cluster.cluster_ids[name] = 8
        cluster.start(name)
    cluster.run(1.0)
    for name in cluster.names:
        cluster.crash(name)
    for name in ("n2", "n3"):
        cluster.start(name)
    cluster.run(3.0)
    assert {cluster.status(name)["last_index"] for name in ("n2", "n3")} == {0}


@pytest.mark.parametrize("absent", [None, "n1", "n3"])
def test_a_new_cluster_begins_after_one_election_timeout_or_without_a_member_after_a_handshake(
    absent: str | None,
) -> None:
    cluster = MemoryCluster(seed=5)
    if absent:
        cluster.crash(absent)
        cluster.run(REPEAT_SECONDS + (HANDSHAKE_TIMEOUTS - 1) * TIMEOUT_SECONDS)
    cluster.run(2.2 * TIMEOUT_SECONDS)
    assert "leader" in {cluster.status(name)["role"] for name in cluster.systems}


def test_a_member_that_comes_late_to_a_new_cluster_takes_part_at_once() -> None:
    cluster = MemoryCluster(seed=6)
    cluster.crash("n3")
    leader = cluster.leader()
    cluster.start("n3")
    cluster.run(TIMEOUT_SECONDS)
    cluster.crash(next(name for name in ("n1", "n2") if name != leader))
    cluster.run(2.0)
    assert cluster.status("n3")["leader"] == leader


# ---------------------------------------------------------------- back under the old name


def write(cluster: MemoryCluster, key: bytes) -> None:
    cluster.client(cluster.leader()).call(protocol.WRITE, [protocol.put_body(0, 0, 0, key, b"x")])


def with_a_lost_disk(seed: int, size: int = 3, *, waits: bool = False) -> tuple[MemoryCluster, str]:
    """A cluster with data, and one of its followers, which runs with an empty disk.

    It `waits` if its settings do not name the first members."""
    cluster = MemoryCluster(seed, size)
    leader = cluster.leader()
    cluster.run(3.0)
    write(cluster, b"/old")
    lost = next(name for name in cluster.names if name != leader)
    lose(cluster, lost, waits=waits)
    return cluster, lost


def lose(cluster: MemoryCluster, lost: str, *, waits: bool = False) -> None:
    cluster.crash(lost)
    cluster.lose_disk(lost)
    if waits:
        cluster.wait_with(lost)
    cluster.start(lost)
    cluster.run(1.5)


def replace(cluster: MemoryCluster, name: str) -> dict[str, str]:
    found = cluster.change(ReplaceMember(name, name, ""), seconds=5.0)
    return {member.name: member.role for member in found.members}


@pytest.mark.parametrize("waits", [False, True])
def test_a_member_with_a_new_disk_comes_back_under_its_name_when_it_is_asked_to(waits: bool) -> None:
    cluster, lost = with_a_lost_disk(11, waits=waits)
    cluster.run(5.0)
    cluster.crash(lost)  # a supervisor starts it again
    cluster.start(lost)
    cluster.run(2.0)
    status = cluster.status(lost)
    assert status["last_index"] == 0 and status["refused_by"]  # not before it is asked to
    assert set(replace(cluster, lost).values()) == {"voter"}
    cluster.run(4.0)
    status = cluster.status(lost)
    assert not status["refused_by"] and status["member"] == "voter" and status["keys"] == 1
    other = next(name for name in cluster.names if name not in (lost, cluster.leader()))
    cluster.crash(other)
    write(cluster, b"/new")  # it counts
    assert set(replace(cluster, lost).values()) == {"voter"}  # to repeat it is safe


def test_the_old_disk_is_refused_from_then_on() -> None:
    cluster = MemoryCluster(12)
    leader = cluster.leader()
    cluster.run(3.0)
    lost = next(name for name in cluster.names if name != leader)
    old = cluster.disks[lost], cluster.storage_ids[lost]
    lose(cluster, lost)
    replace(cluster, lost)
    cluster.crash(lost)
    cluster.disks[lost], cluster.storage_ids[lost] = old
    cluster.start(lost)
    cluster.run(3.0)
    assert cluster.status(lost)["refused_by"]
    assert cluster.leader() == leader


def test_two_of_five_come_back_one_after_the_other() -> None:
    cluster, lost = with_a_lost_disk(13, size=5)
    second = next(name for name in cluster.names if name not in (lost, cluster.leader()))
    lose(cluster, second)
    assert replace(cluster, lost)[lost] == "voter"
    assert set(replace(cluster, second).values()) == {"voter"}
    assert cluster.status(second)["keys"] == 1


def test_a_learner_that_lost_its_disk_stays_a_learner() -> None:
    cluster = MemoryCluster(14)
    leader = cluster.leader()
    cluster.run(3.0)
    learner = next(name for name in cluster.names if name != leader)
    cluster.change(DemoteMember(learner, False))
    lose(cluster, learner)
    assert replace(cluster, learner)[learner] == "learner"
    cluster.run(1.0)
    assert cluster.status(learner)["applied_index"] == cluster.status(leader)["applied_index"]


def test_a_member_that_has_its_data_stays_as_it_is_and_one_that_is_down_is_waited_for() -> None:
    """The wrong name was typed, or the command came too early."""
    cluster, lost = with_a_lost_disk(15)
    other = next(name for name in cluster.names if name not in (lost, cluster.leader()))
    before = cluster.status(other)["last_index"]
    assert replace(cluster, other)[other] == "voter"
    assert cluster.status(other)["last_index"] == before
    cluster.crash(lost)
    cluster.run(4.0)
    code, text, reason = cluster.admin(ReplaceMember(lost, lost, ""))
    assert (code, reason) == (protocol.CHANGE_REFUSED, "not_heard")
    assert "with --peer and without --cluster" in text and "empty its directory again" in text
    assert "--join" in text  # the only way into a restored cluster


def test_another_leader_finishes_what_was_begun() -> None:
    cluster, lost = with_a_lost_disk(16, size=5)
    leader = cluster.leader()
    caller = cluster.client(leader)
    caller.ask(protocol.ADMIN, [encode_admin(ReplaceMember(lost, lost, ""))])
    while cluster.status(leader)["members"][lost] == "voter":  # type: ignore[index]
        cluster.turn_all()
        cluster.clock.advance(0.0005)
    cluster.crash(leader)
    assert replace(cluster, lost)[lost] == "voter"


def test_a_member_that_was_away_follows_a_leader_whose_disk_was_replaced_meanwhile() -> None:
    """Its own log has the old storage id, and it would be told the new one only by that leader."""
    cluster = MemoryCluster(17, size=5)
    cluster.leader()
    cluster.run(3.0)
    away, lost = [name for name in cluster.names if name != cluster.leader()][:2]
    cluster.crash(away)
    lose(cluster, lost)
    replace(cluster, lost)
    cluster.change(MoveLeader(lost))
    cluster.start(away)
    cluster.run(4.0)
    assert cluster.status(away)["leader"] == lost
    assert cluster.status(away)["applied_index"] == cluster.status(lost)["applied_index"]


def test_a_member_that_was_away_follows_although_all_other_disks_were_replaced_meanwhile() -> None:
    cluster = MemoryCluster(17, size=5)
    cluster.leader()
    cluster.run(3.0)
    away, *others = sorted(cluster.names, key=lambda name: name == cluster.leader())
    cluster.crash(away)
    for lost in others:
        if lost == cluster.leader():
            cluster.change(MoveLeader(others[0]))
        lose(cluster, lost)
        replace(cluster, lost)
    cluster.start(away)
    cluster.run(4.0)
    assert cluster.status(away)["applied_index"] == cluster.status(cluster.leader())["applied_index"]


def test_a_new_member_has_its_data_before_the_next_heartbeat() -> None:
    """It had to wait for an announcement to connect, to ask, and for two heartbeats."""
    cluster = MemoryCluster(seed=9, heartbeat_interval_ms=1000, election_timeout_ms=5000)
    cluster.run(15.0)
    cluster.start_waiting("n4")
    cluster.run(1.0)
    cluster.change(AddMember("n4", peer_of("n4"), True))
    cluster.run(0.06)
    assert cluster.status("n4")["last_index"] == cluster.status(cluster.leader())["last_index"]


def test_a_member_that_comes_back_soon_knows_where_the_others_serve_clients() -> None:
    """Each announces itself once a second, and to a member that it has a new connection to."""
    cluster = begun(10)
    cluster.crash("n3")
    cluster.run(0.4)
    cluster.start("n3")
    cluster.run(0.05)
    assert set(cluster.status("n3")["peers"]) == {"n1", "n2"}
