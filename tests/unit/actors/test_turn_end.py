"""The end of a turn: actors do what nobody waits for, once all answers have left."""

from actors import Address, ManualClock
from tests.unit.actors.world import Client, MemoryWorld, Note, Recorder, World, make_system


class TurnEnder(Recorder):
    """Says whether what it was asked for was answered by then, and writes to another actor."""

    def __init__(self, client: Client) -> None:
        super().__init__("turn_ender")
        self.client = client

    def receive(self, batch: list[tuple[Address, object]]) -> None:
        self.events.append(("receive",))
        self.send_local("first", Note(2))

    def on_turn_end(self) -> None:
        self.events.append(("turn end", self.client.receive()))
        self.send_local("first", Note(3))


def test_a_turn_ends_once_it_has_been_answered(memory: MemoryWorld) -> None:
    """Behind the second round of the turn; and only if it ran. What it sends then is the next turn's."""

    class First(Recorder):
        def receive(self, batch: list[tuple[Address, object]]) -> None:
            super().receive(batch)
            [(connection, _)] = self.frames()
            assert isinstance(connection, bytes)
            self.send_frame("client", connection, b"answer")

    first = First("first")
    system = make_system(memory, first)
    system.open_client_port(first, "client", "tcp://127.0.0.1:0")
    client = memory.client(system.endpoint("client"))
    turn_ender = TurnEnder(client)
    system.add(turn_ender)
    client.send(b"question")
    system.turn()
    assert turn_ender.events == [("start",)]
    first.send_local("turn_ender", Note(1))
    first.flush()
    system.turn()
    assert turn_ender.events[1:] == [("receive",), ("turn end", [b"answer"])]
    assert first.numbers() == [2]
    system.turn()
    assert first.numbers() == [2, 3]
    assert len(turn_ender.events) == 3


def test_a_deadline_that_is_set_at_the_end_of_a_turn_counts(world: World) -> None:
    class Rearming(Recorder):
        def on_turn_end(self) -> None:
            self.set_deadline(self.now() + 1.0)

    clock, actor = ManualClock(), Rearming("actor")
    system = make_system(world, actor, clock=clock)
    system.start()
    actor.set_deadline(0.0)
    for _ in range(3):
        system.turn()
        assert system.next_deadline() == clock.now() + 1.0
        clock.advance(1.0)
    assert actor.events == [("start",), ("deadline", 0.0), ("deadline", 1.0), ("deadline", 2.0)]
    system.close()
