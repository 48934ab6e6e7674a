"""What is given to an actor from outside the loop: it wakes the loop, keeps its order, and does not wait."""

import threading
from collections import deque

from actors import Address, ManualClock, System
from tests.harness.waiting import wait_for
from tests.unit.actors.world import DEADLINE_SECONDS, Note, Recorder, World, make_system


def turn_when_woken(system: System) -> None:
    """A turn that has no timeout. Fails if nothing wakes the loop before the deadline."""
    is_overdue = threading.Event()

    def wake() -> None:
        is_overdue.set()
        system._transport.wake()

    deadline = threading.Timer(DEADLINE_SECONDS, wake)
    deadline.start()
    system.turn(None)
    deadline.cancel()
    assert not is_overdue.is_set(), "nothing woke the loop"


def test_what_is_posted_from_another_thread_wakes_the_loop_and_keeps_its_order(world: World) -> None:
    recorder = Recorder("first")
    system = make_system(world, recorder)
    loop = threading.Thread(target=system.run)
    loop.start()
    for number in range(1000):
        system.post("first", Note(number))
    try:
        wait_for(lambda: len(recorder.numbers()) >= 1000)
    finally:
        system.stop()
    loop.join(DEADLINE_SECONDS)
    assert recorder.numbers() == list(range(1000))


def test_what_is_posted_arrives_as_the_very_object_behind_what_came_before(world: World) -> None:
    recorder = Recorder("first")
    system = make_system(world, recorder)
    system.start()
    note = Note(1)
    system.post("first", note)
    system.turn(5.0)  # which does not wait: there is something to do
    assert recorder.events[1] == ("message", Address("n1", ""), note)
    assert recorder.messages()[0] is note
    system.close()


def test_what_is_posted_while_an_actor_runs_is_received_in_the_next_turn(world: World) -> None:
    class Poster(Recorder):
        def receive(self, batch: list[tuple[Address, object]]) -> None:
            super().receive(batch)
            if len(self.numbers()) < 3:
                system.post("first", Note(len(self.numbers())))

    poster = Poster("first")
    system = make_system(world, poster)
    system.start()
    system.post("first", Note(0))
    for _ in range(3):
        system.turn(5.0)
    assert poster.numbers() == [0, 1, 2]
    system.close()


def test_what_is_posted_during_a_slow_turn_is_received_without_a_wait(world: World) -> None:
    """What a loop does once it was held up must not take in the call that wakes it."""
    clock = ManualClock()

    class Slow(Recorder):
        def receive(self, batch: list[tuple[Address, object]]) -> None:
            super().receive(batch)
            if len(self.numbers()) == 1:
                clock.advance(0.3)
                system.post("slow", Note(2))

    slow = Slow("slow")
    system = make_system(world, slow, clock=clock)
    system.start()
    system.post("slow", Note(1))
    system.turn()
    turn_when_woken(system)
    assert slow.numbers() == [1, 2]
    system.close()


def test_who_posts_behind_one_that_was_overtaken_by_a_turn_still_wakes_the_loop(world: World) -> None:
    """The loop had taken the message before it was announced: then the news of it stayed forever, and
    nobody else gave any."""

    class Overtaken(deque[tuple[str, object]]):
        def append(self, posted: tuple[str, object]) -> None:
            super().append(posted)
            system.turn()

    recorder = Recorder("first")
    system = make_system(world, recorder)
    system.start()
    system._posted = Overtaken()
    system.post("first", Note(1))
    system.turn()
    system._posted = deque()
    system.post("first", Note(2))
    turn_when_woken(system)
    assert recorder.numbers() == [1, 2]
    system.close()
