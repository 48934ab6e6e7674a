"""Finds leaks: memory, descriptors, threads or disks that only grow, for as long as their process lives.

Pure. It compares the lowest amount of each quarter of a life, because what leaks never comes back.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

MIB: Final = 1 << 20
MIN_SAMPLES: Final = 12  # of one life, before anybody speaks of growth
SCATTER: Final = 4  # times a life's deepest fall, divided by a quarter's length, may be a rise by chance


class Tolerance(NamedTuple):
    """A leak exceeds both. The first quarter warms up, and does not count."""

    each_quarter: int = 0  # from one to the next
    in_all: int = 0  # from the second to the last


class Growth:
    """Judges the kinds of amount that have a tolerance."""

    def __init__(self, **tolerances: Tolerance) -> None:
        self._tolerances = tolerances
        self._samples: dict[tuple[str, str, int], list[int]] = defaultdict(list)

    def add(self, name: str, life: int, amounts: Mapping[str, int]) -> None:
        for what in amounts.keys() & self._tolerances.keys():
            self._samples[name, what, life].append(amounts[what])

    def complaints(self) -> Iterator[str]:
        for (name, what, _), amounts in self._samples.items():
            if len(amounts) < MIN_SAMPLES:
                continue
            length, (each_quarter, in_all) = len(amounts) // 4, self._tolerances[what]
            lowest = [min(amounts[quarter * length : (quarter + 1) * length]) for quarter in range(4)]
            if what == "disk":  # it fills and empties with each rotation; else it adds `lowest[1]` a quarter
                each_quarter += lowest[1] // 2
            # Connections come and go, so the lowest of a few values can lie well above the floor. The deepest
            # fall tells how much a process scatters. Longer quarters are misled less by that.
            by_chance = SCATTER * max(one - other for one, other in pairwise(amounts)) / length
            rises = [later - earlier for earlier, later in pairwise(lowest[1:])]
            if min(rises) > each_quarter and sum(rises) > max(in_all, by_chance):
                yield f"{name} grows in {what}: the least of each quarter is {lowest}"

    def table(self) -> Iterator[str]:
        """The first, the highest and the last amount of each."""
        rows: dict[str, dict[str, list[int]]] = defaultdict(lambda: defaultdict(list))
        for (name, what, _), amounts in self._samples.items():
            rows[name][what] += amounts
        yield f"{'first, most, last':<18}" + "".join(f"{what:>21}" for what in self._tolerances)
        for name, row in sorted(rows.items()):
            cells = (f"{_cell(what, row[what]):>21}" for what in self._tolerances)
            yield f"{name:<18}{''.join(cells)}".rstrip()


def _cell(what: str, amounts: Sequence[int]) -> str:
    if not amounts:
        return ""
    shown = amounts[0], max(amounts), amounts[-1]
    if what in ("memory", "disk"):
        return " ".join(f"{each / MIB:.{int(what == 'disk')}f}" for each in shown) + " MiB"
    return " ".join(map(str, shown))
