"""What a run has measured, and its file. The file keeps the figures of every round."""

import json
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from statistics import median_low
from typing import Final

from bench.deployed.trials import Figures

_DIRECTORY: Final = Path(__file__).resolve().parents[1] / "results"
LAST_RUN: Final = _DIRECTORY / "last-run.json"
PUBLISHED: Final = _DIRECTORY / "deployed.json"  # what the pages show


@dataclass(slots=True)
class Measured:
    """A `Row` with its figures, one for each round. `base` is empty if that trial was left out."""

    part: str
    name: str
    figure: str
    goal: float | None
    ours: list[Figures]
    base: list[Figures]

    @property
    def ratios(self) -> list[float]:
        """Each is of one round, so that a machine which slows down meanwhile changes both of its figures."""
        pairs = zip(self.ours, self.base)
        return [getattr(ours, self.figure) / getattr(base, self.figure) for ours, base in pairs]

    @property
    def ratio(self) -> float | None:
        return round(median_low(self.ratios), 2) if self.base else None

    @property
    def middle(self) -> Measured:
        """Only the round with the median ratio, or all rounds if there is no base."""
        if not self.base:
            return self
        index = self.ratios.index(median_low(self.ratios))
        return replace(self, ours=[self.ours[index]], base=[self.base[index]])

    @property
    def is_missed(self) -> bool:
        if self.goal is None or self.ratio is None:
            return False
        return self.ratio < self.goal if self.figure == "rate" else self.ratio > self.goal

    @property
    def failures(self) -> list[str]:
        return [f"{each.errors} failed ({each.error})" for each in (*self.ours, *self.base) if each.errors]


@dataclass(slots=True)
class Part:
    """The rows of one table, and how they were measured."""

    peer: str  # such as "etcd 3.5.30"
    circumstances: str  # rounds, and then behind " on " the date, commit and machine
    rows: list[Measured] = field(default_factory=list)
    left_out: list[str] = field(default_factory=list)  # why this is not the whole benchmark
    began_at: list[float] = field(default_factory=list)  # the Unix time of each run


def write_parts(parts: dict[str, Part], path: Path) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    plain = {name: asdict(part) for name, part in parts.items()}
    path.write_text(json.dumps(plain, indent=1, ensure_ascii=False) + "\n", encoding="utf-8")


def read_parts(path: Path) -> dict[str, Part]:
    parts = {}
    for name, plain in json.loads(path.read_text(encoding="utf-8")).items():
        rows = [
            Measured(**row | {side: [Figures(**each) for each in row[side]] for side in ("ours", "base")})
            for row in plain["rows"]
        ]
        parts[name] = Part(**plain | {"rows": rows})
    return parts
