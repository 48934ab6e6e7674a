"""What replication tells the gateway of proposals that a new leader overwrote: never "not applied".

The core is real; its peers are played. Raft Figure 8: what this node truncates, another may still commit.
"""

import random

import pytest

from raft.actor_messages import (
    Abandoned,
    Applied,
    CommitNotice,
    Committed,
    Propose,
    Queued,
    Reason,
)
from raft.core.entries import EntryBatch, EntryKind
from raft.core.errors import OutcomeUnknown
from raft.core.messages import AppendEntries, AppendResponse
from raft.proposer.commands_in_flight import Abandonment
from tests.unit.raft.replication.leader_bench import Bench


def overwrite(from_index: int, term: int) -> AppendEntries:
    entries = [(term, int(EntryKind.NOOP), b"")]
    return AppendEntries(term, from_index - 1, 1, 0, EntryBatch(from_index, entries))


def test_a_ticket_truncated_in_its_middle_has_an_unknown_outcome() -> None:
    """Its first entries reached the next leader, which commits them: "not applied" would be a lie."""
    bench = Bench()
    bench.hear("a", Propose([7], [10], [b"%d" % number for number in range(10)]))  # indexes 2 to 11
    bench.hear("c", overwrite(7, term=2))
    assert bench.gateway.told(Abandoned) == [Abandoned([7], Reason.CONFLICT_WITH_LEADER)]


def test_a_part_that_was_committed_is_handed_over_and_the_rest_is_of_unknown_outcome() -> None:
    bench = Bench()
    bench.hear("a", Propose([7], [10], [b"%d" % number for number in range(10)]))
    bench.hear("b", AppendResponse(1, 6))
    committed = [message for message in bench.applier.told(Committed) if isinstance(message, Committed)]
    assert [tuple(part) for message in committed for part in message.slices] == [(7, 0, 5, 0)]
    bench.hear("c", overwrite(7, term=2))
    assert bench.gateway.told(Abandoned) == [Abandoned([7], Reason.CONFLICT_WITH_LEADER)]


def test_what_is_kept_when_leadership_is_lost_has_an_unknown_outcome_too() -> None:
    bench = Bench()
    bench.hear("a", Propose([7, 8], [1, 1], [b"x", b"y"]))  # indexes 2 and 3
    bench.hear("c", overwrite(3, term=2))
    assert bench.gateway.told(Abandoned) == [
        Abandoned([8], Reason.CONFLICT_WITH_LEADER),
        Abandoned([7], Reason.OUTCOME_UNKNOWN),
    ]


@pytest.mark.parametrize("reason", list(Reason))
def test_no_end_of_what_was_proposed_is_told_as_not_applied(reason: Reason) -> None:
    """Raft figure 8: for those who wait for an abandoned command, whatever the reason says."""
    assert isinstance(Abandonment(reason, True).error(), OutcomeUnknown)
    truncated = Abandonment(Reason.CONFLICT_WITH_LEADER, False)
    assert isinstance(truncated.error(), OutcomeUnknown)


def test_who_asks_for_notices_hears_of_every_stage_and_nobody_else_does() -> None:
    bench = Bench()
    bench.hear("a", Propose([7], [2], [b"x", b"y"], wants_notices=True))  # indexes 2 and 3
    bench.hear("a", Propose([8], [1], [b"z"]))  # index 4
    assert bench.gateway.told(Queued) == [Queued(2, 1, [7], [2])]
    bench.hear("b", AppendResponse(1, 2))
    bench.hear("b", AppendResponse(1, 4))
    assert bench.gateway.told(CommitNotice) == [CommitNotice([7], [1]), CommitNotice([7], [1])]
    assert not bench.actor._noticed


def test_notices_of_what_was_abandoned_are_forgotten() -> None:
    bench = Bench()
    bench.hear("a", Propose([7, 8], [1, 1], [b"x", b"y"], wants_notices=True))
    bench.hear("c", overwrite(3, term=2))
    assert not bench.actor._noticed
    assert bench.gateway.told(CommitNotice) == []


def test_no_schedule_of_commits_and_overwrites_answers_a_request_twice() -> None:
    for seed in range(30):
        rng = random.Random(seed)
        bench = Bench()
        last = 1
        for ticket in range(1, 6):
            size = rng.randint(1, 8)
            bench.hear("a", Propose([ticket], [size], [b"x"] * size))
            last += size
            if rng.random() < 0.5:
                bench.hear("b", AppendResponse(1, rng.randint(1, last)))
        committed = bench.actor._core.commit_index
        bench.hear("c", overwrite(rng.randint(committed + 1, last + 1), term=2))
        slices = [
            tuple(part)
            for message in bench.applier.told(Committed)
            if isinstance(message, Committed)
            for part in message.slices
        ]
        answered = [(ticket, offset + step) for ticket, offset, size, _ in slices for step in range(size)]
        assert len(answered) == len(set(answered)) == committed - 1, seed
        abandoned = [
            ticket
            for message in bench.gateway.told(Abandoned)
            if isinstance(message, Abandoned)
            for ticket in message.tickets
        ]
        assert len(abandoned) == len(set(abandoned)), seed
        assert not bench.gateway.told(Applied)
