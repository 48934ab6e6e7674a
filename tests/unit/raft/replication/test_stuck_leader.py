"""A leader whose log no quorum stores makes way, and one that is only slow does not."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from raft import Configuration
from raft.core import Role
from raft.core.raft_config import RaftConfig
from raft.replication import stuck_leader
from raft.replication.stuck_leader import StuckLeader
from tests.unit.raft.replicas import HandCluster


def gives_up_at(*, voters="abc", learners="", size_bytes=0, last_index=999, stored=lambda now: {}, **of_c):
    """The seconds of 100 at which the leader a steps down. It is elected again at once."""
    peer = {"match_index": 1, "is_live": True, "sender": None, "inflights": SimpleNamespace(bytes=size_bytes)}
    core = SimpleNamespace(node_id="a", role=Role.LEADER, term=1, commit_index=1, last_index=last_index)
    core.configuration, core.log = Configuration(voters, learners), SimpleNamespace(term_at=lambda _: 1)
    core.config = RaftConfig()
    core.progress = {name: SimpleNamespace(**peer) for name in voters[1:] + learners}
    vars(core.progress["c"]).update(of_c)
    stuck, times = StuckLeader(core), []
    for now in range(100):
        for name, index in stored(now).items():
            core.progress[name].match_index = index
        if stuck.gives_up(now):
            assert [stuck.skips_campaign() for _ in range(3)] == [True, True, False]
            until = now + stuck_leader.MODEST_SECONDS * 2 ** len(times)
            assert stuck.claims_priority(until) and not stuck.claims_priority(until - 1)
            times.append(now)
            core.term += 1
    return times


def test_large_appends_and_further_attempts_get_more_time():
    assert gives_up_at() == [10, 31, 72]
    assert gives_up_at(size_bytes=3_500_000) == [60]


def test_a_leader_stays_while_nothing_waits_or_a_quorum_advances_or_the_others_are_no_majority():
    assert not gives_up_at(last_index=1)
    assert not gives_up_at(stored=lambda now: {"b": now // 9 + 1})
    assert not gives_up_at(is_live=False)


def test_a_voter_that_awaits_a_snapshot_keeps_a_leader_in_office_only_while_chunks_arrive():
    sender = SimpleNamespace(received_bytes=0)
    assert gives_up_at(sender=sender) == [14, 39, 84]

    def slowly(now):
        sender.received_bytes = now // 13
        return {}

    assert not gives_up_at(sender=sender, stored=slowly)


@pytest.mark.parametrize(("voters", "learners"), [("abc", "d"), ("abcde", "")])
def test_a_learner_or_a_minority_that_stores_everything_keeps_no_leader_in_office(voters, learners):
    assert gives_up_at(voters=voters, learners=learners, stored=lambda now: {"d": now + 1}) == [10, 31, 72]


def test_a_leader_stays_while_a_needed_voter_catches_up_from_behind_a_dead_one():
    def stored(now):
        return {"b": 999, "c": 500, "d": now + 1}

    assert not gives_up_at(voters="abcde", stored=stored, is_live=False)


def test_another_replica_leads_if_the_large_packets_of_the_leader_vanish(caplog, monkeypatch):
    monkeypatch.setattr(stuck_leader, "MODEST_SECONDS", 8.0)
    cluster = HandCluster()
    sick, deliver = cluster.leader(), cluster.network.route
    core = sick._system._by_name["replication"].actor._core
    core.config = replace(core.config, priority=2)
    cluster.run(0.5)

    def route(frame):
        if frame.source != sick.node_id or len(frame.parts[1]) <= 1400:
            deliver(frame)

    cluster.network.route = route
    large = b"1".rjust(3000)
    sick.propose(large)
    assert cluster.run_until(lambda: not sick.is_leader, seconds=15)
    assert "event=leader_stuck" in caplog.text
    assert cluster.leader() is not sick
    assert cluster.finish(cluster.leader().propose(large)) == b"1"
    assert not cluster.run_until(lambda: sick.is_leader, seconds=4), "its priority does not count for a time"
    assert cluster.run_until(lambda: sick.is_leader)
