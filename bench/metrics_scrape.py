"""Measures what it costs to collect metrics.

`python -m bench.metrics_scrape`. Three nodes run with `assent http` beside each, as `make run` has them.
Every second the metrics of all three are collected, as Prometheus does. The figure is the processor time of
all six processes, beyond what they take without that. Both are measured in turns, because a machine is not
equally fast all the time.

The exit code is 1 if this takes more than `MAX_PERCENT` of one core.
"""

import argparse
import sys
import time
from collections.abc import Sequence
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from statistics import median

import psutil

from bench.harness import LATEST, Row, data_directory, end_orderly, exit_code, row, say, write_rows
from bench.machine_description import machine
from kvstore.client import Client
from kvstore.testing.ports import free_ports
from tests.harness.process_cluster import ProcessCluster

SECONDS = 10.0  # of each turn
TURNS = 5
MAX_PERCENT = 5.0
PERIOD_SECONDS = 1.0
UNIT = "% of a core"


class ObservedCluster(ProcessCluster):
    """Each node has `assent http` beside it."""

    def __init__(self, directory: Path, size: int = 3) -> None:
        super().__init__(directory, size)
        self.pages = {
            name: f"127.0.0.1:{port}" for name, port in zip(self.names, free_ports(size), strict=True)
        }

    def start(self, name: str) -> None:
        self.arguments = ["--http", self.pages[name]]
        super().start(name)

    def wait_for_pages(self) -> None:
        for address in self.pages.values():
            self.wait_for(f"http://{address}", partial(_answers, address))

    def all_cpu_seconds(self) -> tuple[float, float]:
        """Returns the processor time of all nodes, and that of the processes beside them."""
        nodes = [psutil.Process(self.pid(name)) for name in self.names]
        others = [child for node in nodes for child in node.children()]
        nodes_seconds, others_seconds = (
            sum(sum(process.cpu_times()[:2]) for process in processes) for processes in (nodes, others)
        )
        return nodes_seconds, others_seconds


def _answers(address: str) -> bool:
    connection = HTTPConnection(address, timeout=1.0)
    try:
        connection.request("GET", "/readyz")
        return connection.getresponse().status == 200
    except OSError:
        return False
    finally:
        connection.close()


def percent_of_a_core(
    cluster: ObservedCluster, seconds: float, scraped: Sequence[str]
) -> tuple[float, float]:
    """The processor time of nodes and other processes for a while, in which these addresses are asked."""
    connections = [HTTPConnection(address, timeout=10.0) for address in scraped]
    before, began = cluster.all_cpu_seconds(), time.monotonic()
    for number in range(round(seconds / PERIOD_SECONDS)):
        for connection in connections:
            connection.request("GET", "/metrics")
            text = connection.getresponse().read()
            assert b"assent_up 1.0\n" in text, text[:200]
        time.sleep(max(0.0, began + (number + 1) * PERIOD_SECONDS - time.monotonic()))
    after, lasted = cluster.all_cpu_seconds(), time.monotonic() - began
    for connection in connections:
        connection.close()
    nodes, others = (100 * (late - early) / lasted for early, late in zip(before, after, strict=True))
    return nodes, others


def rows_of(quiet: Sequence[tuple[float, float]], scraped: Sequence[tuple[float, float]]) -> list[Row]:
    more = [
        (with_it[0] - without[0], with_it[1] - without[1])
        for without, with_it in zip(quiet, scraped, strict=True)
    ]
    return [
        row("scrape", median(nodes + others for nodes, others in more), UNIT, limit=MAX_PERCENT),
        row("scrape, nodes alone", median(nodes for nodes, _ in more), UNIT),
        row("three idle assent http", median(others for _, others in quiet), UNIT),
    ]


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m bench.metrics_scrape", description=__doc__.partition("\n")[0] if __doc__ else ""
    )
    parser.add_argument("--seconds", type=float, default=SECONDS, help="of each turn (default 10)")
    parser.add_argument("--turns", type=int, default=TURNS, help="of each kind (default 5)")
    parser.add_argument("--directory", type=Path, help="where the nodes' data go (default: temporary)")
    parser.add_argument(
        "--output", type=Path, default=LATEST, help="rows as JSON (default bench/results/latest.json)"
    )
    chosen = parser.parse_args(arguments)
    end_orderly()
    quiet, scraped = [], []
    with data_directory(chosen.directory) as directory, ObservedCluster(directory / "nodes") as cluster:
        facts = machine(directory)
        cluster.wait_for_pages()
        with Client(cluster.endpoints) as client:  # so that all series have values
            for number in range(100):
                client.put(f"/{number}", "value")
                client.get(f"/{number}")
        for _ in range(chosen.turns):
            quiet.append(percent_of_a_core(cluster, chosen.seconds, []))
            scraped.append(percent_of_a_core(cluster, chosen.seconds, list(cluster.pages.values())))
            say(f"without {sum(quiet[-1]):.2f}, with {sum(scraped[-1]):.2f} {UNIT}")
    rows = rows_of(quiet, scraped)
    write_rows(rows, chosen.output)
    print(f"{facts}\nprocessor time while metrics are collected each second, beyond that without")
    for each in rows:
        print(f"{each.name:24} {each.value:8.2f} {each.unit:12} {each.goal}")
    return exit_code(rows)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
