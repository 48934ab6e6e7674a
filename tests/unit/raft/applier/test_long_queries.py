"""Reads that take many steps: between two turns of them everything else has its turn, and all is bounded."""

from collections.abc import Sequence

import pytest

from actors.actor import NEVER
from raft.actor_messages import Applied, LocalRead, NodeFenced, Reason, Refused
from raft.applier import long_queries
from raft.applier.applier_actor import TICK_SECONDS, ApplierActor
from raft.applier.long_queries import LONGEST_WAIT_SECONDS, LONGEST_WORK_SECONDS, MAX_AT_WORK, TURN_SECONDS
from raft.state_machine import LongAnswer
from tests.unit.raft.applier.counting_machine import Counting, committed
from tests.unit.raft.lone_actor import Surroundings

STEP_SECONDS = 0.002


class Slow(Counting):
    """A read b"3" takes three steps of 2 ms each, b"0" none; b"-1" ends without an answer."""

    def __init__(self) -> None:
        super().__init__()
        self.world: Surroundings
        self.ticks = 0
        self.half_made = 0  # answers behind their second step, not at their end

    def begin_query(self, bodies: Sequence[bytes]) -> list[bytes | LongAnswer]:
        return [self.steps(int(body)) if int(body) else b"0" for body in bodies]

    def steps(self, left: int) -> LongAnswer:
        for step in range(left, 0, -1):
            self.half_made += (step == left - 1) - (step == 1)
            self.world.seconds += STEP_SECONDS
            yield b"%d@%d" % (left, len(self.applied)) if step == 1 else None

    def tidy(self) -> None:
        self.ticks += 1


def make() -> tuple[Surroundings, Slow]:
    machine = Slow()
    machine.world = world = Surroundings(ApplierActor(machine))
    world.start()
    return world, machine


def slices(world: Surroundings) -> list[tuple[int, int, int, bytes]]:
    return [each for applied in world.take(Applied) for each in applied.slices]


def turns(world: Surroundings, until_seconds: float, *, others_seconds: float = 0.0) -> list[list[int]]:
    """Turn by turn, with some time for all else, until then or the end: tickets answered, tickets refused."""
    answered: list[int] = []
    refused: list[int] = []
    assert isinstance(world.actor, ApplierActor)
    while world.seconds < until_seconds and world.actor._long_queries:
        world.seconds += others_seconds
        world.wait()
        happened = list(world.happened)
        answered += [each[0] for each in slices(world)]
        world.happened = happened
        refused += [ticket for message in world.take(Refused) for ticket in message.tickets]
    return [answered, refused]


def test_no_turn_takes_longer_than_its_share_however_much_is_asked_for() -> None:
    world, machine = make()
    world.tell(LocalRead([1, 2], [3, 1], [b"20", b"0", b"2", b"9"]))
    assert slices(world) == [] and world.seconds == 0.0
    answered = []
    for turn in range(1, 100):
        before = world.seconds
        assert world.actor._deadline == before  # it goes on at once
        world.wait()
        assert world.seconds - before < TURN_SECONDS + STEP_SECONDS
        answered += slices(world)
        world.tell(committed(turn, b"x"))  # commands are not held up
        world.take(Applied)
        if len(answered) == 3:
            break
    assert answered == [(2, 0, 1, b"9@5"), (1, 0, 2, b"20@9" + b"0"), (1, 2, 1, b"2@10")]
    assert machine.ticks == 0


def test_what_is_there_at_once_is_answered_at_once_from_the_start_of_its_ticket_on() -> None:
    """What a gateway refuses of a ticket later is its end."""
    world, _ = make()
    world.tell(LocalRead([1, 2, 3], [3, 2, 1], [b"0", b"0", b"1", b"1", b"0", b"0"]))
    assert slices(world) == [(1, 0, 2, b"00"), (3, 0, 1, b"0")]
    world.wait()
    assert slices(world) == [(1, 2, 1, b"1@0"), (2, 0, 2, b"1@00")]


def test_long_answers_do_not_keep_the_tick_from_its_time() -> None:
    world, machine = make()
    world.tell(LocalRead([1], [1], [b"400"]))
    while world.seconds < 3 * TICK_SECONDS:
        world.wait()
    assert machine.ticks == 2
    while not slices(world):
        world.wait()
    assert 0 < world.wait() <= TICK_SECONDS  # and then there is nothing to do until the next


def test_a_ticket_that_waits_or_takes_too_long_is_refused_for_what_is_left_of_it() -> None:
    world, _ = make()
    for ticket in range(2, MAX_AT_WORK + 1):
        world.tell(LocalRead([ticket], [1], [b"100000"]))
    world.tell(LocalRead([1, 77], [2, 1], [b"1", b"100000", b"4"]))
    assert turns(world, 0.9 * LONGEST_WAIT_SECONDS) == [[1, 77], []]
    world.tell(LocalRead([10], [3], [b"0", b"1", b"9"]))
    late = world.seconds
    assert turns(world, late + LONGEST_WAIT_SECONDS) == [[10, 10], []]
    assert turns(world, late + LONGEST_WAIT_SECONDS + 0.1) == [[], [10]]
    assert turns(world, LONGEST_WORK_SECONDS + 0.2) == [[], [2, 3, 4, 1]]
    assert 0 < world.wait() <= TICK_SECONDS


def test_an_answer_that_ends_as_none_is_refused_with_what_is_left_of_its_ticket() -> None:
    """Who is refused as overloaded asks again; a result would have to say what is wrong with the question."""
    world, _ = make()
    world.tell(LocalRead([1, 2, 3], [4, 1, 1], [b"0", b"2", b"-1", b"0", b"-1", b"1"]))
    assert turns(world, 1.0) == [[1, 1, 3], [2, 1]]
    assert isinstance(world.actor, ApplierActor) and world.actor._long_queries._kept_bytes == 0


def test_answers_of_one_ticket_that_take_long_one_after_the_other_are_all_given() -> None:
    """The last was refused for what the others had taken, though it never waited."""
    world, _ = make()
    seconds = 0.6 * LONGEST_WAIT_SECONDS
    world.tell(LocalRead([1], [3], [b"%d" % (seconds / STEP_SECONDS)] * 3))
    assert turns(world, 4 * seconds) == [[1, 1, 1], []]


@pytest.mark.parametrize(("count", "steps", "patience_seconds"), [(40, 150, 20.0), (300, 10, 2.0)])
def test_who_asks_again_is_served_in_the_end_however_many_they_are(
    count: int, steps: int, patience_seconds: float
) -> None:
    """Each got its share of the steps, and none came to its end in time. Later, those were served first whose
    askers had lost patience and asked again: some hundred watchers that came back together never got on."""
    world, _ = make()
    asked = dict.fromkeys(range(count), -patience_seconds)  # when; of who was not served yet
    tickets: dict[int, int] = {}
    while asked and world.seconds < 2 * count * steps * STEP_SECONDS * (1 + 0.02 / TURN_SECONDS):
        for number, at in asked.items():
            if world.seconds - at >= patience_seconds:
                asked[number] = world.seconds
                tickets[number] = tickets.get(number, number) + count
                world.tell(LocalRead([tickets[number]], [1], [b"%d" % steps]))
        answered, refused = turns(world, world.seconds + 0.01, others_seconds=0.02)
        for ticket in answered:
            if tickets[ticket % count] == ticket:
                del asked[ticket % count]
        for ticket in refused:
            if tickets[ticket % count] == ticket:
                asked[ticket % count] = world.seconds - patience_seconds  # it is told, and asks at once
    assert not asked


def test_few_answers_are_half_made_at_a_time_however_many_wait() -> None:
    """What one of them keeps may be sixteen megabytes."""
    world, machine = make()
    world.tell(LocalRead(list(range(30)), [2] * 30, [b"4", b"6"] * 30))
    most = 0
    assert isinstance(world.actor, ApplierActor)
    while world.actor._long_queries:
        world.wait()
        most = max(most, machine.half_made)
    assert most == MAX_AT_WORK and len(slices(world)) == 60


def test_a_short_read_waits_for_no_long_one() -> None:
    world, _ = make()
    world.tell(LocalRead(list(range(30)), [1] * 30, [b"500"] * 30))
    assert turns(world, 0.5) == [[], []]
    world.tell(LocalRead([77], [2], [b"1", b"1"]))
    began = world.seconds
    assert turns(world, began + 4 * TURN_SECONDS)[0] == [77, 77]


def test_the_oldest_gets_half_of_the_steps_and_the_others_at_work_take_turns() -> None:
    world, _ = make()
    world.tell(LocalRead([1, 2, 3], [1] * 3, [b"60", b"5", b"60"]))
    assert turns(world, 9.0) == [[2, 1, 3], []]


def test_no_more_tickets_wait_than_there_is_room_for(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(long_queries, "MAX_TICKETS", 2)
    world, _ = make()
    world.tell(LocalRead([1, 2, 3, 4], [1, 1, 2, 1], [b"1", b"1", b"0", b"1", b"0"]))
    happened = list(world.happened)
    assert slices(world) == [(3, 0, 1, b"0"), (4, 0, 1, b"0")]
    world.happened = happened
    assert world.take(Refused) == [Refused([3], Reason.OVERLOADED, None)]
    monkeypatch.setattr(long_queries, "MAX_TICKETS", 9)
    monkeypatch.setattr(long_queries, "MAX_KEPT_BYTES", 1)
    world.tell(LocalRead([5, 6], [3, 2], [b"1", b"0", b"0", b"1", b"0"]))
    assert world.take(Refused) == [Refused([5], Reason.OVERLOADED, None)]
    world.wait()
    world.wait()
    assert slices(world)[-1] == (6, 0, 2, b"1@00")
    world.tell(LocalRead([7], [2], [b"1", b"0"]))  # what was kept is kept no more
    assert world.take(Refused) == []


def test_behind_the_fence_no_long_answer_goes_on() -> None:
    world, machine = make()
    world.tell(LocalRead([1], [1], [b"3"]))
    applier = world.actor
    assert isinstance(applier, ApplierActor)
    applier._retire(applier._state_check.judge_damage(0, Exception("damaged")))  # type: ignore[arg-type]
    world.flush(applier)
    assert len(world.take(NodeFenced)) == 2
    assert applier._deadline == NEVER and not applier._long_queries and machine.ticks == 0


def test_owners_take_turns_by_time_however_many_tickets_each_has() -> None:
    world, _ = make()
    world.tell(LocalRead(list(range(100)), [1] * 100, [b"20"] * 100, [7] * 100))
    turns(world, 0.3)
    world.tell(LocalRead([777], [1], [b"20"], [8]))
    assert 777 in turns(world, world.seconds + 2 * 20 * STEP_SECONDS + 2 * TURN_SECONDS)[0]


def test_an_owner_that_takes_all_places_leaves_a_reserve(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(long_queries, "MAX_TICKETS", 8)
    world, _ = make()
    world.tell(LocalRead(list(range(11)), [1] * 11, [b"5"] * 11, [7] * 10 + [8]))
    assert world.take(Refused) == [Refused([8, 9], Reason.OVERLOADED, None)]


def test_a_mass_of_quick_reads_is_answered_in_pieces_behind_a_single_one() -> None:
    world, _ = make()
    world.tell(LocalRead([1, 2], [600, 1], [b"0"] * 601, [7, 8]))
    assert slices(world) == [(2, 0, 1, b"0")]
    world.wait()
    assert slices(world) == [(1, 0, 256, b"0" * 256), (1, 256, 256, b"0" * 256), (1, 512, 88, b"0" * 88)]


def test_of_many_owners_with_very_long_queries_the_oldest_ends_in_time() -> None:
    """With equal shares, all would be dropped together, again and again."""
    world, _ = make()
    steps = b"%d" % (LONGEST_WORK_SECONDS / 3 / STEP_SECONDS)
    world.tell(LocalRead(list(range(8)), [1] * 8, [steps] * 8, list(range(8))))
    assert turns(world, LONGEST_WORK_SECONDS)[0][:1] == [0]
