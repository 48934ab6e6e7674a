"""Optional methods of a state machine are found with and without BaseStateMachine; no default is called."""

from collections.abc import Callable, Iterator, Sequence

import pytest

from actors.actor import NEVER
from raft import BaseStateMachine, Restorer, WholeRestorer
from raft.applier.applier_actor import ApplierActor
from raft.rehearsal import Rehearsal
from raft.state_machine import LongAnswer, Moment, StateMachine, overridden
from tests.unit.raft.lone_actor import Surroundings

OPTIONAL = {
    "apply_some",
    "begin_query",
    "due_commands",
    "begin_leading",
    "was_applied",
    "due_at",
    "tidy",
    "size_bytes",
    "fingerprint",
}


class Plain:
    """Keeps the last command, and has nothing that is optional but status()."""

    def __init__(self) -> None:
        self.last = b""

    def apply(self, first_index: int, bodies: Sequence[bytes | None]) -> list[bytes | None]:
        for body in bodies:
            self.last = body or self.last
        return list(bodies)

    def query(self, bodies: Sequence[bytes]) -> list[bytes]:
        return [self.last for _ in bodies]

    def snapshot(self) -> Iterator[bytes]:
        return iter([self.last])

    def restorer(self) -> Restorer:
        return WholeRestorer(self.restore)

    def restore(self, content: bytes) -> None:
        self.last = content

    def status(self) -> dict[str, object]:
        return {"last": self.last.decode()}


class Full(Plain):
    """Has every optional method, and notes which ones were called."""

    fingerprint_version = 3

    def __init__(self) -> None:
        super().__init__()
        self.called: set[str] = set()

    def apply_some(
        self, first_index: int, bodies: Sequence[bytes | None], *, is_time_up: Callable[[], bool]
    ) -> list[bytes | None]:
        self.called.add("apply_some")
        return self.apply(first_index, bodies)

    def begin_query(self, bodies: Sequence[bytes]) -> list[bytes | LongAnswer]:
        self.called.add("begin_query")
        return [iter([None, self.last]) for _ in bodies]

    def due_commands(self, now_seconds: float) -> list[bytes]:
        self.called.add("due_commands")
        return []

    def begin_leading(self) -> None:
        self.called.add("begin_leading")

    def was_applied(self, arrivals: Sequence[Moment]) -> None:
        self.called.add("was_applied")

    def due_at(self) -> float | None:
        self.called.add("due_at")
        return None

    def tidy(self) -> None:
        self.called.add("tidy")

    def size_bytes(self) -> int:
        self.called.add("size_bytes")
        return len(self.last)

    def fingerprint(self) -> int:
        self.called.add("fingerprint")
        return hash(len(self.last))


class PlainWithBase(Plain, BaseStateMachine):
    """The same methods on top of the base class."""


class FullWithBase(Full, BaseStateMachine):
    """The same methods on top of the base class."""


@pytest.mark.parametrize("kind", [Full, FullWithBase])
def test_every_optional_method_is_called_whatever_the_class_derives_from(kind: type[Full]) -> None:
    world = Rehearsal(kind, seed=1)
    leader = world.leader()
    assert world.finish(leader.propose(b"word")) == b"word"
    assert world.finish(leader.ask(b"")) == b"word"
    assert world.run_until(lambda: world.machines[leader.node_id].called == OPTIONAL)


@pytest.mark.parametrize("kind", [Plain, PlainWithBase])
def test_a_machine_without_optional_methods_is_called_directly_and_never_wakes_its_node(
    kind: type[Plain],
) -> None:
    machine = kind()
    applier = ApplierActor(machine)
    world = Surroundings(applier)
    world.start()
    assert applier._apply_entries == machine.apply and applier._query == machine.query
    assert world.actor._deadline == NEVER


def test_the_defaults_are_as_good_as_the_methods_that_they_stand_for() -> None:
    """For a program that calls its machine by itself."""
    machine = PlainWithBase()
    assert machine.apply_some(1, [b"word", None], is_time_up=lambda: True) == [b"word", None]
    assert machine.begin_query([b""]) == [b"word"]


def test_a_method_of_the_instance_or_of_a_wrapper_counts_as_overridden() -> None:
    class Wrapper:
        def __init__(self, inner: StateMachine) -> None:
            self.inner = inner

        def __getattr__(self, name: str) -> object:
            return getattr(self.inner, name)

    tidy = BaseStateMachine.tidy
    assert overridden(Wrapper(PlainWithBase()), tidy) is None
    full = FullWithBase()
    assert overridden(Wrapper(full), tidy) == full.tidy
    machine = PlainWithBase()
    machine.tidy = full.tidy  # type: ignore[method-assign]
    assert overridden(machine, tidy) == full.tidy
