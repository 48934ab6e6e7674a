"""A spare takes the place of a voter that stays silent: whole nodes on a network of memory."""

from collections.abc import Iterable

import pytest

from kvstore import protocol
from kvstore.protocol.admin import (
    AddMember,
    AddSpare,
    AdminRequest,
    DemoteMember,
    ListMembers,
    MoveLeader,
    PromoteMember,
    ReplaceMember,
    SetMembers,
    UpdateMember,
)
from raft import Configuration
from tests.harness.members import roles, voters
from tests.harness.memory_cluster import MemoryCluster, peer_of

AFTER_SECONDS = 3


def with_spares(seed: int, *spares: str, size: int = 3) -> MemoryCluster:
    cluster = MemoryCluster(seed, size, spare_after_seconds=AFTER_SECONDS)
    for name in spares:
        cluster.start_waiting(name)
        assert roles(cluster.change(AddSpare(name, peer_of(name))))[name] == "spare"
    return cluster


def followers(cluster: MemoryCluster) -> list[str]:
    """The voters that do not lead."""
    found = roles(cluster.change(ListMembers()))
    leader = cluster.leader()
    return [name for name, role in found.items() if role == "voter" and name != leader]


def members(cluster: MemoryCluster) -> dict[str, str]:
    return roles(cluster.change(ListMembers()))


def configuration_of(cluster: MemoryCluster, name: str) -> Configuration:
    configuration = cluster.systems[name]._by_name["gateway"].actor.membership.configuration
    assert isinstance(configuration, Configuration)
    return configuration


def test_a_spare_takes_the_place_of_a_voter_that_stays_silent() -> None:
    """The old one, when it comes back, learns that it was removed. Nothing that was written is lost."""
    cluster = with_spares(1, "n4")
    cluster.client(cluster.leader()).call(protocol.WRITE, [protocol.put_body(0, 0, 0, b"/a", b"1")])
    silent, other = followers(cluster)
    cluster.crash(silent)
    cluster.run(AFTER_SECONDS - 1.0)
    assert members(cluster)[silent] == "voter"
    cluster.run(2.0)
    assert members(cluster) == voters(cluster.leader(), other, "n4")
    status = cluster.status("n4")
    assert (status["member"], status["keys"]) == ("voter", 1)
    cluster.start(silent)
    cluster.run(4.0)
    assert cluster.status(silent)["member"] == "removed"
    assert members(cluster) == voters(cluster.leader(), other, "n4")


@pytest.mark.parametrize("has_learner", [False, True])
def test_without_a_spare_nobody_is_removed(has_learner: bool) -> None:
    """A learner that was added as such stays one."""
    cluster = with_spares(2)
    if has_learner:
        cluster.start_waiting("n4")
        cluster.change(AddMember("n4", peer_of("n4"), True))
    before = members(cluster)
    cluster.crash(followers(cluster)[0])
    cluster.run(4 * AFTER_SECONDS)
    assert members(cluster) == before


def test_a_voter_that_speaks_again_in_time_stays() -> None:
    cluster = with_spares(3, "n4")
    before = members(cluster)
    silent = followers(cluster)[0]
    for _ in range(3):
        cluster.crash(silent)
        cluster.run(AFTER_SECONDS - 1.0)
        cluster.start(silent)
        cluster.run(1.0)
    assert members(cluster) == before


def test_a_spare_that_is_silent_itself_takes_no_place_before_it_is_back() -> None:
    """It has the whole log, for nothing is written any more."""
    cluster = with_spares(4, "n4")
    cluster.run(1.5)  # until the storage ids are known
    before = members(cluster)
    silent, other = followers(cluster)
    cluster.crash("n4")
    cluster.crash(silent)
    cluster.run(2 * AFTER_SECONDS)
    assert members(cluster) == before
    cluster.start("n4")
    cluster.run(1.0)
    assert members(cluster) == voters(cluster.leader(), other, "n4")


def test_a_new_leader_begins_to_count_anew() -> None:
    cluster = with_spares(5, "n4")
    before = members(cluster)
    silent, other = followers(cluster)
    cluster.crash(silent)
    cluster.run(AFTER_SECONDS - 1.0)
    cluster.change(MoveLeader(other))
    cluster.run(AFTER_SECONDS - 1.0)
    assert members(cluster) == before
    cluster.run(2.0)
    assert silent not in members(cluster)


def test_a_new_voter_that_never_comes_holds_a_spare_back_only_until_it_is_overdue() -> None:
    cluster = with_spares(6, "n4")
    silent, other = followers(cluster)
    cluster.crash(silent)
    cluster.run(AFTER_SECONDS - 1)
    cluster.admin(AddMember("n5", peer_of("n5"), False), seconds=0.5)
    cluster.run(AFTER_SECONDS - 1)
    assert members(cluster) == {**voters("n1", "n2", "n3"), "n4": "spare", "n5": "learner"}
    cluster.run(AFTER_SECONDS)
    assert members(cluster) == {**voters(cluster.leader(), other, "n4"), "n5": "learner"}


def test_a_pending_replacement_holds_a_spare_back() -> None:
    cluster = with_spares(6, "n4")
    silent, _ = followers(cluster)
    cluster.admin(ReplaceMember(silent, "n5", peer_of("n5")), seconds=0.5)
    cluster.crash(silent)
    cluster.run(2 * AFTER_SECONDS)
    assert members(cluster)["n4"] == "spare"


def test_each_spare_takes_one_place_and_there_are_always_as_many_voters() -> None:
    cluster = with_spares(7, "n6", size=5)
    first, second, *others = followers(cluster)
    cluster.crash(first)
    cluster.run(1.0)
    cluster.crash(second)
    cluster.run(3 * AFTER_SECONDS)
    # The one that was silent for longer is replaced.
    assert members(cluster) == voters(*sorted([cluster.leader(), second, "n6", *others]))
    cluster.start_waiting("n7")
    cluster.change(AddSpare("n7", peer_of("n7")))
    cluster.run(1.0)
    assert members(cluster) == voters(*sorted([cluster.leader(), "n6", "n7", *others]))


@pytest.mark.nightly(but_first=True)
@pytest.mark.parametrize(
    ("request_", "role"),
    [
        (AddSpare("n4", peer_of("n4")), "spare"),
        (AddMember("n4", peer_of("n4"), True), "learner"),
        (AddMember("n4", peer_of("n4"), False), "voter"),
        (PromoteMember("n4"), "voter"),
        (DemoteMember("n4", False), "spare"),  # it has no vote
        (ReplaceMember("n1", "n4", ""), "voter"),
        (SetMembers((("n1", ""), ("n2", ""), ("n4", "")), False), "voter"),
        (UpdateMember("n4", peer_of("n4"), False), "spare"),
    ],
    ids=str,
)
def test_what_becomes_of_a_spare_by_each_command(request_: AdminRequest, role: str) -> None:
    """A voter's address has no mark: nodes that know no spares could not connect to it."""
    cluster = with_spares(8, "n4")
    cluster.run(1.5)  # until the storage ids are known
    for _ in range(2):
        assert roles(cluster.change(request_))["n4"] == role
    endpoint = peer_of("n4") + ("#spare" if role == "spare" else "")
    address = configuration_of(cluster, cluster.leader()).addresses["n4"]
    assert address == f"{endpoint}#{cluster.storage_ids['n4']:016x}"
    if role == "learner":
        assert roles(cluster.change(AddSpare("n4", peer_of("n4"))))["n4"] == "spare"


def test_a_voter_is_no_spare_and_the_refusal_says_what_to_do() -> None:
    cluster = with_spares(9)
    code, message, reason = cluster.admin(AddSpare("n1", peer_of("n1")))
    assert (code, reason) == (protocol.CHANGE_REFUSED, "bad_request")
    assert "assent member demote n1" in str(message)


def test_a_spare_that_moves_or_loses_its_disk_is_still_one() -> None:
    cluster = with_spares(10, "n4")
    cluster.run(1.5)
    cluster.crash("n4")
    cluster.lose_disk("n4")
    cluster.wait_with("n4")
    cluster.peers["n4"] = peer_of("n49")
    assert roles(cluster.change(UpdateMember("n4", peer_of("n49"), False)))["n4"] == "spare"
    cluster.start("n4")
    cluster.run(1.0)
    assert roles(cluster.change(ReplaceMember("n4", "n4", ""), seconds=5.0))["n4"] == "spare"
    silent, other = followers(cluster)
    cluster.crash(silent)
    cluster.run(AFTER_SECONDS + 1.0)
    assert members(cluster) == voters(cluster.leader(), other, "n4")


def restart_all(cluster: MemoryCluster, names: Iterable[str]) -> None:
    for name in names:
        cluster.crash(name)
    for name in names:
        cluster.start(name)


def test_that_a_member_is_a_spare_is_remembered_by_logs_and_snapshots() -> None:
    cluster = MemoryCluster(11, spare_after_seconds=AFTER_SECONDS, snapshot_interval_entries=5)
    cluster.start_waiting("n4")
    cluster.change(AddSpare("n4", peer_of("n4")))
    restart_all(cluster, cluster.names)
    assert members(cluster)["n4"] == "spare"
    for number in range(20):
        cluster.client(cluster.leader()).call(
            protocol.WRITE, [protocol.put_body(0, 0, 0, b"/%d" % number, b"x")]
        )
    cluster.run(1.0)
    assert all(cluster.status(name)["snapshot_index"] for name in cluster.names)
    restart_all(cluster, cluster.names)
    assert members(cluster)["n4"] == "spare"
