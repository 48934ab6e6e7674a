"""Python evaluates annotations only on demand, so they may name what only a type checker imports."""

from typing import TYPE_CHECKING, Annotated  # noqa: TID251

from raft import Replicated, command
from raft.replicated.calls import Calls

if TYPE_CHECKING:
    from decimal import Context

LIMIT = 10


class Map(Replicated):
    @command
    def mark(self, place: Annotated[int, f"below {LIMIT}"], context: Context | None = None) -> None:
        self.place = place


def test_a_command_runs():
    calls, state = Calls(Map), Map()
    calls.run(state, calls.encode("mark", (1,), {}), is_command=True)
    assert state.place == 1
