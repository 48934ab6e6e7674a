"""Measures what each layer of a put costs by itself, to show which one became slower.

`python -m bench.layers`. Everything runs in one thread, without a cluster, with the classes of a node. A
figure is in microseconds for one put or entry, also where many are handled together. For `mailbox` it is for
one message or one turn. After a lap that does not count, each layer has `--repeat` laps. The median is the
usual cost, and the least is the cost when nothing else is running. Processor time is measured, except for the
syncs of `wal`, which wait for the disk.

The layers do not add up to a put. In a cluster, three nodes append and apply it, frames pass through sockets,
and the load decides how many puts are handled together.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence
from pathlib import Path

from bench.harness import LATEST, Row, data_directory, end_orderly, exit_code, row, say, write_rows
from bench.layers import applying, codec, core, gateway, mailbox, wal
from bench.layers.timing import Cost, Layer, cost
from bench.machine_description import machine

LAYERS: list[Layer] = [
    layer for module in (codec, gateway, mailbox, core, wal, applying) for layer in module.LAYERS
]


def rows_of(costs: Sequence[Cost]) -> list[Row]:
    """Returns two rows for each layer: its median and its least."""
    return [
        each
        for found in costs
        for each in (
            row(f"layer {found.name}", found.median, "µs"),
            row(f"layer {found.name}, least", found.least, "µs"),
        )
    ]


def table(costs: Sequence[Cost]) -> str:
    lines = [f"{'layer':44}{'median':>10}{'least':>10}  µs"]
    lines += [f"{each.name:44}{each.median:>10.2f}{each.least:>10.2f}" for each in costs]
    return "\n".join(lines)


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m bench.layers", description=__doc__.partition("\n")[0] if __doc__ else ""
    )
    parser.add_argument("--only", default="", help="layers whose name begins so, such as log or 'codec req'")
    parser.add_argument("--repeat", type=int, default=7, help="laps of each layer (default 7)")
    parser.add_argument("--scale", type=float, default=1.0, help="more or fewer operations than usual")
    parser.add_argument("--directory", type=Path, help="where the log is written (default: temporary)")
    parser.add_argument(
        "--output", type=Path, default=LATEST, help="rows as JSON (default bench/results/latest.json)"
    )
    chosen = parser.parse_args(arguments)
    end_orderly()
    layers = [layer for layer in LAYERS if layer.name.startswith(chosen.only)]
    if not layers or chosen.repeat < 1:
        parser.error("nothing to measure")
    costs = []
    with data_directory(chosen.directory) as directory:
        facts = machine(directory)
        for number, layer in enumerate(layers):
            found = cost(layer, directory / str(number), repeat=chosen.repeat, scale=chosen.scale)
            say(f"{found.name}: {' '.join(f'{each:.2f}' for each in found.microseconds)} µs")
            costs.append(found)
    rows = rows_of(costs)
    write_rows(rows, chosen.output)
    print(f"{facts}\n{table(costs)}")
    return exit_code(rows)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
