"""`python -m tests.system.cluster.harmed_node node …`: a node whose memory goes bad when it is told to.

Once it applies a put of the key /harm/NAME, with its own name, the value of the key /victim is another one in
its memory. Everything else is what everybody runs.
"""

import sys
from collections.abc import Callable, Sequence

import kvstore.node.wiring
from kvstore.cli import main
from kvstore.state_machine.state_machine import StoreMachine

VICTIM = b"/victim"


class HarmedMachine(StoreMachine):
    """Owned by the one node of this process, whose name is on the command line."""

    _word = b"/harm/" + sys.argv[sys.argv.index("--name") + 1].encode() if "--name" in sys.argv else b""

    def apply_some(
        self,
        first_index: int,
        bodies: Sequence[bytes | None],
        *,
        is_time_up: Callable[[], bool] = lambda: False,
    ) -> list[bytes | None]:
        # What comes behind it in the same batch meets the harm, as on a node that gets each by itself.
        told = next((at for at, body in enumerate(bodies) if body is not None and self._word in body), None)
        some = bodies if told is None else bodies[: told + 1]
        results = super().apply_some(first_index, some, is_time_up=is_time_up)
        if told is not None and len(results) == len(some):
            name, value, *rest = self.store._records[VICTIM]
            self.store._records[VICTIM] = (name, b"not " + value, *rest)  # type: ignore[assignment]
            if len(some) < len(bodies):
                results += self.apply_some(
                    first_index + len(some), bodies[len(some) :], is_time_up=is_time_up
                )
        return results


if __name__ == "__main__":
    setattr(kvstore.node.wiring, "StoreMachine", HarmedMachine)  # noqa: B010
    main()
