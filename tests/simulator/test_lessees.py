"""Leases that end too early, too late, or never, are noticed: bugs planted for a moment are caught."""

import re
from collections.abc import Callable

import pytest

from kvstore.state_machine import lease_expiry
from kvstore.state_machine.lease_clock import Count, LeaseClock
from kvstore.state_machine.lease_expiry import LeaseExpiry
from kvstore.state_machine.leases import Leases
from raft.actor_messages import Committed
from raft.applier.applier_actor import ApplierActor
from raft.applier.housekeeping_proposals import Housekeeping
from tests.simulator.run import first_failure, merged, passed
from tests.simulator.timekeeping import Timekeeping

SECONDS = 4.0
MAX_SEEDS = 60

Plant = Callable[[pytest.MonkeyPatch], None]


def renewals_that_are_answered_and_do_not_count(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Leases, "renew", lambda leases, lease, index: leases.ttl_seconds(lease))


def expiry_at_a_moment_that_the_keeper_makes_up(patch: pytest.MonkeyPatch) -> None:
    """Of its own clock, whatever the time of the cluster is."""
    patch.setattr(LeaseExpiry, "_counting", lambda keeper, leases, now: LeaseClock(Count(0, 0.0), 0))
    patch.setattr(Timekeeping, "check", lambda *_: None)  # it may be quicker than the oracle of the promises


def leases_that_nobody_ends(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Leases, "ended", lambda *_: [])


def leaders_that_stop_counting_between_two_ticks(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(lease_expiry, "SILENT_SECONDS", 0.3)


def leaders_that_count_before_they_know_all_that_earlier_ones_told(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Housekeeping, "_is_up_to_it", lambda keeping: keeping._leads_from is not None)


def ticks_that_count_from_when_they_are_applied(patch: pytest.MonkeyPatch) -> None:
    apply = ApplierActor._apply

    def applying(applier: ApplierActor, message: Committed) -> bool:
        message.arrivals = ()
        return apply(applier, message)

    patch.setattr(ApplierActor, "_apply", applying)


def renewals_that_count_from_the_next_tick(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(LeaseExpiry, "_note_arrival", lambda keeper, last_index, since: None)


def leaders_that_look_now_and_then(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(LeaseExpiry, "due_at", lambda keeper: None)


@pytest.mark.nightly(but_first=True)
@pytest.mark.parametrize(
    ("plant", "words"),
    [
        # The lease ends although the model knows of its renewal.
        (renewals_that_are_answered_and_do_not_count, r"answers .* at \d+, expected|was promised until"),
        # Its clock may be ahead of the cluster's time, or behind it.
        (expiry_at_a_moment_that_the_keeper_makes_up, "was promised until|after the last renewal there are"),
        (leases_that_nobody_ends, "after the last renewal there are leases"),
        (leaders_that_stop_counting_between_two_ticks, r"the time at \d+: leases end \d+ ms late"),
        (
            leaders_that_count_before_they_know_all_that_earlier_ones_told,
            r"the tick \d+ says \d+ ms after \d+ ms|(time|lease \d+) at \d+: leases end \d+ ms (early|late)",
        ),
        # This one errs in both directions.
        (
            ticks_that_count_from_when_they_are_applied,
            r"the renewal of lease \d+ at \d+: leases end \d+ ms (early|late)",
        ),
        (renewals_that_count_from_the_next_tick, r"the renewal of lease \d+ at \d+: leases end \d+ ms late"),
        (leaders_that_look_now_and_then, r"ends lease \d+ at \d+ ms, not at \d+ ms"),
    ],
)
def test_a_planted_bug_is_noticed(plant: Plant, words: str, monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch)
    found = first_failure(range(1, MAX_SEEDS + 1), SECONDS, "leasing")
    assert re.search(words, found), found or "no seed failed"


@pytest.mark.nightly
def test_leases_live_as_long_as_was_promised_and_end_afterwards() -> None:
    counts = merged(passed(range(30, 38), SECONDS, "leasing"))
    for name in ("lease granted", "lease renewed", "lease revoked", "lease expired", "put with a lease"):
        assert counts[name], name


def test_a_lease_that_ends_in_a_long_turn_ends_at_its_true_moment() -> None:
    """A lone node proposes the expiry, has a slow sync and applies it, all in one turn."""
    passed([921], 10.0, "plain")


@pytest.mark.nightly
def test_a_lone_voter_that_tells_the_time_in_the_turn_that_elects_it_is_known_to_have_told_it() -> None:
    """It becomes leader, commits what was there, and appends its first tick, all in one turn."""
    passed([598], 5.0)


@pytest.mark.nightly
def test_a_tick_that_comes_back_to_the_node_that_told_it_and_was_killed_is_of_its_earlier_life() -> None:
    """It was sent to the peers, and was not in its own log yet; the next leader sends it on."""
    passed([2570], 24.0)


@pytest.mark.nightly
def test_a_renewal_that_came_with_a_snapshot_was_there_before_what_stands_behind_it() -> None:
    """The oracle took it to have come when the state was restored, some milliseconds later."""
    passed([2515], 6.0)
