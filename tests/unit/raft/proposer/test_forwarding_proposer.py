"""What a forwarding proposer sends, when it repeats that, and what it tells of a command without answer."""

import pytest

from raft.actor_messages import ApplierAttended, Propose, Read, Refused
from raft.core.errors import Expired, OutcomeUnknown
from raft.envelope import FORMAT, HEAD, MARK, Answered, Forward, opening
from raft.proposer.commands_in_flight import Command, Query
from tests.unit.raft.proposer.lone_proposer import REPEAT_SECONDS, RUN, LoneProposer

SESSION = 1000
WINDOW_BYTES = 512 * 1024


def answer(world: LoneProposer, *numbers: int, session: int = SESSION, last: int = 0) -> None:
    # As after a decoding, the session's number is another object each time.
    world.tell(Answered(int(str(session)), last, [(each, b"done") for each in numbers]), actor="applier")


def in_session() -> LoneProposer:
    answer(world := LoneProposer())
    return world


def propose(world: LoneProposer, count: int = 1, size: int = 1, deadline: float = 200) -> list[Command]:
    commands = [Command(bytes(size), deadline) for _ in range(count)]
    world.tell(*commands)
    return commands


def heads(world: LoneProposer, leader_id: str = "b") -> list[tuple[int, ...]]:
    """For each command that has left: its number, the one before it, and the oldest without an answer."""
    found = [HEAD.unpack_from(body) for each in world.sent_to(leader_id, Forward) for body in each.bodies]
    assert {head[:4] for head in found} <= {(MARK, FORMAT, 7, SESSION)}
    return [head[4:] for head in found]


def pauses(world: LoneProposer, count: int) -> list[float]:
    """The seconds until each of the next repetitions."""
    found, last = [], world.seconds
    world.take(Forward)
    while len(found) < count:
        world.at(world.seconds + REPEAT_SECONDS / 8)
        assert world.seconds < 150
        if world.take(Forward):
            found.append(world.seconds - last)
            last = world.seconds
    return found


def test_commands_wait_for_a_leader_and_then_for_their_session():
    world = LoneProposer(None)
    world.seconds = 0.0
    [command] = propose(world)
    assert not world.take(Forward)
    world.follow("b")
    propose(world)
    assert world.sent_to("b", Forward) == [Forward([opening(RUN)])] and not command.is_proposed
    answer(world)
    assert heads(world) == [(1, 0, 1), (2, 1, 1)] and command.is_proposed


def test_a_leader_proposes_its_own_commands():
    world = LoneProposer("a")
    propose(world)
    assert world.take(Propose) == [Propose([], [], [opening(RUN)])]


def test_each_command_names_the_one_before_it_that_has_no_answer_yet():
    world = in_session()
    first, _ = propose(world, 2)
    assert heads(world) == [(1, 0, 1), (2, 1, 1)]
    answer(world, 1, 1)
    propose(world)
    assert heads(world) == [(3, 2, 2)] and (first.outcome(), world.ended) == (b"done", [first])
    world.follow("c")
    assert heads(world, "c") == [(2, 0, 2), (3, 2, 2)]


def test_the_pause_between_repetitions_doubles_up_to_a_bound_and_begins_anew_after_progress():
    world = in_session()
    propose(world, 2)
    assert pauses(world, 5) == [factor * REPEAT_SECONDS for factor in (1, 1, 2, 4, 4)]
    answer(world, 1)
    assert pauses(world, 3) == [factor * REPEAT_SECONDS for factor in (1, 1, 2)]
    world.follow("c")
    assert pauses(world, 2) == [factor * REPEAT_SECONDS for factor in (1, 2)]


@pytest.mark.parametrize(("less_bytes", "leaving"), [(0, 4), (1, 5)])
def test_no_further_command_leaves_while_the_window_is_full(less_bytes, leaving):
    world = in_session()
    propose(world, 3, WINDOW_BYTES // 4 - HEAD.size)
    propose(world, 1, WINDOW_BYTES // 4 - HEAD.size - less_bytes)
    propose(world, 2)
    assert len(heads(world)) == leaving


@pytest.mark.parametrize("size", [1001, 1023])
@pytest.mark.parametrize("is_answered", [False, True])
def test_a_command_that_ends_frees_just_its_part_of_the_window(is_answered, size):
    world = in_session()
    propose(world, 1, size, deadline=100.125)
    if is_answered:
        answer(world, 1)
    world.at(100.125)
    propose(world, 1, WINDOW_BYTES - 2 * HEAD.size - 1)
    propose(world, 1, 0)  # it leaves one byte
    propose(world, 2, 0)
    assert [number for number, _, _ in heads(world)] == [1, 2, 3, 4]


def test_at_its_deadline_only_a_command_that_has_left_may_have_been_applied():
    world = in_session()
    sent, unsent = propose(world, 2, WINDOW_BYTES, deadline=101)
    world.at(101)
    assert (type(sent.abandonment.error()), type(unsent.abandonment.error())) == (OutcomeUnknown, Expired)
    assert sent.abandonment.may_be_applied and not unsent.abandonment.may_be_applied


@pytest.mark.parametrize(
    ("session", "last", "lost"),
    [(SESSION, 0, 0), (SESSION, 2, 2), (0, 0, 3), (SESSION - 1, 0, 3), (SESSION + 1, 0, 3)],
)
def test_commands_whose_answers_can_never_come_have_an_unknown_outcome(session, last, lost):
    world = in_session()
    commands = propose(world, 3)
    answer(world, session=session, last=last)
    assert world.ended == commands[:lost]
    assert all(each.abandonment == ("outcome_unknown", True, None) for each in world.ended)


def test_a_refused_query_is_asked_again_until_its_deadline():
    world = in_session()
    world.tell(query := Query(b"q", 102))
    for ticket in (1, 2):
        assert world.take(Read) == [Read([ticket], [1], [b"q"])] and not query.is_over
        world.tell(Refused.by_follower([ticket], None))
        world.at(100 + ticket)
    assert not world.take(Read) and world.ended == [query]
    assert isinstance(query.abandonment.error(), Expired)


def test_commits_are_applied_at_once_until_a_second_after_the_last_request():
    world = in_session()
    assert world.take(ApplierAttended) == [ApplierAttended(False)]
    for number, (begin, end) in enumerate([(100, 101.5), (110, 111.5)]):
        for offset in (0, 1):
            world.at(begin + offset / 2)
            propose(world)
            answer(world, 2 * number + offset + 1)
            assert world.take(ApplierAttended) == ([] if offset else [ApplierAttended(True)])
        world.at(end - 0.125)
        assert not world.take(ApplierAttended)
        world.at(end + number)
        assert world.take(ApplierAttended) == [ApplierAttended(False)]
