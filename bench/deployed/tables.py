"""Turns results into tables of Markdown. A row shows the round or run with the median ratio."""

from collections.abc import Callable, Iterable, Sequence
from statistics import median
from typing import Final

from bench.deployed.results import Measured, Part
from bench.deployed.trials import Figures

TITLES: Final = {
    "idle": "An idle cluster",
    "proxy": "etcd clients",
    "own": "Assent's own client",
    "neighbours": "A quiet user beside a heavy one",
    "growth": "Ten times as much",
    "learners": "What two learners cost the leader",
}
# Locks are among them because their ratio is the worst.
_HEADLINE_ROWS: Final = (
    "single put",
    "single get",
    "put, 64 callers",
    "get, 64 callers",
    "lock and unlock, 16 locks with 4 callers each",
)
_WATCHED_ROW: Final = "update with 6 watchers at 300/s"
_IDLE_ROW: Final = "no client: MiB"
_NONE: Final = "-"


def table(name: str, part: Part) -> str:
    """Returns the table of a part, and below it how it was measured."""
    # Rates and times have a table each, so that a ratio always follows the two figures that it divides.
    timed = [row for row in part.rows if _FORMS[name][1] is _speed and row.figure != "rate"]
    groups = (_FORMS[name], [row for row in part.rows if row not in timed]), (_LATENCY_FORM, timed)

    def named(texts: Sequence[str]) -> list[str]:
        return [text.replace("{peer}", part.peer) for text in texts]

    tables = [
        _markdown(named(header), map(named, map(cells, rows))) for (header, cells), rows in groups if rows
    ]
    notes = [f"Left out: {reason}." for reason in part.left_out]
    trials = [each for row in part.rows for each in (*row.ours, *row.base)]
    if disturbed := sum(each.is_disturbed for each in trials):
        notes.append(f"Other work on the machine disturbed {disturbed} of {len(trials)} trials.")
    return "\n\n".join([*tables, part.circumstances, *notes])


def headline(parts: dict[str, Part]) -> str:
    """Returns a few ratios to etcd of both kinds of client, side by side, and the worst two."""
    proxy, own = ({row.name: _ratio(row) for row in parts[name].rows} for name in ("proxy", "own"))
    header = [
        f"throughput relative to {parts['proxy'].peer}",
        "with etcd's Go client",
        "with Assent's client",
    ]
    rates = _markdown(header, ((name, proxy[name], own[name]) for name in _HEADLINE_ROWS))
    ratios = {row.name: row.ratio for name in ("proxy", "idle") for row in parts[name].rows}
    return (
        f"{rates}\n\nA watched update through the etcd proxy has {ratios[_WATCHED_ROW]:.2f} times "
        f"etcd's latency, and an idle cluster takes {ratios[_IDLE_ROW]:.2f} times its memory."
    )


def _markdown(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """The columns are padded, to be readable in a terminal, too."""
    cells = [header, *rows]
    widths = [max(map(len, column)) for column in zip(*cells, strict=True)]
    first, *others = (f"| {' | '.join(map(str.ljust, line, widths))} |" for line in cells)
    return "\n".join([first, f"|{'---|' * len(widths)}", *others])


def _number(rounds: Sequence[Figures], figure: str, unit: float = 1) -> str:
    values = [value for each in rounds if (value := getattr(each, figure)) is not None]
    if not values:
        return _NONE
    middle = median(values) / unit
    return f"{middle:.0f}" if middle >= 100 or not middle else f"{middle:.{1 if middle >= 10 else 2}f}"


def _pair(row: Measured, figure: str, unit: float = 1) -> tuple[str, str]:
    return _number(row.middle.ours, figure, unit), _number(row.middle.base, figure, unit)


def _ratio(row: Measured) -> str:
    if row.ratio is None:
        return _NONE
    spread = f" ({min(row.ratios):.2f} to {max(row.ratios):.2f})" if len(row.ratios) > 1 else ""
    return f"{row.ratio:.2f}{spread}"


def _speed(row: Measured) -> Sequence[str]:
    pairs = [" / ".join(_pair(row, figure)) for figure in ("p50_ms", "cpu_us", "busiest_us")]
    return row.name, *_pair(row, "rate"), _ratio(row), *pairs


def _latency(row: Measured) -> Sequence[str]:
    pairs = [" / ".join(_pair(row, figure)) for figure in ("rate", "cpu_us", "busiest_us")]
    return row.name, *_pair(row, "p50_ms"), _ratio(row), *pairs


def _neighbours(row: Measured) -> Sequence[str]:
    heavy = [_number(row.middle.ours, each) for each in ("heavy_rate", "heavy_rate_alone", "heavy_errors")]
    return row.name, *_pair(row, "p50_ms"), _ratio(row), *heavy


def _idle(row: Measured) -> Sequence[str]:
    unit = 1e4 if row.figure == "cpu_us" else 1
    return row.name, *_pair(row, row.figure, unit), _ratio(row)


def _growth(row: Measured) -> Sequence[str]:
    return row.name, *_pair(row, "cpu_us"), _ratio(row)


def _learners(row: Measured) -> Sequence[str]:
    return row.name, *_pair(row, "voter_us"), _ratio(row), *_pair(row, "rate")


_SPEED_HEADER: Final = (
    "workload",
    "Assent, ops/s",
    "{peer}, ops/s",
    "ratio",
    "latency p50, ms",
    "servers' µs",
    "busiest thread's µs",
)
_LATENCY_FORM: Final = (
    ("latency at a fixed rate", "Assent, p50 ms", "{peer}, p50 ms", "ratio", "ops/s", *_SPEED_HEADER[-2:]),
    _latency,
)
_FORMS: Final[dict[str, tuple[Sequence[str], Callable[[Measured], Sequence[str]]]]] = {
    "idle": (("three idle hosts", "Assent", "{peer}", "ratio"), _idle),
    "proxy": (_SPEED_HEADER, _speed),
    "own": (_SPEED_HEADER, _speed),
    "neighbours": (
        (
            "the heavy user has",
            "quiet put, p50 ms",
            "base, p50 ms",
            "ratio",
            "heavy user's ops/s",
            "its ops/s alone",
            "its refusals",
        ),
        _neighbours,
    ),
    "growth": (("workload", "servers' µs, large", "servers' µs, small", "ratio"), _growth),
    "learners": (
        (
            "workload",
            "leader's µs with learners",
            "µs without",
            "ratio",
            "ops/s with learners",
            "ops/s without learners",
        ),
        _learners,
    ),
}
