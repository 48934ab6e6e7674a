"""Who joins: learners that catch up, voters to be, replacements, and nodes that wait (dissertation 4.2.1)."""

import pytest

from raft.changes import Change, target_of
from raft.core import Core
from raft.core.entries import EntryBatch, EntryKind
from raft.core.errors import ConfigurationReason, ConfigurationRefused
from raft.core.membership import Configuration
from raft.core.messages import (
    AppendEntries,
    AppendResponse,
    HeartbeatResponse,
    ReadIndexRequest,
    ReadIndexResponse,
    RequestPreVote,
    RequestVote,
    VoteResponse,
)
from raft.core.raft_config import RaftConfig
from raft.core.ready import Role
from tests.unit.raft.core.changes import (
    ask,
    configuration_batch,
    grown,
    refused,
)
from tests.unit.raft.core.cores import settled_leader
from tests.unit.raft.core.network import Disk, Network, drain, entry, make_core

# -- who catches up, and who is alive --------------------------------------------------------------------


def test_a_voter_to_be_is_refused_until_it_has_caught_up() -> None:
    """Dissertation 4.2.1: a new voter without the log would stall the commits."""
    network = Network("abc")
    leader = network.elect("a")
    leader.propose([b"x"] * 9)
    network.settle()
    assert refused(leader, Configuration("abcd")) is ConfigurationReason.NOT_CAUGHT_UP
    network.join("d")
    network.isolate("d")
    ask(leader, "add_learner", "d")
    network.settle()
    network.heartbeats(3)
    assert refused(leader, Configuration("abcd")) is ConfigurationReason.NOT_CAUGHT_UP
    network.heal()
    network.heartbeats(3)
    assert network["d"].commit_index == leader.commit_index
    ask(leader, "promote", "d")
    network.settle()
    assert leader.committed_configuration == Configuration("abcd")


def test_a_new_voter_enters_as_learner_and_is_promoted_when_it_has_caught_up() -> None:
    network = Network("abc")
    leader = network.elect("a")
    leader.propose([b"x"] * 9)
    network.settle()
    network.join("d")
    ask(leader, "add_voter", "d")
    assert leader.configuration == Configuration("abc", "d", incoming="d")
    network.settle()
    assert leader.configuration.voters == set("abc")
    network.heartbeats(3)
    assert network["d"].committed_configuration == Configuration("abcd")
    network.elect("d")


def test_a_learner_that_is_asked_to_stay_one_does() -> None:
    network = Network("abc")
    leader = network.elect("a")
    network.join("d")
    ask(leader, "add_learner", "d")
    network.heartbeats(5)
    assert leader.committed_configuration == Configuration("abc", "d")


def test_4_2_1_a_round_that_takes_longer_than_an_election_timeout_is_no_catching_up() -> None:
    core = settled_leader(learners="l")
    core.heartbeat()  # the round begins: up to index 1
    core.check_quorum()
    core.propose([b"x"] * 5)
    drain(core)
    core.step("l", AppendResponse(1, 1))
    core.heartbeat()  # it ends, and took a timeout; the next goes up to 6
    assert not core._leading().reconfiguration.has_caught_up("l")
    core.step("l", AppendResponse(1, 6))
    core.heartbeat()
    assert core._leading().reconfiguration.has_caught_up("l")
    core.propose([b"y"])
    core.heartbeat()
    for _ in range(2):  # since then it is silent
        for peer in "bc":
            core.step(peer, HeartbeatResponse(1, 0))
        core.check_quorum()
    assert not core._leading().reconfiguration.has_caught_up("l")


def test_the_promotion_goes_on_under_another_leader() -> None:
    network = Network("abc")
    leader = network.elect("a")
    network.join("d")
    network.isolate("d")
    ask(leader, "add_voter", "d")
    network.settle()
    network.heal()
    network.elect("b")
    network.heartbeats(3)
    assert network["b"].committed_configuration == Configuration("abcd")


def test_two_new_voters_are_promoted_each_as_it_is_ready() -> None:
    network = Network("abc")
    leader = network.elect("a")
    network.join("d")
    network.join("e")
    network.isolate("e")
    for name in "de":
        ask(leader, "add_voter", name)
        network.settle()
    network.heartbeats(3)
    assert leader.committed_configuration == Configuration("abcd", "e", incoming="e")
    network.heal()
    network.heartbeats(3)
    assert leader.committed_configuration == Configuration("abcde")


def test_removal_that_loses_the_quorum_of_live_nodes_is_refused_unless_forced() -> None:
    network = Network("abc")
    leader = network.elect("a")
    network.isolate("c")
    for _ in range(2):
        network.heartbeats()
        leader.check_quorum()
    network.heartbeats()
    assert refused(leader, Configuration("ac")) is ConfigurationReason.LOSES_QUORUM
    ask(leader, "remove", "c")  # that makes it better
    network.settle()
    assert leader.committed_configuration == Configuration("ab", removed="c")
    network.isolate("b")
    assert leader.role == Role.LEADER
    core = settled_leader()
    for _ in range(2):
        core.step("b", HeartbeatResponse(1, 0))
        core.check_quorum()
    assert refused(core, Configuration("ac")) is ConfigurationReason.LOSES_QUORUM
    core.propose_configuration(Configuration("ac"), force=True)


def test_a_forced_removal_that_leaves_no_majority_alive_stops_the_cluster_until_the_dead_are_back() -> None:
    """It is in force as soon as it is appended, so that nobody can undo it either."""
    network = Network("abc")
    leader = network.elect("a")
    network.isolate("c")
    before = leader.commit_index
    ask(leader, "remove", "b", force=True)
    leader.propose([b"x"])
    network.heartbeats(3)
    assert leader.commit_index == before
    assert refused(leader, Configuration("ab"), force=True) is ConfigurationReason.IN_FLIGHT
    for _ in range(2):
        leader.check_quorum()
    for name in "abab":
        for core in network.cores.values():
            core.leader_silent()
        network[name].campaign()
        network.settle()
        assert not [core for core in network.cores.values() if core.role is Role.LEADER]
    network.heal()
    network.elect("a")
    assert leader.committed_configuration == Configuration("ac", removed="b")


def test_a_dead_member_is_removed_first_and_then_another_without_force() -> None:
    network = Network("abc")
    leader = network.elect("a")
    network.isolate("c")
    for _ in range(2):
        network.heartbeats()
        leader.check_quorum()
    network.heartbeats()
    assert refused(leader, Configuration("ac", removed="b")) is ConfigurationReason.LOSES_QUORUM
    for name in "cb":
        ask(leader, "remove", name)
        network.settle()
    assert leader.committed_configuration == Configuration("a", removed="bc")


def test_newcomers_do_not_hide_that_the_voters_to_be_have_no_majority_alive() -> None:
    """Their last step could not be made. By force it is waited for, which costs nobody anything."""
    network = Network("abc")
    leader = network.elect("a")
    network.isolate("c")
    for _ in range(3):
        network.heartbeats()
        leader.check_quorum()
    network.join("d")
    target = target_of(leader.configuration, Change("set", ["c", "d"]))
    assert refused(leader, target) is ConfigurationReason.LOSES_QUORUM
    leader.propose_configuration(target, force=True)
    network.settle()
    network.heartbeats(3)
    assert leader.committed_configuration == Configuration("abc", "d", incoming="d", retiring="ab")
    network.heal()
    network.heartbeats(4)
    assert network["d"].committed_configuration == Configuration("cd", removed="ab")


def test_of_newcomers_one_can_be_called_back_though_the_others_will_have_no_majority() -> None:
    network = Network("abc")
    leader = network.elect("a")
    network.join("d")
    network.join("e")
    network.isolate("d", "e")
    ask(leader, "set", "c", "d", "e")
    network.settle()
    network.isolate("c", "d", "e")
    for _ in range(3):
        network.heartbeats()
        leader.check_quorum()
    ask(leader, "remove", "e")
    network.settle()
    assert leader.committed_configuration.retiring == set("ab")


def test_4_2_4_a_dead_node_is_replaced_while_it_is_down() -> None:
    """Add first, remove then; with replace in one command."""
    network = Network("abc")
    leader = network.elect("a")
    network.isolate("c")
    network.join("d")
    ask(leader, "replace", "c", "d")
    network.settle()
    network.heartbeats(3)
    for name in "abd":
        assert network[name].committed_configuration == Configuration("abd", removed="c"), name


def test_replace_goes_on_under_another_leader_and_can_be_called_off() -> None:
    for calls_off in (False, True):
        network = Network("abc")
        leader = network.elect("a")
        network.join("d")
        network.isolate("d")
        ask(leader, "replace", "a", "d")
        network.settle()
        successor = network.elect("b")
        if calls_off:
            ask(successor, "remove", "d")
            network.settle()
        network.heal()
        network.heartbeats(4)
        expected = Configuration("abc", removed="d") if calls_off else Configuration("bcd", removed="a")
        assert network["b"].committed_configuration == expected
        assert network["c"].committed_configuration == expected


def test_a_whole_new_topology_at_once() -> None:
    """As one set of voters: who is new catches up first, then both decide, then the new ones alone."""
    network = Network("abc")
    leader = network.elect("a")
    leader.propose([b"x"])
    network.settle()
    for name in "def":
        network.join(name)
    ask(leader, "set", "d", "e", "f")
    network.settle()
    network.heartbeats(4)
    assert leader.role == Role.FOLLOWER
    network.elect(network["d"].leader_id or "d")
    for name in "def":
        assert network[name].committed_configuration == Configuration("def", removed="abc")
        assert [body for _, kind, body in network.applied[name] if kind == EntryKind.COMMAND] == [b"x"]


def test_a_new_member_is_not_taken_for_a_lost_quorum() -> None:
    core = settled_leader(voters="ab", by_name=True)  # with ids, not even force makes a stranger a voter
    core.step("b", HeartbeatResponse(1, 0))
    core.check_quorum()
    core.step("b", HeartbeatResponse(1, 0))
    core.propose_configuration(Configuration("abc"), force=True)
    assert core.progress["c"].is_active
    core.check_quorum()
    assert core.role == Role.LEADER


# -- who waits, and who learns ---------------------------------------------------------------------------


def test_a_node_that_waits_to_be_added_never_campaigns_and_follows_whoever_leads() -> None:
    network = Network("abc")
    leader = network.elect("a")
    leader.propose([b"x"])
    network.settle()
    network.join("d")
    waiting = network["d"]
    for _ in range(3):
        waiting.leader_silent()
        waiting.campaign()
        network.settle()
    assert (waiting.role, waiting.term, waiting.configuration) == (Role.FOLLOWER, 0, Configuration())
    ask(leader, "add_learner", "d")
    network.settle()
    assert waiting.configuration == Configuration("abc", "d") and waiting.leader_id == "a"
    assert waiting.log.slice(1, 3) == leader.log.slice(1, 3)
    assert network.restart("d").configuration == Configuration("abc", "d")


def test_a_learner_never_campaigns_and_votes_when_asked() -> None:
    """The candidate may know that it is a voter by now."""
    network = Network("abc", learners="l")
    leader = network.elect("a")
    network.heartbeats(2)
    network.cut_links = {("a", "l"), ("c", "l")}
    ask(leader, "promote", "l")
    network.settle()
    assert network["l"].configuration.learners == {"l"} and network["b"].configuration.voters == set("abcl")
    network["l"].leader_silent()
    network["l"].campaign()
    assert network["l"].role == Role.FOLLOWER
    network.isolate("a", "c")
    network["b"].leader_silent()
    network["l"].leader_silent()
    network["b"].campaign()
    network.settle()
    assert (network["b"].role, network["b"].term) == (Role.PRE_CANDIDATE, 1)  # two of four
    network.heal()
    network.isolate("a")
    for name in "bcl":
        network[name].leader_silent()
    network["b"].campaign()
    network.settle()
    assert network["b"].role == Role.LEADER
    assert VoteResponse(2, True) in network.sent(VoteResponse, sender="l")


def test_a_follower_reads_through_a_leader_that_its_configuration_does_not_know() -> None:
    core = make_core("d", voters="")
    core.step("a", AppendEntries(1, 0, 0, 1, EntryBatch(1, [entry(1)])))
    drain(core)
    core.read_index(7)
    (request,) = [message for _, message in drain(core).messages]
    assert isinstance(request, ReadIndexRequest)
    core.step("a", ReadIndexResponse(1, request.context, 1))
    assert drain(core).reads == [(7, 1)]


def test_promoting_twice_or_nobody_is_refused() -> None:
    network = Network("abc", learners="l")
    leader = network.elect("a")
    network.heartbeats(2)
    ask(leader, "promote", "l")
    network.settle()
    for node, reason in (("l", ConfigurationReason.UNCHANGED), ("z", ConfigurationReason.UNKNOWN_MEMBER)):
        with pytest.raises(ConfigurationRefused) as refusal:
            ask(leader, "promote", node)
        assert refusal.value.reason is reason


def test_small_appends_carry_configurations_like_anything_else() -> None:
    network = Network(
        "abc", config=RaftConfig(max_append_bytes=20, max_append_entries=1, max_inflight_messages=1)
    )
    network.elect("a")
    grown(network, "d", "e")
    assert network["e"].committed_configuration == Configuration("abcde")


def test_a_newcomer_that_caught_up_and_died_takes_nobodys_place() -> None:
    """Live voters would leave for it."""
    network = Network("abc")
    leader = network.elect("a")
    for name in "de":
        network.join(name)
    network.isolate("e")
    ask(leader, "set", "a", "d", "e")
    network.settle()
    network.heartbeats(3)  # d has everything by now
    network.isolate("d")
    for _ in range(3):
        network.heartbeats(3)
        leader.check_quorum()
    network.heal()
    network.isolate("d")
    network.heartbeats(6)
    assert leader.configuration.voters == set("abc")
    network.heal()
    network.heartbeats(5)
    assert leader.committed_configuration == Configuration("ade", removed="bc")


# -- members that lost their disks -----------------------------------------------------------------------


NEW_DISK = 7


def renew(leader: Core, name: str) -> None:
    target = target_of(leader.configuration, Change("renew", [name], {name: f"{name}, new disk"}))
    leader.propose_configuration(target.with_storage_ids({name: NEW_DISK}), renewed=[name])


def test_what_a_lost_disk_had_acknowledged_counts_no_more() -> None:
    """Its leader goes on in the same term, and would take old acknowledgements for those of the new disk."""
    network = Network("abc")
    leader = network.elect("a")
    leader.propose([b"x"] * 9)
    network.settle()
    network.isolate("c")
    network.disks["c"] = Disk()
    renew(leader, "c")
    assert leader.progress["c"].match_index == 0
    assert leader.configuration.voters == {"a", "b"}
    network.settle()
    assert leader.committed_configuration.incoming == {"c"}


def test_a_lost_disk_is_filled_again_before_it_votes() -> None:
    network = Network("abc")
    leader = network.elect("a")
    leader.propose([b"x"] * 9)
    network.settle()
    network.isolate("c")
    network.joining.add("c")
    network.disks["c"] = Disk()
    network.disks["c"].storage_id = NEW_DISK
    network.start("c")
    renew(leader, "c")
    network.settle()
    network.heal()
    network.heartbeats(3)
    assert leader.committed_configuration.voters == {"a", "b", "c"}
    assert network["c"].log.slice(1, 10) == leader.log.slice(1, 10)


def test_a_leader_that_is_told_to_begin_anew_leads_until_it_has_lost_its_vote() -> None:
    network = Network("abc")
    leader = network.elect("a")
    network.settle()
    renew(leader, "a")
    leader.heartbeat()
    assert leader.role is Role.LEADER
    network.settle()
    assert leader.role is Role.FOLLOWER


def test_a_node_neither_votes_nor_campaigns_in_the_place_of_one_with_another_disk() -> None:
    """It has a part of the log, in which its name stands for what it was."""
    core = make_core("b", log=[1, 1], by_name=True)
    core.is_same_member = lambda configuration: configuration.addresses.get("b") == "new"
    core.step("c", RequestPreVote(5, 9, 4))
    core.step("c", RequestVote(5, 9, 4))
    core.campaign()
    ready = drain(core)
    assert not ready.messages and not ready.messages_after_sync and core.role is Role.FOLLOWER
    entry_of_it = configuration_batch(3, 2, Configuration("ac", "b", addresses={"b": "new"}))
    core.step("a", AppendEntries(2, 2, 1, 0, entry_of_it))
    core.leader_silent()
    core.step("c", RequestVote(5, 9, 4))
    assert core.voted_for == "c"
