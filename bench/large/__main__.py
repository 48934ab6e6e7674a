"""Measures stores of gigabytes on three nodes of the loopback interface, beside etcd.

`python -m bench.large`. Both are loaded through etcd's Go client: 32 callers fill the store, and 8 overwrite
a third of it. Then a follower is killed and started, a backup is saved, a node of Assent is rebuilt on an
empty disk, and nine tenths of the keys are deleted and compacted. A run needs 12 GiB of memory and 40 GiB of
disk. The exit code is 1 if a goal is missed.

A turn is long if it takes over 0.1 s of processor time. The cause of each election is printed, and the nodes'
logs stay in build/large/.

`--short --shapes 1k 40k 400k --scales 0.1` shows only writes and backups, with stores of 200 MiB.
"""

import argparse
import contextlib
import shutil
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from statistics import mean

from bench.deployed.programs import Missing, go_load, newest_etcd
from bench.harness import Row, data_directory, end_orderly, exit_code, keep_bytecode, row, say, write_rows
from bench.large.run import SHAPES, Shape, live
from bench.large.sides import Assent, Etcd
from bench.machine_description import machine
from bench.peers.etcd_cluster import EtcdFailed, etcd_version
from tests.harness.process_cluster import ROOT, ClusterFailed

RESULTS = ROOT / "bench" / "results" / "large.json"
LOGS = ROOT / "build" / "large"
UNITS = {
    "puts of 32 callers": "puts/s",
    "puts of 8 callers": "puts/s",
    "longest put": "ms",
    "written": "MiB",
    "memory": "MiB",
    "memory for a byte": "bytes",
    "restart": "s",
    "restart's processor time": "s",
    "backup": "s",
    "rebuild": "s",
    "deletion": "s",
    "memory after deletion": "MiB",
    "elections": "elections",
    "long turns of a leader": "turns",
    "long turns of other nodes": "turns",
}
# For the whole store of 10 KiB values: ratios to etcd, and limits.
TARGETS = {"puts of 32 callers": 1.0, "puts of 8 callers": 0.9, "written": 1.5, "restart": 1.0, "backup": 1.0}
# For the whole stores of 1, 40 and 400 KiB: ratios to etcd.
WRITE_TARGETS = {"puts of 8 callers": 0.9, "written": 1.3, "backup": 1.0}
LIMITS = {"memory for a byte": 1.25, "elections": 0, "long turns of a leader": 0}

Runs = Sequence[Mapping[str, float]]


def table(rows: Sequence[Row]) -> Iterator[str]:
    """Returns a Markdown table. Its columns are padded, to be readable in a terminal, too."""
    cells = [("figure", "Assent", "beside it", "ratio"), *map(_cells, rows)]
    widths = [max(map(len, column)) for column in zip(*cells, strict=True)]
    for number, line in enumerate(cells):
        yield f"| {' | '.join(map(str.ljust, line, widths))} |"
        if number == 0:
            yield f"|{'---|' * len(widths)}"


def _cells(row: Row) -> tuple[str, ...]:
    peers = "" if row.peer is None or row.peer_value is None else f"{_short(row.peer_value)} {row.peer}"
    ratio = f"{row.value / row.peer_value:.2f}" if row.peer_value else ""
    return row.name, f"{_short(row.value)} {row.unit}", peers, ratio


def _short(value: float) -> str:
    """Rounds to a whole number from 100 on, and to two places below."""
    return f"{value:,.0f}" if value >= 100 or value == int(value) else f"{value:.2f}"


def rows_of(shape: Shape, ours: Runs, theirs: Runs, peer: str | None) -> list[Row]:
    """The means of the runs."""
    targets, limits = (TARGETS, LIMITS) if shape == SHAPES["objects"] else ({}, {"elections": 0})
    if shape.is_for_writes and shape in SHAPES.values():
        targets = WRITE_TARGETS
    return [
        row(
            f"{shape.keys:,} of {shape.name}: {name}",
            mean(run[name] for run in ours),
            unit,
            peer=peer if theirs and name in theirs[0] else None,
            peer_value=mean(run[name] for run in theirs) if theirs and name in theirs[0] else None,
            target=targets.get(name),
            limit=limits.get(name),
        )
        for name, unit in UNITS.items()
        if name in ours[0]
    ]


@contextlib.contextmanager
def keeping_logs(below: Path | None, kept: Path) -> Iterator[Path]:
    """Yields a directory for a cluster. Its logs are copied to `kept` at the end, also after a failure."""
    kept.mkdir(parents=True, exist_ok=True)
    with data_directory(below) as directory:
        try:
            yield directory
        finally:
            for log in directory.glob("*.log"):
                shutil.copy(log, kept)
            say(f"The logs are in {kept}")


def measure(shape: Shape, options: argparse.Namespace, load: Path, etcd: Path | None) -> list[Row]:
    ours, theirs = [], []
    for number in range(1, options.runs + 1):
        logs = options.logs / f"{shape.keys}-of-{shape.name.replace(' ', '-')}-run-{number}"
        with (
            keeping_logs(options.directory, logs / "assent") as directory,
            Assent(directory, options.checkout) as assent,
        ):
            ours.append(live(assent, shape, load, directory, is_short=options.short))
        if etcd is not None:
            with keeping_logs(options.directory, logs / "etcd") as directory:
                peer = Etcd(etcd, directory, load)
                with peer:
                    theirs.append(live(peer, shape, load, directory, is_short=options.short))
    return rows_of(shape, ours, theirs, None if etcd is None else etcd_version(etcd))


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.large", description=__doc__)
    parser.add_argument("--shapes", nargs="+", choices=SHAPES, default=list(SHAPES))
    parser.add_argument("--scales", nargs="+", type=float, default=[0.1, 1.0], help="parts of the keys")
    parser.add_argument("--runs", type=int, default=1)
    parser.add_argument("--short", action="store_true", help="only the writes and the backup")
    parser.add_argument("--no-etcd", action="store_true")
    parser.add_argument("--checkout", type=Path, default=ROOT, help="another clone, whose nodes are measured")
    parser.add_argument("--directory", type=Path, help="chooses the disk")
    parser.add_argument("--logs", type=Path, default=LOGS, help="where the nodes' logs are kept")
    parser.add_argument("--results", type=Path, default=RESULTS)
    options = parser.parse_args(arguments)
    end_orderly()
    keep_bytecode()
    etcd = None if options.no_etcd else newest_etcd()
    if etcd is None and not options.no_etcd:
        say("etcd is left out, since none was found: `make newest-etcd` fetches one")
    rows: list[Row] = []
    try:
        load = go_load(Path(__file__).with_name("fill.go"))
        for name in options.shapes:
            for scale in options.scales:
                rows += measure(SHAPES[name].scaled(scale), options, load, etcd)
                write_rows(rows, options.results)
    except (Missing, ClusterFailed, EtcdFailed) as error:
        say(str(error))
        return 2
    print(*table(rows), "", machine(options.directory or Path(tempfile.gettempdir())), sep="\n")
    return exit_code(rows)


if __name__ == "__main__":
    sys.exit(main())
