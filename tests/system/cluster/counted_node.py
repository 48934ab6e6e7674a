"""The command line of a node that counts the work in each run of an actor.

    python -m tests.system.cluster.counted_node node --name n1 --data-dir DIR …

Calls show long loops. Allocated bytes show a single call that copies much. Processor time would show both,
but it also grows while the host of a virtual machine holds that machine still.

`DIR.runs` gets a line for each run that exceeds those before: the measure, the count and the actor.
"""

import sys
import tracemalloc
from collections import Counter
from collections.abc import Callable
from functools import partial
from pathlib import Path

from actors.system import System
from kvstore.cli import main
from raft.applier import long_queries
from tests.harness.counted_calls import calls_of

CALLS, BYTES = "calls", "bytes"


def runs_file(home: Path) -> Path:
    return home.with_name(home.name + ".runs")


def largest_run(home: Path, measure: str) -> tuple[int, str]:
    """Returns the count, and the name of the actor."""
    lines = map(str.split, runs_file(home).read_text().splitlines())
    return max((int(count), actor) for what, count, actor in lines if what == measure)


def counted(work: Callable[[], object]) -> Counter[str]:
    tracemalloc.start()
    try:
        return Counter({CALLS: calls_of(work), BYTES: tracemalloc.get_traced_memory()[1]})
    finally:
        tracemalloc.stop()


def count_runs(path: Path) -> None:
    receive_ports, run_actors = System._receive_ports, System._run_actors
    largest: Counter[str] = Counter()
    received: dict[str, Counter[str]] = {}  # by actor: the work for what came by its ports

    def counted_ports(self: System) -> None:
        ports = self._by_port
        for port, actor in ports.items():
            self._by_port = {port: actor}
            received.setdefault(actor.name, Counter()).update(counted(partial(receive_ports, self)))
        self._by_port = ports

    def counted_actors(self: System, now: float, held: bool) -> None:
        """Runs each actor by itself, in the usual order."""
        rounds = self._rounds
        for cell in rounds:
            self._rounds = [cell]
            work = counted(partial(run_actors, self, now, held)) + received.pop(cell.actor.name, Counter())
            for measure in work - largest:
                largest[measure] = work[measure]
                with path.open("a") as file:
                    file.write(f"{measure} {work[measure]} {cell.actor.name}\n")
        self._rounds = rounds

    System._receive_ports = counted_ports  # type: ignore[method-assign]
    System._run_actors = counted_actors  # type: ignore[method-assign]


if __name__ == "__main__":
    # Counting makes a step of milliseconds take seconds, so a long read could miss its deadline forever.
    long_queries.LONGEST_WORK_SECONDS = float("inf")
    count_runs(runs_file(Path(sys.argv[sys.argv.index("--data-dir") + 1])))
    main()
