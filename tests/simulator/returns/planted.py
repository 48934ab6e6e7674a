"""Faults of the return, with the words by which the simulator reports each."""

import pytest

from kvstore.node.store_applier import StoreApplier
from kvstore.state_machine.lease_clock import LeaseClock
from kvstore.state_machine.lease_expiry import LeaseExpiry
from kvstore.state_machine.leases import Leases
from raft.applier.applier_actor import ApplierActor
from raft.replication.replication_actor import ReplicationActor


def an_outage_counts(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(LeaseClock, "leave_out", lambda clock, since, now: None)
    patch.setattr(LeaseClock, "begin_grace", lambda clock, now: None)


def a_stuck_leader_counts_on(patch: pytest.MonkeyPatch) -> None:
    counting = LeaseExpiry._counting

    def unconcerned(expiry: LeaseExpiry, leases: Leases, now: float) -> LeaseClock:
        expiry._heard = 0, now
        return counting(expiry, leases, now)

    patch.setattr(LeaseExpiry, "_counting", unconcerned)


def holders_get_no_grace(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(LeaseClock, "state_time", lambda clock, count_ms: count_ms)


def graces_add_up(patch: pytest.MonkeyPatch) -> None:
    """The next leader does not learn what was counted during a grace."""
    patch.setattr(Leases, "counted_ms", property(lambda leases: leases.time_ms))


def a_restarted_node_publishes_its_past(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(StoreApplier, "_publish", ApplierActor._publish)


def a_restarted_node_answers_from_its_past(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(StoreApplier, "_on_read", lambda applier, handler, message: handler(message))


def a_rebuilt_node_serves_its_past(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(ReplicationActor, "past_end", lambda actor: actor._core.snapshots.replay_end)


OF_RETURNS = {
    an_outage_counts: "an outage used up lease|had no grace",
    a_stuck_leader_counts_on: "an outage used up lease|had no grace",
    holders_get_no_grace: "had no grace",
    graces_add_up: r"lives after [\d.]+ s of service",
    a_restarted_node_publishes_its_past: "publishes its past",
    a_restarted_node_answers_from_its_past: "answers from its past",
    a_rebuilt_node_serves_its_past: "its past",
}
