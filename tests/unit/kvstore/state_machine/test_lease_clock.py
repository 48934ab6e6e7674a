"""An outage does not use up a lease, holders get a grace after it, and graces do not add up."""

from collections.abc import Callable

import pytest

from kvstore.protocol import leases as bodies
from kvstore.state_machine.lease_clock import GRACE_MS, SILENT_SECONDS, TICK_SECONDS, outage_seconds
from tests.unit.kvstore.state_machine.lease_keepers import ASK_SECONDS, LATE_SECONDS, Cluster

GRACE_SECONDS = GRACE_MS / 1000
SLACK_SECONDS = TICK_SECONDS + ASK_SECONDS + LATE_SECONDS
Outage = Callable[[Cluster, float], None]


def lost_majority(cluster: Cluster, seconds: float) -> None:
    cluster.lead(None)
    cluster.run(seconds)
    cluster.lead(cluster.chance.randrange(2))


def all_nodes_down(cluster: Cluster, seconds: float) -> None:
    cluster.lead(None)
    cluster.run(seconds)
    cluster.restart(0)
    cluster.restart(1)
    cluster.lead(cluster.chance.randrange(2))


def stuck_leader(cluster: Cluster, seconds: float) -> None:
    cluster.stuck = []
    cluster.run(seconds)
    cluster.commit_again()


def stuck_leader_that_is_replaced(cluster: Cluster, seconds: float) -> None:
    """Its successor gets all that it proposed at the last moment."""
    stuck_leader(cluster, seconds)
    cluster.lead(1 - (cluster.leader or 0))


def paused_leader(cluster: Cluster, seconds: float) -> None:
    cluster.seconds += seconds


outages = pytest.mark.parametrize(
    "outage", [lost_majority, all_nodes_down, stuck_leader, stuck_leader_that_is_replaced, paused_leader]
)


def serving(**ttls: int) -> Cluster:
    """Its leases have the ids 1, 2 and so on."""
    cluster = Cluster()
    cluster.lead(0)
    for lease, ttl_seconds in enumerate(ttls.values(), 1):
        cluster.grant(ttl_seconds, lease)
    return cluster


@outages
@pytest.mark.parametrize("seconds", [3, 13, 600])
def test_a_lease_has_as_much_left_after_an_outage_as_before_it(outage: Outage, seconds: float) -> None:
    cluster = serving(long=30)
    cluster.run(5.1)
    outage(cluster, seconds)
    returned_at = cluster.seconds
    left = cluster.run_until_ended(1) - returned_at
    # A leader needs a moment to notice that it is stuck.
    assert 24.9 - SILENT_SECONDS - ASK_SECONDS <= left <= 24.9 + SLACK_SECONDS


@outages
def test_after_an_outage_a_holder_has_the_grace_to_renew_and_a_dead_one_no_more(outage: Outage) -> None:
    cluster = serving(living=3, dead=3)
    cluster.run(1.6)
    outage(cluster, 13)
    cluster.run(GRACE_SECONDS - 0.1)
    assert cluster.log.ids() == [1, 2]
    assert cluster.keep_alive(1)
    renewed_at = cluster.seconds
    cluster.run(0.1 + SLACK_SECONDS)
    assert cluster.log.ids() == [1]
    assert 3 <= cluster.run_until_ended(1) - renewed_at <= 3 + LATE_SECONDS


@outages
def test_a_renewal_that_no_tick_had_seen_before_the_outage_has_the_grace_too(outage: Outage) -> None:
    cluster = serving(only=2)
    cluster.run(1.1)
    cluster.keep_alive(1)
    outage(cluster, 13)
    cluster.run(GRACE_SECONDS - 0.1)
    assert cluster.keep_alive(1)


def test_a_renewal_that_is_applied_with_the_first_entry_of_the_new_leader_does_not_hide_the_outage() -> None:
    cluster = serving(quick=3, slow=3)
    cluster.run(1)
    lost_majority(cluster, 13)
    cluster.keep_alive(1)
    cluster.run(GRACE_SECONDS - 0.1)
    assert cluster.keep_alive(2)


def test_a_renewal_that_waited_in_the_log_of_a_stuck_leader_has_its_whole_ttl() -> None:
    cluster = serving(renewed=20)
    cluster.stuck = []
    cluster.run(1)
    came = [(cluster.log.machine.applied_index + 1, cluster.clock(0))]
    cluster.run(13)
    cluster.log.keep_alive(1)
    cluster.keepers[0].was_applied(came)
    cluster.commit_again()
    assert cluster.run_until_ended(1) >= 14 + 20 - ASK_SECONDS


def test_a_lease_that_is_granted_or_renewed_during_the_grace_ends_on_time() -> None:
    cluster = serving(renewed=3, spared=3)
    cluster.run(1)
    lost_majority(cluster, 13)
    cluster.run(1)
    cluster.keep_alive(1)
    cluster.grant(4, 3)
    asked_at = cluster.seconds
    assert 3 <= cluster.run_until_ended(1) - asked_at <= 3 + LATE_SECONDS
    assert 4 <= cluster.run_until_ended(3) - asked_at <= 4 + LATE_SECONDS
    assert cluster.log.ids() == [2]


@pytest.mark.parametrize("after_seconds", [0.001, 0.7, 6])
def test_the_next_leader_goes_on_with_a_grace(after_seconds: float) -> None:
    cluster = serving(dead=2)
    cluster.run(1)
    cluster.lead(None)
    cluster.run(13)
    cluster.lead(0)
    returned_at = cluster.seconds
    cluster.run(after_seconds)
    cluster.lead(1)
    assert GRACE_SECONDS - 0.01 <= cluster.run_until_ended(1) - returned_at <= GRACE_SECONDS + SLACK_SECONDS


@outages
@pytest.mark.parametrize("up_seconds", [1.05, 3.05, 12.05])
@pytest.mark.parametrize("ttl_seconds", [2, 40])
def test_graces_do_not_add_up(outage: Outage, up_seconds: float, ttl_seconds: int) -> None:
    """Other leases keep dying meanwhile. Each outage hides what was served since the last tick."""
    cluster, served = serving(dead=ttl_seconds), 0.0
    while 1 in cluster.log.ids():
        cluster.grant(2, 100 + round(cluster.seconds))
        cluster.run(up_seconds)
        served += up_seconds - TICK_SECONDS
        assert served <= ttl_seconds + up_seconds + min(up_seconds, GRACE_SECONDS)
        outage(cluster, 3)


def test_leaders_that_change_faster_than_they_tick_end_a_lease_on_time() -> None:
    cluster = serving(dead=5)
    while cluster.log.ids():
        assert cluster.seconds < 5 + SLACK_SECONDS
        cluster.lead(1 - (cluster.leader or 0))
        cluster.run(0.2)
    assert cluster.seconds >= 5


def test_a_long_time_without_leases_is_no_outage() -> None:
    cluster = serving(first=2)
    cluster.run(100)
    cluster.grant(2, 2)
    cluster.lead(1)
    assert 102 <= cluster.run_until_ended(2) <= 102 + LATE_SECONDS


def test_what_a_lease_has_left_falls_during_a_grace() -> None:
    cluster = serving(long=30, short=3)
    cluster.run(1.1)
    lost_majority(cluster, 13)
    cluster.run(5.6)
    assert [cluster.log.machine.leases.remaining_seconds(lease) for lease in (1, 2)] == [23, 0]


def test_the_state_after_a_tick_of_a_grace_is_what_earlier_releases_make_of_it() -> None:
    """They know nothing of the count: it sets the ends, and the last time is that of the state."""
    cluster = serving(renewed=5)
    cluster.log.apply(bodies.tick_body(1000, 1, [(4000, 1)]))
    leases = cluster.log.machine.leases
    assert (leases.time_ms, [*leases.frozen()]) == (1000, [(1, 5, 9000, 0, 0)])


def test_with_long_election_timeouts_an_election_is_no_outage() -> None:
    assert outage_seconds(0.1) == 2
    assert outage_seconds(2.0) > TICK_SECONDS + 2 * 2 * 2.0 - 0.01
