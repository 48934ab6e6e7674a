"""What a run of the lab has to tell: counts, the longest silences, growth, and complaints.

Pure: it knows numbers and their meaning, and prints nothing.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from textwrap import wrap
from typing import Final, Protocol

from tests.lab.growth import MIB, Growth, Tolerance

WIDTH: Final = 100  # of the printed table
MIN_SILENCE_SECONDS: Final = 0.05  # shorter times without an acknowledged write are none
# Caches fill, and memory is given out in large blocks.
TOLERATED: Final = {"memory": Tolerance(in_all=16 * MIB), "descriptors": Tolerance(in_all=12)}


class Fault(Protocol):
    """What is known of each fault that was caused."""

    @property
    def kind(self) -> str: ...
    @property
    def begun(self) -> float: ...
    @property
    def ended(self) -> float: ...


@dataclass(slots=True)
class Report:
    """Owned by a run."""

    rounds: int = 0
    operations: Counter[str] = field(default_factory=Counter)
    faults: Counter[str] = field(default_factory=Counter)
    ends: Counter[str] = field(default_factory=Counter)  # of nodes, by a cause that explains them
    # The longest time without an acknowledged write by kind of fault: in rounds with one at a time, and
    # in rounds with several.
    alone: dict[str, float] = field(default_factory=dict)
    among_others: dict[str, float] = field(default_factory=dict)
    complaints: list[str] = field(default_factory=list)
    growth: Growth = field(default_factory=lambda: Growth(**TOLERATED))  # measured after each round

    def add_faults(
        self, faults: Sequence[Fault], silences: Sequence[Sequence[float]], *, one_at_a_time: bool
    ) -> None:
        """Counts the faults of a round, and finds which of them its silences belong to.

        With one fault at a time, the first one during a silence is its cause: others came before the cluster
        had recovered.
        """
        self.faults.update(fault.kind for fault in faults)
        longest = self.alone if one_at_a_time else self.among_others
        for fault in faults:
            longest.setdefault(fault.kind, 0.0)
        in_order = sorted(faults, key=lambda fault: fault.begun)
        for since, until in silences:
            kinds = [fault.kind for fault in in_order if since < fault.ended and fault.begun < until]
            for kind in kinds[:1] if one_at_a_time else kinds:
                longest[kind] = max(longest[kind], until - since)

    def state(self) -> str:
        """One line for somebody who waits."""
        found = f"{len(self.complaints)} COMPLAINTS" if self.complaints else "no violation"
        done = f"{self.rounds} rounds, {self.operations['all']} operations, {self.faults.total()} faults"
        return f"{done}: {found}"

    def table(self) -> Iterator[str]:
        """The lines of the whole report, without the complaints."""
        counts = self.operations
        yield f"{counts['all']} operations, {counts['event']} events of {counts['follower']} watches"
        kinds = ", ".join(f"{times} {kind}" for kind, times in counts.most_common() if kind not in NO_KINDS)
        yield from wrap(kinds, WIDTH, initial_indent="  ", subsequent_indent="  ")
        yield f"  {counts['refused']} refused, {counts['unknown']} with an unknown outcome"
        yield f"  proxies answered {counts['etcd']}, and said “no leader” {counts['no leader']} times"
        yield f"  in JSON, {counts['json']} succeeded, and {counts['json refused']} were refused or not sent"
        if counts["undecided"]:
            yield f"  {counts['undecided']} histories of one key were too tangled to check them by values"
        for cause, times in self.ends.items():
            yield f"  nodes that ended because {cause}, and were started again: {times}"
        yield ""
        yield f"{'':<32}longest time without an acknowledged write"
        yield f"{'fault':<24} {'times':>5}  {'alone':>8}  {'among others':>12}"
        for kind, times in sorted(self.faults.items()):
            alone, among_others = (_seconds(found.get(kind)) for found in (self.alone, self.among_others))
            yield f"{kind:<24} {times:>5}  {alone:>8}  {among_others:>12}"
        yield ""
        yield from self.growth.table()


# Counts that are no operations.
NO_KINDS: Final = frozenset(
    {"all", "refused", "unknown", "event", "follower", "undecided", "revision"}
    | {"etcd", "no leader", "json", "json refused"}
)


def _seconds(seconds: float | None) -> str:
    """None: there was no such fault."""
    if seconds is None:
        return "–"
    return f"{seconds:.2f} s" if seconds else f"< {MIN_SILENCE_SECONDS} s"
