"""Election, alone with a clock: when it campaigns, when it frees the votes, and that no two draw alike."""

import random

import pytest

from raft.actor_messages import (
    Campaign,
    CheckQuorumDue,
    HeartbeatDue,
    LeaderContact,
    LeaderIdle,
    LeaderSilent,
    RoleChanged,
    TransferBegun,
    TransferOverdue,
)
from raft.election_timer_actor import (
    CAMPAIGN_AFTER_LOSS,
    CAMPAIGN_SPREAD,
    GATE_OPENS_AFTER_LOSS,
    ElectionActor,
)
from tests.unit.raft.lone_actor import Surroundings

# Powers of two, so that times add up exactly.
TIMEOUT = 0.25
BEAT = 0.0625


def make(seed: int = 1, priority: int = 1) -> Surroundings:
    actor = ElectionActor(
        election_timeout_seconds=TIMEOUT,
        heartbeat_interval_seconds=BEAT,
        rng=random.Random(seed),
        priority=priority,
    )
    world = Surroundings(actor)
    world.start()
    return world


def timeouts(seed: int, count: int) -> list[float]:
    world = make(seed)
    waited = []
    for _ in range(count):
        waited.append(world.wait())
        assert world.take(Campaign) == [Campaign(0)]
    return waited


def test_timeouts_are_spread_over_one_to_two_times_the_least() -> None:
    """Raft §5.2: a new one at each attempt, or a split vote repeats itself."""
    drawn = timeouts(seed=1, count=400)
    assert all(TIMEOUT <= seconds < 2 * TIMEOUT for seconds in drawn)
    assert len(set(drawn)) == len(drawn)
    for quarter in range(4):
        low = TIMEOUT * (1 + quarter / 4)
        assert 60 <= sum(low <= seconds < low + TIMEOUT / 4 for seconds in drawn) <= 140


def test_a_higher_priority_campaigns_sooner_up_to_eight_times() -> None:
    """Once its leader falls silent; and never before the least timeout, until which others wait for it."""
    for priority, haste in ((0, 1), (2, 2), (8, 8), (1000, 8)):
        waits = []
        for seed in range(100):
            world = make(seed, priority)
            world.tell(RoleChanged("follower", 1, "b"))
            while world.take(Campaign) == []:
                world.wait()
            waits.append(world.seconds - TIMEOUT)
        assert min(waits) >= 0 and 0.9 * TIMEOUT / haste < max(waits) < TIMEOUT / haste


def test_nodes_that_start_together_seldom_campaign_together() -> None:
    first = sorted(timeouts(seed, 1)[0] for seed in range(5))
    assert first[1] - first[0] > TIMEOUT / 100
    close = 0
    for round_number in range(100):
        drawn = sorted(timeouts(5 * round_number + seed, 1)[0] for seed in range(5))
        close += drawn[1] - drawn[0] < 0.01 * TIMEOUT
    assert close < 15  # about one in twenty, for five nodes


def test_a_leader_that_is_heard_is_not_stood_against() -> None:
    world = make()
    world.tell(RoleChanged("follower", 1, "b"))
    for _ in range(20):
        world.seconds += TIMEOUT * 0.9
        world.tell(LeaderContact(1, "b"))
    assert world.take(Campaign) == [] and world.take(LeaderSilent) == []


def test_votes_are_freed_before_the_own_campaign_begins() -> None:
    """Dissertation 4.2.3: after the least timeout, which is never more than the own one."""
    world = make()
    world.tell(RoleChanged("follower", 1, "b"))
    assert world.wait() == TIMEOUT
    assert world.take(LeaderSilent) == [LeaderSilent(1)]
    world.wait()
    assert world.take(Campaign) == [Campaign(1)]
    # Nobody is followed any more, so there is nothing left to free.
    world.wait()
    assert world.happened == [(world.happened[0][0], Campaign(1))]


def test_a_contact_of_another_term_moves_nothing() -> None:
    world = make()
    world.tell(RoleChanged("follower", 2, "b"))
    deadline = world.actor._deadline
    world.seconds += TIMEOUT / 2
    world.tell(LeaderContact(1, "c"))
    assert world.actor._deadline == deadline


def test_a_leader_beats_and_is_asked_for_its_quorum() -> None:
    """Raft §5.2, dissertation 6.2: a heartbeat each interval, a proof of the quorum each election timeout."""
    world = make()
    world.tell(RoleChanged("leader", 3, "a"))
    while world.seconds < 2.0:
        world.wait()
    told = [message for _, message in world.happened]
    assert told.count(HeartbeatDue(3)) == 32
    assert told.count(CheckQuorumDue(3)) == 8
    assert len(told) == 40


def test_a_proof_of_the_quorum_waits_for_no_heartbeat() -> None:
    """It went with the next one, and a leader that was cut off led on for a whole interval longer."""
    actor = ElectionActor(
        election_timeout_seconds=3.5 * BEAT, heartbeat_interval_seconds=BEAT, rng=random.Random(1)
    )
    world = Surroundings(actor)
    world.start()
    world.tell(RoleChanged("leader", 3, "a"))
    asked_at = []
    while world.seconds < 2.0:
        world.wait()
        if world.take(CheckQuorumDue):
            asked_at.append(world.seconds)
    assert asked_at == [3.5 * BEAT * number for number in range(1, len(asked_at) + 1)]
    assert len(asked_at) == 9


def test_a_leader_is_woken_once_for_a_heartbeat_and_the_proof() -> None:
    """Heartbeats come a little late each time, by what a turn takes."""
    world = make()
    world.tell(RoleChanged("leader", 3, "a"))
    wakes = 0
    while world.seconds < 1.99:
        world.wait()
        world.seconds += BEAT / 100
        wakes += 1
    assert wakes == 32


def test_a_leader_that_changes_nothing_but_its_view_does_not_beat_later() -> None:
    world = make()
    world.tell(RoleChanged("leader", 3, "a"))
    world.seconds += BEAT / 2
    world.tell(RoleChanged("leader", 3, "a"))
    assert world.wait() == BEAT / 2
    assert world.take(HeartbeatDue) == [HeartbeatDue(3)]


def test_a_transfer_is_given_up_after_an_election_timeout() -> None:
    """Dissertation 3.10: the target may be dead."""
    world = make()
    world.tell(RoleChanged("leader", 3, "a"))
    world.tell(TransferBegun(2))  # of an older leadership
    world.seconds = BEAT / 2
    world.tell(TransferBegun(3))
    overdue = []
    for _ in range(12):
        world.wait()
        overdue += [(world.seconds, message) for message in world.take(TransferOverdue)]
    assert overdue == [(BEAT / 2 + TIMEOUT, TransferOverdue(3))]


def test_a_transfer_that_succeeds_is_not_given_up() -> None:
    world = make()
    world.tell(RoleChanged("leader", 3, "a"))
    world.tell(TransferBegun(3))
    world.tell(RoleChanged("follower", 4, "b"))
    for _ in range(5):
        world.wait()
    assert world.take(TransferOverdue) == []


def test_who_is_deposed_waits_a_whole_timeout() -> None:
    world = make()
    world.tell(RoleChanged("leader", 3, "a"))
    world.wait()
    world.take(HeartbeatDue)
    world.tell(RoleChanged("follower", 4, None))
    assert TIMEOUT <= world.wait() < 2 * TIMEOUT
    assert world.take(Campaign) == [Campaign(4)]


def follower(seed: int = 1) -> Surroundings:
    """Of b, which it has just heard."""
    world = make(seed)
    world.tell(RoleChanged("follower", 1, "b"), LeaderContact(1, "b"))
    return world


def test_who_loses_the_connection_to_its_leader_looks_sooner() -> None:
    """Its process has ended, most likely: the votes are free soon, and no two campaign together."""
    waited = []
    for seed in range(200):
        world = follower(seed)
        world.actor.peer_lost("b")
        assert world.wait() == BEAT * GATE_OPENS_AFTER_LOSS
        assert world.take(LeaderSilent) == [LeaderSilent(1)]
        world.wait()
        assert world.take(Campaign) == [Campaign(1)]
        waited.append(world.seconds)
    earliest = BEAT * CAMPAIGN_AFTER_LOSS
    assert earliest <= min(waited) < max(waited) <= earliest + BEAT * CAMPAIGN_SPREAD
    assert len(set(waited)) == 200


@pytest.mark.parametrize("sign", ["found", "heard"])
def test_a_leader_that_lives_is_believed_again(sign: str) -> None:
    world = follower()
    world.actor.peer_lost("b")
    world.seconds += BEAT * GATE_OPENS_AFTER_LOSS
    if sign == "found":
        world.actor.peer_found("b")
    else:
        world.tell(LeaderContact(1, "b"))
    assert world.wait() == TIMEOUT
    assert world.take(LeaderSilent) == [LeaderSilent(1)]


def test_the_last_words_of_a_leader_do_not_bring_it_back() -> None:
    """They may be received after its end, and put off the campaign by a whole timeout."""
    world = follower()
    world.actor.peer_lost("b")
    world.tell(LeaderContact(1, "b"))
    world.wait()
    world.wait()
    assert world.take(Campaign) == [Campaign(1)]
    assert world.seconds <= BEAT * CAMPAIGN_AFTER_LOSS + BEAT * CAMPAIGN_SPREAD


def test_who_looked_too_soon_tries_again_no_later_than_without_it() -> None:
    """The others had not noticed, and refused their pre-votes."""
    for seed in range(50):
        world = follower(seed)
        deadline = world.actor._campaign_at  # type: ignore[attr-defined]
        world.actor.peer_lost("b")
        while not world.take(Campaign):
            world.wait()
        world.tell(RoleChanged("pre-candidate", 1, None))
        while not world.take(Campaign):
            world.wait()
        assert world.seconds <= deadline


def test_the_end_of_others_moves_nothing() -> None:
    world = follower()
    deadline = world.actor._deadline
    world.actor.peer_lost("c")
    assert world.actor._deadline == deadline
    world.tell(RoleChanged("leader", 2, "a"))
    deadline = world.actor._deadline
    world.actor.peer_lost("a")
    assert world.actor._deadline == deadline


def test_a_new_leader_tells_once_that_its_votes_took_long(caplog: pytest.LogCaptureFixture) -> None:
    """Two round trips and two syncs should take 0.7 election timeouts at most."""

    def lead(world: Surroundings, term: int, seconds: float) -> None:
        world.tell(RoleChanged("follower", term, "b"))
        while not world.take(Campaign):
            world.wait()
        world.seconds += seconds
        world.tell(RoleChanged("leader", term + 1, "a"))

    world = make()
    lead(world, 0, TIMEOUT * 0.8)  # founders wait for each other
    lead(world, 1, TIMEOUT / 2)
    world.tell(RoleChanged("follower", 3, "b"))
    world.seconds += TIMEOUT
    world.tell(RoleChanged("leader", 4, "a"))  # the leader handed over: there was no campaign
    assert caplog.messages == []
    lead(world, 5, TIMEOUT * 0.8)
    lead(world, 7, TIMEOUT * 0.8)
    [told] = caplog.messages
    assert told.startswith("event=slow_votes seconds=0.200 election_timeout=0.250")
    assert "0.3 s or more" in told


def test_an_idle_leader_keeps_four_heartbeats_in_an_election_timeout() -> None:
    world = make()
    world.tell(RoleChanged("leader", 3, "a"))
    world.tell(LeaderIdle(True))
    while world.seconds < 2.0:
        world.wait()
    assert [message for _, message in world.happened].count(HeartbeatDue(3)) == 2.0 / TIMEOUT * 4
