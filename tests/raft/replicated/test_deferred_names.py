"""A class's module may defer its imports and its annotations."""

from typing import TYPE_CHECKING

lazy from no_such_module import Optional  # noqa: F401

from raft import Replicated, command
from raft.replicated.calls import Calls
lazy from tests.raft.replicated.stock import Point

if TYPE_CHECKING:
    from decimal import Context


class Map(Replicated):
    @command
    def mark(self, place: Point, context: Context | None = None) -> None:
        self.place = place


def test_a_lazy_type_is_stored_and_no_annotation_is_evaluated():
    from tests.raft.replicated import stock

    calls, state = Calls(Map), Map()
    calls.run(state, calls.encode("mark", (stock.Point(1, 2),), {}), is_command=True)
    assert (type(state.place), state.place) == (stock.Point, (1, 2))
