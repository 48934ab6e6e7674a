"""Simulated elections of nodes that are far apart, with the default settings."""

from dataclasses import fields

import pytest

from kvstore.node.config.settings import NodeSettings
from raft.proposer.replica_settings import ReplicaSettings
from tests.nightly.raft.distant_elections import Setting, elections_after_a_pause, elections_in, outage

DEFAULTS = {field.name: field.default for field in fields(NodeSettings)}
TRIALS = 20


def default_setting(round_trip_ms: float, *, size: int = 3) -> Setting:
    return Setting(
        round_trip_ms, DEFAULTS["election_timeout_ms"], DEFAULTS["heartbeat_interval_ms"], size=size
    )


def test_nodes_and_replicas_have_the_same_timeouts() -> None:
    settings = ReplicaSettings()
    assert settings.election_timeout_seconds == DEFAULTS["election_timeout_ms"] / 1000
    assert settings.heartbeat_interval_seconds == DEFAULTS["heartbeat_interval_ms"] / 1000


@pytest.mark.parametrize("round_trip_ms", [2, 35])
def test_a_leader_that_stands_still_for_a_moment_goes_on_to_lead(round_trip_ms: float) -> None:
    """Busy virtual machines do so for 0.3 s now and then. With half the timeout there are elections."""
    setting = default_setting(round_trip_ms)
    assert [elections_after_a_pause(setting, str(seed)) for seed in range(TRIALS)] == [0] * TRIALS
    hasty = Setting(round_trip_ms, setting.election_timeout_ms / 2, setting.heartbeat_interval_ms)
    assert any(elections_after_a_pause(hasty, str(seed)) for seed in range(TRIALS))


@pytest.mark.parametrize("round_trip_ms", [2, 35, 125])
def test_each_killed_leader_is_replaced_in_one_term(round_trip_ms: float) -> None:
    """A put has to wait for at most 0.5 s, and the votes."""
    for seed in range(TRIALS):
        seconds, terms = outage(default_setting(round_trip_ms), str(seed), breaks_connections=True)
        assert terms == 1 and seconds < 0.5 + 2 * round_trip_ms / 1000


def test_a_leader_that_vanishes_is_replaced_within_two_timeouts() -> None:
    setting = default_setting(35)
    for seed in range(TRIALS):
        seconds, terms = outage(setting, str(seed), breaks_connections=False)
        assert terms == 1 and seconds < 2 * setting.election_timeout_ms / 1000 + 0.2


def test_lost_packets_cause_no_election() -> None:
    setting = Setting(35, DEFAULTS["election_timeout_ms"], loss=0.01)
    assert elections_in(setting, "lossy", 60.0) == 0
