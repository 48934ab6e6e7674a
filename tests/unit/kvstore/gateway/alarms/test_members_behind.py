"""A member that runs takes part only if it stores what the leader sends."""

import pytest

from kvstore import protocol
from kvstore.cli.admin.status import trouble_lines
from kvstore.client.results import decode_status
from kvstore.gateway.alarms.alarm_list import ALARMS
from kvstore.gateway.alarms.members_behind import MembersBehind, ReplicationProgress
from kvstore.health.doctor_checks import check
from kvstore.health.doctor_results import OK, AskedNode, SeenCluster
from kvstore.http.monitor.health import readiness
from kvstore.http.monitor.observation_types import SeenNode
from kvstore.http.monitor.problems import problems
from kvstore.protocol.watch import stream_topic
from kvstore.watch.hub import WatchHub
from tests.harness import memory_cluster
from tests.harness.memory_cluster import MemoryCluster
from tests.harness.watch_host import FakeHost
from tests.simulator.network import is_express_frame


def seconds_behind(match, *, term=lambda now: 1, silent=range(0), unanswering=range(0)):
    """The seconds of 40 in which n2 is named, while the commit index is the time."""
    behind, found = MembersBehind(), []
    for now in range(40):
        stored = ReplicationProgress(
            term(now), now, {"n2": match(now), "n3": now}, ["n2"] * (now in unanswering)
        )
        notice = behind.evaluate(stored, ["n2"] * (now in silent), now)
        found += [now] * (behind.names(now) == ["n2"])
        assert (notice is not None) == (now in found or now - 1 in found), "a healthy cluster sends nothing"
    assert behind.names(50) == []
    return found


def test_lag_is_measured_in_time():
    assert seconds_behind(lambda now: now - 9) == []
    assert seconds_behind(lambda now: now - 11) == [*range(10, 40)]
    assert seconds_behind(lambda now: 5 if 5 < now < 30 else now) == [*range(16, 30)]


def test_a_member_gets_time_after_its_return_and_from_a_new_leader():
    assert seconds_behind(lambda now: 0, silent=range(25), unanswering=range(25)) == [*range(35, 40)]
    assert seconds_behind(lambda now: 0, term=lambda now: 1 + now // 9) == []


def test_a_member_that_answers_heartbeats_is_named_though_its_announcements_are_stuck():
    assert seconds_behind(lambda now: 0, silent=range(25)) == [*range(11, 40)]


def test_a_member_that_answers_no_heartbeats_is_named_though_it_lacks_nothing():
    assert seconds_behind(lambda now: now, unanswering=range(5, 20)) == [*range(14, 20)]


@pytest.mark.parametrize(
    ("snapshot", "last"),
    [(lambda now: (7, now), 199), (lambda now: (7, min(now, 50)), 60), (lambda now: (now // 51, now), 60)],
    ids=["advances", "stands still", "one after the other"],
)
def test_a_member_is_catching_up_while_its_first_snapshot_advances(snapshot, last):
    behind = MembersBehind()
    told = [
        behind.evaluate(ReplicationProgress(1, 9, {"n2": 0}, (), {"n2": snapshot(now)}), (), now)
        for now in range(200)
    ]
    assert all(each.names == ["n2"] for each in told[10:])
    assert [now for now in range(10, 200) if told[now].catching_up] == [*range(10, last + 1)]


def test_a_long_snapshot_raises_no_alarm_about_its_member(monkeypatch):
    monkeypatch.setattr(memory_cluster, "STEP_SECONDS", 0.04)
    monkeypatch.setitem(ALARMS, "member_behind", 3.0)
    cluster = MemoryCluster(seed=3, snapshot_interval_entries=10, trailing_entries=0)
    leader, network, held = cluster.leader(), cluster.network, []
    cluster.run(3.0)
    cluster.crash(slow := next(name for name in cluster.names if name != leader))
    cluster.run(3.0)
    for key in range(1, 40):
        body = protocol.put_body(0, 0, 0, b"/%d" % key, cluster.rng.randbytes(500_000))
        cluster.client(leader).call(protocol.WRITE, [body])
    cluster.run(3.0)

    def route(frame):
        is_log = (frame.plane, frame.destination) == ("peer", slow) and not is_express_frame(frame)
        (held.append if is_log else network.deliver)(frame)

    network.route = route
    cluster.start(slow)
    for _ in range(7):  # a chunk each time
        cluster.run(3.0)
        while held:
            network.deliver(frame := held.pop(0))
            if len(frame.parts[1]) > 10_000:
                break
    statuses = statuses_of(cluster)
    assert unready(statuses) == [slow] and all(each.behind == (slow,) for each in statuses)
    assert "member_behind" not in {alarm.name for each in statuses for alarm in each.alarms}


def test_a_node_that_is_behind_sends_its_watches_no_late_events():
    hub = WatchHub(1, host := FakeHost())
    hub.subscribed([b"\x01" + stream_topic(b"/a", b"")])
    for revision, is_behind in enumerate([False, True, False], 1):
        host.is_behind = lambda is_behind=is_behind: is_behind
        hub.heartbeats(revision)
        hub.feed([(b"/a", b"", 1, revision, revision, 0)], None)
        assert bool(hub.announcements()) != is_behind
    assert hub.position(b"/a", b"")[1] == 3, "a watch that stays must see the gap"


def statuses_of(cluster):
    return [decode_status([0, cluster.status(name)]) for name in cluster.names]


def unready(statuses):
    return [each.node for each in statuses if any(found.problem for found in readiness(each, 0))]


def hears_heartbeats(cluster, subscriber):
    subscriber.receive()
    cluster.run(2.0)
    return bool(subscriber.receive())


@pytest.mark.parametrize("most_bytes", [1400, 0], ids=["wrong MTU", "closed port"])
def test_all_name_the_follower_that_gets_no_log_and_none_after_the_healing(monkeypatch, most_bytes):
    monkeypatch.setattr(memory_cluster, "STEP_SECONDS", 0.04)
    cluster = MemoryCluster(seed=3)
    leader, network = cluster.leader(), cluster.network
    cluster.run(3.0)
    sick = next(name for name in cluster.names if name != leader)
    subscriber = network.connect_subscriber(f"ipc:///memory/{sick}/watch")
    subscriber.subscribe(stream_topic(b"/a", b""))

    def route(frame):
        if (frame.plane, frame.destination) != ("peer", sick) or len(frame.parts[1]) <= most_bytes:
            network.deliver(frame)

    network.route = route
    if most_bytes:
        cluster.client(leader).call(protocol.WRITE, [protocol.put_body(0, 0, 0, b"/a", bytes(3000))])
    cluster.run(15.0)
    statuses = statuses_of(cluster)
    assert unready(statuses) == [sick] and not hears_heartbeats(cluster, subscriber)
    asked = [AskedNode("", each.node, each, {}) for each in statuses]
    said = {each.check: each for each in check(SeenCluster(asked, None, has_keys=False))}
    assert f"{sick} takes no part" in said["members"].found and "2 of 3" in said["quorum"].found
    assert (said["lag"].result != OK) == bool(most_bytes)
    assert any(sick in line for line in trouble_lines(statuses))
    shown = problems([SeenNode(each.node, "", each, {}, 1.0, 0.0) for each in statuses], 1.0)
    assert [each.subject for each in shown] == [sick]

    cluster.run(60.0)
    for each in statuses_of(cluster):
        is_deaf = each.node == sick and not most_bytes
        wanted = [("no_leader", sick)] if is_deaf else [("member_behind", sick), ("quorum_at_risk", "")]
        assert [alarm[:2] for alarm in each.alarms] == wanted

    network.route = network.deliver
    cluster.run(15.0)
    statuses = statuses_of(cluster)
    assert not unready(statuses) and not trouble_lines(statuses) and hears_heartbeats(cluster, subscriber)


def test_a_follower_that_hears_its_leader_and_is_not_heard_sends_its_watchers_away(monkeypatch):
    monkeypatch.setattr(memory_cluster, "STEP_SECONDS", 0.04)
    cluster = MemoryCluster(seed=3)
    leader, network = cluster.leader(), cluster.network
    cluster.run(1.0)
    mute = next(name for name in cluster.names if name != leader)
    subscriber = network.connect_subscriber(f"ipc:///memory/{mute}/watch")
    subscriber.subscribe(stream_topic(b"/a", b""))
    network.route = lambda frame: (frame.plane, frame.source) == ("peer", mute) or network.deliver(frame)
    cluster.run(6.0)
    assert not hears_heartbeats(cluster, subscriber)
    network.route = network.deliver
    assert hears_heartbeats(cluster, subscriber)


@pytest.mark.parametrize("may_read", [False, True])
def test_a_follower_that_hears_no_verdict_falls_silent_unless_its_reads_succeed(monkeypatch, may_read):
    """It gets heartbeats, so it knows its leader. It gets nothing from the leader's gateway."""
    monkeypatch.setattr(memory_cluster, "STEP_SECONDS", 0.04)
    cluster = MemoryCluster(seed=3, records_history=True)  # only then do its nodes compare clocks
    leader, network = cluster.leader(), cluster.network
    cluster.run(3.0)
    late = next(name for name in cluster.names if name != leader)
    subscriber = network.connect_subscriber(f"ipc:///memory/{late}/watch")
    subscriber.subscribe(stream_topic(b"/a", b""))

    def route(frame):
        is_spared = b"gateway" not in frame.parts[0] and (may_read or is_express_frame(frame))
        if is_spared or (frame.plane, frame.source, frame.destination) != ("peer", leader, late):
            network.deliver(frame)

    network.route = route
    cluster.client(leader).call(protocol.WRITE, [protocol.put_body(0, 0, 0, b"/a", b"")])
    cluster.run(8.0)
    assert hears_heartbeats(cluster, subscriber)
    cluster.run(6.0)
    assert cluster.status(late)["leader"] == leader
    assert hears_heartbeats(cluster, subscriber) == may_read
    network.route = network.deliver
    cluster.run(3.0)
    assert hears_heartbeats(cluster, subscriber)
