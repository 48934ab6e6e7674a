"""A follower that cannot show that it was lately current says so."""

from collections.abc import Iterable

import pytest

from kvstore.gateway.alarms.own_lag import OwnLag
from raft.actor_messages import Applied


def behind_at(times: Iterable[float], late_seconds: float, *, reads_succeed: bool = False) -> list[float]:
    """The leader n1 answers at time 0, and from then on so late."""
    lag, found = OwnLag(), []
    lag.note_answer("n1", 0.0)
    for ticket, now in enumerate(times, 1):
        lag.note_answer("n1", max(0.0, now - late_seconds))
        lag.begin_round("n1", now)
        if lag.wants_read:
            lag.reads[ticket] = now
            lag.note_results(Applied([(ticket if reads_succeed else 0, 0, 1, b"")]))
        found += [now] * lag.is_behind
    return found


def test_answers_that_stay_away_put_it_behind() -> None:
    assert behind_at(range(1, 15), 60) == [13, 14]


def test_a_distant_follower_is_not_behind() -> None:
    assert not behind_at(range(1, 60), 10)


def test_a_follower_that_keeps_up_with_a_slow_quorum_is_not_behind() -> None:
    assert not behind_at(range(1, 60), 60, reads_succeed=True)


def test_neither_a_pause_nor_frequent_rounds_count() -> None:
    assert not behind_at([1, 2, 100, 101, 102], 200)
    assert not behind_at([tenth / 10 for tenth in range(50)], 60)


def test_a_leader_that_has_never_answered_or_has_just_come_back_is_trusted() -> None:
    lag = OwnLag()
    lag.note_answer("n2", 0.0)
    for now in range(1, 30):
        lag.begin_round("n1", now)
        assert not lag.is_behind and not lag.wants_read
    lag.begin_round("n2", 30)
    assert not lag.is_behind
    lag.begin_round("n2", 31)
    assert lag.is_behind


@pytest.mark.parametrize("meanwhile", ["n1", None])
def test_a_leader_that_was_away_has_time_to_answer(meanwhile: str | None) -> None:
    lag = OwnLag()
    lag.note_answer("n2", 0.0)
    lag.begin_round("n2", 0)
    for now in range(1, 30):
        lag.note_answer("n1", now - 1)
        lag.begin_round(meanwhile, now)
    for now in range(30, 45):
        lag.begin_round("n2", now)
        assert not lag.is_behind or now >= 40
    assert lag.is_behind
