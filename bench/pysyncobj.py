"""Compares puts with PySyncObj, a replicated object in Python: 256 outstanding puts, three nodes each.

`python -m bench.pysyncobj`. Assent runs `put 16x16` of the table: with clients, sessions, and a sync of the
disk on a quorum before each answer. PySyncObj's puts are calls in the leader's own process, without a
client, and it syncs nothing. So the comparison favours PySyncObj.

PySyncObj needs an interpreter that can import it: `$PYSYNCOBJ_PYTHON`, or one of `.venv*/bin/python` in the
clone. Without one, only Assent is measured. The exit code is 1 if Assent is less than 20 times as fast, or
if an operation failed.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import select
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from bench.compare_with_peers import Measure, Measured, Side, Workload, assent_side, measure_in_turns
from bench.harness import LATEST, Row, data_directory, end_orderly, exit_code, row, say, write_rows
from bench.machine_description import machine
from bench.peers import pysyncobj_load
from bench.peers.find_interpreter import find_interpreter
from bench.ports import free_ports

TARGET = 20.0
NODES = 3
WORK = Workload("put", 16, 16, 60_000)
PEER_SHARE = 10  # the peer makes a tenth of the puts: it takes that much longer for each
_ANSWER_SECONDS = pysyncobj_load.READY_SECONDS + pysyncobj_load.LOAD_SECONDS


class PySyncObjFailed(Exception):
    """A replica ended by itself, was silent for too long, or not exactly one of them leads."""


@dataclass(slots=True)
class PySyncObjResult:
    ops_per_second: float
    p50_ms: float
    p99_ms: float
    p999_ms: float
    errors: int


def find_pysyncobj() -> tuple[Path, str] | None:
    """Returns an interpreter that has it, and the version, such as "PySyncObj 0.3.17"."""
    found = find_interpreter("pysyncobj", "pysyncobj")
    return found and (found[0], f"PySyncObj {found[1]}")


def pysyncobj_side(python: Path) -> Side:
    @contextlib.contextmanager
    def side(directory: Path) -> Iterator[Measure]:
        addresses = [f"127.0.0.1:{port}" for port in free_ports(NODES)]
        with contextlib.ExitStack() as stack:
            replicas = []
            for place in range(NODES):
                words = [pysyncobj_load.__file__, *addresses[place:], *addresses[:place]]
                replica = subprocess.Popen(
                    [python, *words], text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE
                )
                replicas.append(stack.enter_context(replica))
                stack.callback(replica.kill)  # before it is waited for

            def measure(work: Workload) -> Measured:
                outstanding = work.connections * work.in_flight
                answers = ask(replicas, max(outstanding, work.total // PEER_SHARE), outstanding)
                return led(answers)

            yield measure

    return side


def ask(replicas: Sequence[subprocess.Popen[str]], puts: int, outstanding: int) -> list[str]:
    """Sends a line to each replica, and returns their answers."""
    for replica in replicas:
        assert replica.stdin is not None, "a replica without standard input"
        replica.stdin.write(f"{puts} {outstanding}\n")
        replica.stdin.flush()
    answers = []
    for replica in replicas:
        assert replica.stdout is not None, "a replica without standard output"
        if not select.select([replica.stdout], [], [], _ANSWER_SECONDS)[0]:
            raise PySyncObjFailed(f"a replica is silent for {_ANSWER_SECONDS} s")
        answers.append(replica.stdout.readline())
    return answers


def led(answers: Sequence[str]) -> PySyncObjResult:
    """Returns the leader's figures."""
    try:
        figures = [figure for answer in answers if (figure := json.loads(answer)) is not None]
    except ValueError:
        raise PySyncObjFailed("a replica ended by itself") from None
    if len(figures) != 1:
        raise PySyncObjFailed(f"{len(figures)} of {len(answers)} replicas say that they lead")
    return PySyncObjResult(**figures[0])


def rows_of(results: Mapping[str, Sequence[Measured]], peer: str | None) -> list[Row]:
    """Takes the results by side, and returns a row for each figure. Only the rate has a goal."""
    rows = []
    for metric, suffix, unit, target in (
        ("ops_per_second", "", "ops/s", TARGET),
        ("p50_ms", " p50", "ms", None),
        ("p99_ms", " p99", "ms", None),
    ):
        values = {
            side: median(getattr(each, metric) for each in measured) for side, measured in results.items()
        }
        rows.append(
            row(
                f"{WORK.name} beside PySyncObj{suffix}",
                values["assent"],
                unit,
                peer=peer,
                peer_value=values.get("pysyncobj"),
                target=target,
            )
        )
    return rows


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.pysyncobj")
    parser.add_argument("--rounds", type=int, default=5, help="runs of each side; the medians count")
    parser.add_argument("--scale", type=float, default=1.0, help="more or fewer operations than usual")
    parser.add_argument(
        "--directory", type=Path, help="where the nodes' data go while it runs (default: temporary)"
    )
    parser.add_argument("--output", type=Path, default=LATEST, help="rows as JSON")
    chosen = parser.parse_args(arguments)
    end_orderly()
    sides: dict[str, Side] = {"assent": assent_side}
    found = find_pysyncobj()
    if found is not None:
        sides["pysyncobj"] = pysyncobj_side(found[0])
    else:
        say("PySyncObj was not found, so there is nothing beside Assent: see bench/README.md")
    work = Workload(WORK.kind, WORK.connections, WORK.in_flight, max(100, int(WORK.total * chosen.scale)))
    with data_directory(chosen.directory) as directory:
        facts = machine(directory)
        measured = measure_in_turns(sides, [work], chosen.rounds, directory)
    results = {side: measured[side, work.name] for side in sides}
    rows = rows_of(results, found and found[1])
    write_rows(rows, chosen.output)
    print(f"{facts}\n256-byte values, medians of {chosen.rounds} rounds")
    for each in rows:
        peer = f"{each.peer_value:,.2f}" if each.peer_value is not None else "-"
        ratio = f"{each.ratio:.2f}" if each.ratio is not None else "-"
        print(f"{each.name:32} {each.value:12,.2f} {peer:>12} {each.unit:6} {ratio:>7}  {each.goal}".rstrip())
    errors = sum(each.errors for measured in results.values() for each in measured)
    if errors:
        print(f"{errors} operations failed")
    return 1 if errors else exit_code(rows)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
