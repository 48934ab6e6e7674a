"""Who says when a lease has ended: never too early, whoever leads, and late by a bounded time."""

from collections import defaultdict
from math import inf

import msgpack
import pytest

from kvstore import protocol
from kvstore.protocol import leases as bodies
from kvstore.protocol.recipes import IDLE_LEASES
from kvstore.state_machine import lease_expiry
from kvstore.state_machine.compaction_policy import MANY_DELETED, Compactor, HistoryPolicy, KeptHistory
from kvstore.state_machine.lease_clock import GRACE_MS, TICK_SECONDS
from kvstore.state_machine.lease_expiry import (
    GRAIN_SECONDS,
    LOOK_SECONDS,
    MAX_ARRIVALS,
    REPEAT_SECONDS,
    Household,
    LeaseExpiry,
)
from raft.applier.housekeeping_proposals import Housekeeping
from raft.state_machine import Housekeeper
from tests.harness.draws import draws
from tests.harness.fake_dependencies import memory_pressure
from tests.harness.memory_cluster import MemoryCluster
from tests.unit.kvstore.state_machine.lease_keepers import (
    ASK_SECONDS,
    ELECTION_TIMEOUT_SECONDS,
    LATE_SECONDS,
    Cluster,
    expiries,
)
from tests.unit.kvstore.state_machine.lease_log import LeaseLog


def test_without_leases_nothing_is_wanted_and_ticks_end_with_the_last() -> None:
    """And while no end is near, there is a tick each half second and nothing more."""
    cluster = Cluster()
    cluster.lead(0)
    cluster.run(10)
    assert cluster.log.machine.applied_index == 0
    cluster.grant(100, 7)
    cluster.run(10)
    ticks = cluster.log.machine.applied_index - 1
    assert ticks == pytest.approx(10 / TICK_SECONDS, abs=1)
    cluster.log.revoke(7)
    cluster.run(10)
    assert cluster.log.machine.applied_index == ticks + 2


def test_the_leases_of_idle_keys_need_few_ticks_and_still_end_in_time() -> None:
    cluster, idle = Cluster(), IDLE_LEASES.start
    cluster.lead(0)
    cluster.grant(200, idle)
    cluster.run(100)
    cluster.lead(1)
    cluster.run(50)
    assert cluster.log.machine.applied_index <= 5
    cluster.grant(5, 7)
    granted_at = cluster.seconds
    assert 5 <= cluster.run_until_ended(7) - granted_at <= 5 + LATE_SECONDS
    assert 200 <= cluster.run_until_ended(idle) <= 201


@pytest.mark.parametrize("phase", [0.0, 0.1, 0.2, 0.3, 0.4])
def test_a_lease_that_nobody_renews_ends_after_its_ttl_and_hardly_later(phase: float) -> None:
    """Whenever it was renewed between two ticks, and whenever the applier would look without it."""
    cluster = Cluster()
    cluster.lead(0)
    cluster.grant(100, 6)
    cluster.run(3 + phase)
    cluster.grant(5, 7)
    cluster.log.put(b"a", lease=7)
    cluster.run(2)
    cluster.keep_alive(7)
    renewed_at = cluster.seconds
    lasted = cluster.run_until_ended(7) - renewed_at
    assert 5 <= lasted <= 5 + LATE_SECONDS < 5 + ELECTION_TIMEOUT_SECONDS
    assert cluster.log.get(b"a") is None


def test_a_lease_that_is_renewed_does_not_end() -> None:
    cluster = Cluster()
    cluster.lead(0)
    cluster.grant(3, 7)
    for _ in range(20):
        cluster.run(2.75)
        assert cluster.keep_alive(7)


def test_many_leases_that_end_one_by_one_cost_a_bounded_number_of_looks() -> None:
    cluster = Cluster()
    cluster.lead(0)
    for number in range(1, 1001):
        cluster.grant(5, number)
        cluster.run(0.002)
    before = cluster.log.machine.applied_index
    cluster.run(10)
    assert cluster.log.ids() == []
    entries = cluster.log.machine.applied_index - before
    assert entries <= 2 / LOOK_SECONDS + 8 / TICK_SECONDS


def test_renewals_of_a_moment_are_told_together_and_there_is_a_most_of_them() -> None:
    """A tick tells when each came, as exactly as it matters, also if the last tick was long ago."""
    cluster = Cluster()
    cluster.lead(0)
    cluster.grant(100, 7)
    cluster.apply(*cluster.wanted())
    for _ in range(100):
        cluster.keep_alive(7)
        cluster.seconds += 0.004
    cluster.seconds += 0.1
    [tick] = cluster.wanted()
    assert 0.4 / GRAIN_SECONDS <= len(msgpack.unpackb(tick[1:])) / 2 <= 0.4 / GRAIN_SECONDS + 2
    for _ in range(MAX_ARRIVALS + 10):
        cluster.keep_alive(7)
        cluster.seconds += GRAIN_SECONDS
    [tick] = cluster.wanted()
    assert len(msgpack.unpackb(tick[1:])) == 1 + 2 * (MAX_ARRIVALS + 1)


# ---------------------------------------------------------------- changes of leader


@pytest.mark.parametrize("phase", [0.05, 0.25, 0.45])
@pytest.mark.parametrize("election_seconds", [0.02, 0.5, 1.4])
def test_an_ordinary_election_adds_no_more_than_its_own_length(phase: float, election_seconds: float) -> None:
    """Also for a lease that was renewed a moment before the leader fell, and that no tick had seen."""
    cluster = Cluster()
    cluster.lead(0)
    cluster.grant(10, 7)
    cluster.run(6 + phase - 0.01)
    cluster.grant(5, 8)
    cluster.run(0.01)
    cluster.lead(None)
    cluster.run(election_seconds)
    cluster.lead(1)
    for lease, end in ((7, 10), (8, 11 + phase - 0.01)):
        least = end + max(0, election_seconds - TICK_SECONDS)
        assert least <= cluster.run_until_ended(lease) <= end + election_seconds + LATE_SECONDS


def test_a_tick_and_a_renewal_count_from_when_they_came_though_they_are_applied_later() -> None:
    cluster = Cluster()
    cluster.lead(0)
    for lease in (7, 8, 9):
        cluster.grant(10, lease)
    cluster.run(2)
    first_index, came_at = cluster.log.machine.applied_index + 1, cluster.clock(1)
    tick = cluster.keepers[0].due_commands(cluster.clock(0) + 0.2)
    renewals = [bodies.keepalive_body([lease]) for lease in (8, 9)]
    cluster.lead(None)
    cluster.run(0.6)
    cluster.log.apply(*renewals[:1], *tick, *renewals[1:], bodies.keepalive_body([10]))
    moments = [(first_index, 0.0), (first_index + 1, 0.2), (first_index + 2, 0.4), (first_index + 3, 0.6)]
    cluster.keepers[1].was_applied([(index, came_at + after) for index, after in moments])
    cluster.lead(1)
    for lease, end in ((7, 10.0), (8, 12.0), (9, 12.4)):
        assert end <= cluster.run_until_ended(lease) <= end + LATE_SECONDS


def test_who_leads_again_does_not_count_the_time_of_others_with_its_own_clock() -> None:
    """The other had been started anew, and knew of less; what was granted then would end early."""
    cluster = Cluster()
    cluster.lead(0)
    cluster.grant(1000, 1)
    cluster.run(5)
    cluster.lead(None)
    cluster.run(30)
    cluster.restart(1)
    cluster.lead(1)
    cluster.run(5)
    cluster.grant(10, 7)
    granted_at = cluster.seconds
    cluster.run(2)
    cluster.lead(0)
    assert 10 <= cluster.run_until_ended(7) - granted_at <= 10 + LATE_SECONDS


def test_a_tick_that_tells_no_later_time_is_counted_from_all_the_same() -> None:
    """It gave an end to what was renewed a moment before; it is not known when that was but by this tick."""
    cluster = Cluster()
    cluster.apply(bodies.tick_body(50_000, 0))
    cluster.seconds += 20
    cluster.grant(10, 7)
    granted_at = cluster.seconds
    cluster.apply(bodies.tick_body(1_000, 2))
    cluster.lead(1)
    assert 10 <= cluster.run_until_ended(7) - granted_at <= 10 + LATE_SECONDS


@pytest.mark.parametrize("drift", [0.0, 0.2])
def test_many_changes_of_leader_end_no_lease_early_and_none_late(drift: float) -> None:
    """Late is more than the time without a leader, a tick for each outage, and one grace."""
    for seed in range(10):
        cluster = Cluster(3, seed, drift)
        chance = cluster.chance
        renewed_at: dict[int, tuple[float, int]] = {}
        excused: dict[int, float] = defaultdict(float)
        out_since, grace_until = 0.0, 0.0
        for step in range(400):
            if chance.random() < 0.05:
                if cluster.leader is None and cluster.seconds - out_since > 1:
                    grace_until = cluster.seconds + GRACE_MS / 1000 / (1 - drift) + ASK_SECONDS
                    for lease in renewed_at:
                        excused[lease] += TICK_SECONDS / (1 - drift)
                if cluster.leader is not None:
                    out_since = cluster.seconds
                cluster.lead(chance.choice([None, 0, 1, 2]))
            if cluster.leader is not None and chance.random() < 0.2:
                ttl_seconds = chance.randrange(2, 15)
                cluster.grant(ttl_seconds, 100 + step)
                renewed_at[100 + step] = cluster.seconds, ttl_seconds
            for lease, (_, ttl_seconds) in list(renewed_at.items()):
                if cluster.leader is not None and chance.random() < 0.02 and cluster.keep_alive(lease):
                    renewed_at[lease] = cluster.seconds, ttl_seconds
            cluster.run(seconds := chance.uniform(0.01, 0.3))
            there = set(cluster.log.ids())
            if cluster.leader is None and grace_until > cluster.seconds - seconds:
                grace_until += seconds
            for lease, (since, ttl_seconds) in list(renewed_at.items()):
                if lease not in there:
                    assert cluster.seconds - since >= ttl_seconds / (1 + drift), "it ended early"
                    del renewed_at[lease]
                elif cluster.leader is None:
                    excused[lease] += seconds
                else:
                    due = max(since + ttl_seconds / (1 - drift) + excused[lease], grace_until)
                    assert cluster.seconds <= due + LATE_SECONDS / (1 - drift), "it ends late"


def test_restarts_end_no_lease_early() -> None:
    for seed in range(10):
        cluster = Cluster(3, seed, 0.1)
        chance = cluster.chance
        granted_at: dict[int, tuple[float, int]] = {}
        for step in range(300):
            if chance.random() < 0.1:
                cluster.restart(chance.randrange(3))
            if chance.random() < 0.1:
                cluster.lead(chance.choice([None, 0, 1, 2]))
            if cluster.leader is not None and chance.random() < 0.3:
                ttl_seconds = chance.randrange(2, 10)
                cluster.grant(ttl_seconds, 100 + step)
                granted_at[100 + step] = cluster.seconds, ttl_seconds
            cluster.run(chance.uniform(0.01, 0.5))
            for lease in set(granted_at) - set(cluster.log.ids()):
                since, ttl_seconds = granted_at.pop(lease)
                assert cluster.seconds - since >= ttl_seconds / 1.1, "it ended early"
        cluster.lead(0)
        cluster.run(30)
        assert cluster.log.ids() == []


def test_a_keepalive_that_overtakes_a_tick_has_its_full_ttl() -> None:
    """The node stood still for four seconds between reading its clock and proposing."""
    cluster = Cluster()
    cluster.lead(0)
    cluster.log.grant(5, 7)
    cluster.run(4)
    delayed = cluster.wanted()
    cluster.seconds += 4
    cluster.log.keep_alive(7)
    renewed_at = cluster.seconds
    cluster.log.apply(*delayed)
    assert cluster.run_until_ended(7) - renewed_at >= 5


def test_what_earlier_leaders_knew_and_is_applied_late_moves_the_time_on() -> None:
    cluster = Cluster()
    cluster.log.grant(10, 7)
    cluster.lead(0)
    cluster.wanted()
    cluster.log.tick(60_000, 1)  # of a leader before
    cluster.run(1)
    assert cluster.log.machine.leases.time_ms >= 60_000
    assert 9 <= cluster.run_until_ended(7) <= 11 + ASK_SECONDS


def test_an_expiry_that_was_lost_is_wanted_again_and_not_at_each_look() -> None:
    cluster = Cluster()
    cluster.lead(0)
    cluster.grant(2, 7)
    cluster.apply(*cluster.wanted())
    asked = 0
    for _ in range(round(10 / LOOK_SECONDS)):
        cluster.seconds += LOOK_SECONDS
        wanted = cluster.wanted()
        asked += len(lost := expiries(wanted))
        cluster.apply(*[body for body in wanted if body not in lost])
    assert asked == (10 - 2) / REPEAT_SECONDS
    cluster.run(REPEAT_SECONDS + ASK_SECONDS)
    assert cluster.log.ids() == []


def test_many_leases_end_in_commands_of_bounded_work(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lease_expiry, "MAX_KEYS", 10)
    monkeypatch.setattr(lease_expiry, "MAX_LEASES", 5)
    monkeypatch.setattr(lease_expiry, "MAX_COMMANDS", 3)
    cluster = Cluster()
    cluster.lead(0)
    for lease in range(1, 31):
        cluster.grant(2, lease)
    for number in range(25):
        cluster.log.put(b"many %d" % number, lease=3)
    cluster.run(1.9)
    cluster.seconds += 0.2
    commands = expiries(cluster.wanted())
    assert len(commands) == 3
    ends = []
    for command in commands:
        before = len(cluster.log.ids())
        cluster.log.apply(command)
        ends.append(before - len(cluster.log.ids()))
    assert ends == [2, 1, 5], "two without keys, one with many, five without"
    for _ in range(4):
        cluster.seconds += LOOK_SECONDS
        cluster.log.apply(*cluster.wanted())
    assert cluster.log.ids() == []


def test_a_household_hears_when_it_leads_and_those_hear_of_it_who_count_time() -> None:
    cluster = Cluster()
    cluster.keepers[0] = LeaseExpiry(cluster.log.machine)
    cluster.keepers[0].was_applied([(0, 0.0)])
    cluster.log.grant(6000, 7)

    class Wishing:
        def due_commands(self, now_seconds: float) -> list[bytes]:
            return [b"compact"]

    cluster.keepers[0].was_applied([(1, 5.0)])
    compactor = Compactor(HistoryPolicy(), cluster.log.machine.kept_history, memory_pressure())
    household = Household(cluster.keepers[0], compactor, Wishing())
    assert isinstance(household, Housekeeper)
    housekeeping = Housekeeping(household)
    housekeeping.lead(True)
    first = housekeeping.due(5.0)
    began_ms = msgpack.unpackb(first[0][1:])[-2]
    assert first == [bodies.tick_body(began_ms, 1, [(began_ms, 1)]), b"compact"]
    assert housekeeping.due_at() == inf, "there is no end yet"
    cluster.log.tick(began_ms)
    housekeeping.note_arrivals([(2, 5.25)])
    assert housekeeping.due(5.5)[0] == bodies.tick_body(began_ms + 500, 2)
    housekeeping.lead(True, 3)  # in another term
    assert housekeeping.due(5.5) == [] and housekeeping.due_at() == inf, "it may not know all yet"
    housekeeping.applied_index = 3
    housekeeping.note_arrivals([(3, 5.5)])
    assert housekeeping.due_at() == -inf
    assert housekeeping.due(5.5)[0] == bodies.tick_body(began_ms + 250, 2)


@pytest.mark.parametrize(("as_follower", "as_leader"), [(MANY_DELETED, 0), (0, MANY_DELETED)])
def test_a_new_leader_drops_history_only_for_the_deletes_of_its_own_term(as_follower, as_leader):
    deleted = 0
    compactor = Compactor(
        HistoryPolicy(), lambda: KeptHistory(10, 1, 0, False, deleted=deleted), memory_pressure(filled=["n1"])
    )
    household = Household(Cluster().keepers[0], compactor)
    assert compactor.due_commands(0) == []  # in an earlier term
    deleted += as_follower
    household.begin_leading()
    assert compactor.due_commands(1) == []
    deleted += as_leader
    assert compactor.due_commands(2) == ([protocol.compact_body(0, 0, 0, 9)] if as_leader else [])


# ---------------------------------------------------------------- whole nodes


def ask(cluster: MemoryCluster, body: bytes, *, is_read: bool = False) -> list[object]:
    caller = cluster.client(cluster.leader())
    [result] = caller.call(protocol.READ if is_read else protocol.WRITE, [body])
    return result


def test_on_whole_nodes_a_lease_ends_by_itself_also_under_another_leader() -> None:
    cluster = MemoryCluster(3)
    cluster.leader()
    assert ask(cluster, bodies.grant_body(0, 0, 0, 3, 7)) == [0, 1, 7, 3]
    granted_at = cluster.clock.now()
    assert ask(cluster, protocol.put_body(0, 0, 0, b"a", b"1", lease=7))[0] == 0
    cluster.run(1.5)
    cluster.crash(cluster.leader())
    ended_at = None
    while ended_at is None and cluster.clock.now() < granted_at + 10:
        cluster.run(0.02)
        if ask(cluster, protocol.range_body(b"a"), is_read=True)[2] == 0:
            ended_at = cluster.clock.now()
    assert ended_at is not None and 3 <= ended_at - granted_at < 3 + ELECTION_TIMEOUT_SECONDS
    assert ask(cluster, bodies.list_body(), is_read=True)[2] == []


@pytest.mark.parametrize("seed", draws(range(8)))
def test_a_lease_whose_leader_dies_at_its_last_moment_ends_with_the_next_one(seed: int) -> None:
    """So it is late by the time without a leader: a timeout, which is drawn, and the votes."""
    cluster = MemoryCluster(seed)
    cluster.leader()
    granted_at = cluster.clock.now()
    assert ask(cluster, bodies.grant_body(0, 0, 0, 3, 7))[0] == 0
    cluster.run(granted_at + 3 - 0.02 - cluster.clock.now())
    cluster.crash(cluster.leader())
    while ask(cluster, bodies.list_body(), is_read=True)[2]:
        assert cluster.clock.now() < granted_at + 3 + 2 * ELECTION_TIMEOUT_SECONDS, "it ends late"
        cluster.run(0.01)
    assert cluster.clock.now() - granted_at >= 3


def test_on_whole_nodes_a_lease_that_is_renewed_outlives_leader_after_leader() -> None:
    """Each is killed, with what it had not synced, and comes back as a follower; in the end nobody renews."""
    cluster = MemoryCluster(5)
    cluster.leader()
    assert ask(cluster, bodies.grant_body(0, 0, 0, 3, 7))[0] == 0
    assert ask(cluster, protocol.put_body(0, 0, 0, b"a", b"1", lease=7))[0] == 0
    renewed_at = cluster.clock.now()
    for _ in range(4):
        cluster.run(1.0)
        killed = cluster.leader()
        cluster.crash(killed)
        asked_at = cluster.clock.now()
        assert ask(cluster, bodies.keepalive_body([7]))[2] == [3], "it ended though it was renewed"
        renewed_at = asked_at
        cluster.start(killed)
    while ask(cluster, protocol.range_body(b"a"), is_read=True)[2]:
        assert cluster.clock.now() < renewed_at + 3 + 2 * ELECTION_TIMEOUT_SECONDS, "it ends late"
        cluster.run(0.02)
    assert cluster.clock.now() - renewed_at >= 3
    cluster.run(0.5)
    assert len({cluster.status(name)["leases"] for name in cluster.names}) == 1


def test_a_node_takes_no_leaders_command_from_a_client() -> None:
    cluster = MemoryCluster(1, size=1)
    cluster.leader()
    ask(cluster, bodies.grant_body(0, 0, 0, 60, 7))
    cluster.run(1.0)
    caller = cluster.client("n1")
    put = protocol.put_body(0, 0, 0, b"a", b"\xc1", lease=7)
    results = caller.call(protocol.WRITE, [put, bodies.expire_body(1 << 60, [7]), put])
    assert [result[0] for result in results] == [protocol.OK, protocol.BAD_REQUEST, protocol.OK]
    assert ask(cluster, bodies.list_body(), is_read=True)[2] == [7]


def test_the_time_before_a_restored_cluster_serves_does_not_count() -> None:
    log = LeaseLog()
    log.apply(bodies.grant_body(0, 0, 0, 10, 1), bodies.tick_body(0, 1), bodies.grant_body(0, 0, 0, 10, 2))
    log.machine.await_bump()
    keeper = LeaseExpiry(log.machine)
    keeper.was_applied([(log.machine.applied_index, 0.0)])  # the other members start much later
    keeper.begin_leading()
    log.apply(*keeper.due_commands(500.0), bodies.bump_restored_body(1000))
    for quarter in range(44):
        keeper.was_applied([(log.machine.applied_index, 500 + quarter / 4)])
        log.apply(*keeper.due_commands(500 + quarter / 4))
        assert log.machine.leases.ids() == [1, 2] or quarter >= 40
    assert log.machine.leases.ids() == []
