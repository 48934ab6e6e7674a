"""A leader whose log reaches nobody makes way, and one that is only slow does not."""

from types import SimpleNamespace

import pytest

from kvstore import protocol
from kvstore.node.stuck_leader import StuckLeader
from raft import Configuration
from raft.core import Role
from tests.harness import memory_cluster
from tests.harness.memory_cluster import MemoryCluster


def gives_up_at(*, size_bytes=0, last_index=99, stored=lambda now: 1, committed_term=1, **of_c):
    """The seconds of 100 at which the leader of b and c steps down. It is elected again at once."""
    peer = {"match_index": 1, "is_live": True, "sender": None, "inflights": SimpleNamespace(bytes=size_bytes)}
    core = SimpleNamespace(role=Role.LEADER, term=1, commit_index=1, last_index=last_index)
    core.configuration, core.log = Configuration({*"abc"}), SimpleNamespace(term_at=lambda _: committed_term)
    core.progress = {"b": SimpleNamespace(**peer), "c": SimpleNamespace(**peer | of_c)}
    stuck, times = StuckLeader(core), []
    for now in range(100):
        core.progress["b"].match_index = stored(now)
        if stuck.gives_up(now):
            assert [stuck.skips_campaign() for _ in range(3)] == [True, True, False]
            times.append(now)
            core.term += 1
    return times


def test_large_appends_and_further_attempts_get_more_time():
    assert gives_up_at() == [10, 31, 72]
    assert gives_up_at(size_bytes=3_500_000) == [60]


def test_a_leader_stays_while_nothing_waits_or_a_member_advances_or_the_others_are_no_majority():
    assert not gives_up_at(last_index=1)
    assert not gives_up_at(stored=lambda now: now // 9)
    assert not gives_up_at(is_live=False)
    assert not gives_up_at(sender=object())


def test_another_node_leads_if_the_large_packets_of_the_leader_vanish(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(memory_cluster, "STEP_SECONDS", 0.04)
    cluster = MemoryCluster(seed=3)
    sick, network = cluster.leader(), cluster.network
    cluster.run(1.0)

    def route(frame):
        if (frame.plane, frame.source) != ("peer", sick) or len(frame.parts[1]) <= 1400:
            network.deliver(frame)

    network.route = route
    large = [protocol.put_body(0, 0, 0, b"/a", bytes(3000))]
    cluster.client(sick).ask(protocol.WRITE, large)
    cluster.run(13.0)
    assert cluster.leader() != sick
    assert cluster.client(cluster.leader()).call(protocol.WRITE, large)[0][0] == protocol.OK
