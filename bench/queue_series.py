"""Measures what the series of queues cost three nodes, whose `/metrics` are all scraped each 15 s.

Run as `python -m bench.queue_series`. Each state of the store is measured with and without scrapes. The exit
code is 1 if the scrapes take more than `MAX_PERCENT` of one core, or a turn more than `MAX_TURN_SECONDS`.
"""

import argparse
import os
import re
import sys
import time
from http.client import HTTPConnection
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.harness import end_orderly, say
from bench.large.logs import Logs
from bench.metrics_scrape import ObservedCluster
from kvstore.client import Client, Operation
from kvstore.recipes import Queue

MAX_PERCENT = 2.0
MAX_TURN_SECONDS = 0.1
LOGGED_SECONDS = 0.01
PERIOD_SECONDS = 15
BATCH = 125
QUEUE = "/django/default/queues/default"


class Cluster(ObservedCluster):
    def module_of(self, name: str) -> str:
        return "bench.large.timed_node"

    def scrape(self) -> str:
        text = ""
        for address in self.pages.values():
            connection = HTTPConnection(address, timeout=10.0)
            connection.request("GET", "/metrics")
            text += connection.getresponse().read().decode()
            connection.close()
        return text

    def percents(self, periods: int, *, scrapes: bool) -> tuple[float, float, float]:
        """Returns the share of a core of the nodes and of their servers, and the highest age of counts."""
        before, began, age = self.all_cpu_seconds(), time.monotonic(), 0.0
        for number in range(1, periods + 1):
            if scrapes:
                age = max(age, *map(float, re.findall(r'\{of="counts"\} (\S+)', self.scrape())))
            time.sleep(max(0.0, began + number * PERIOD_SECONDS - time.monotonic()))
        after, lasted = self.all_cpu_seconds(), time.monotonic() - began
        return 100 * (after[0] - before[0]) / lasted, 100 * (after[1] - before[1]) / lasted, age

    def measure(self, name: str, waiting: int, periods: int) -> bool:
        line = f'assent_queue_jobs{{name="{QUEUE}",state="waiting"}} {waiting}.0'
        time.sleep(PERIOD_SECONDS)  # for snapshots to end
        quiet = self.percents(2, scrapes=False)
        began_at = time.time()
        while self.scrape().count(line) < len(self.pages):
            assert time.time() < began_at + 120, f"no server shows {line}"
            time.sleep(1)
        time.sleep(PERIOD_SECONDS)
        nodes, servers, age = self.percents(periods, scrapes=True)
        turns = Logs.parse({each: self.log(each).read_text() for each in self.names}).turns
        turn = max((it.processor_seconds for it in turns if it.ended_at >= began_at), default=LOGGED_SECONDS)
        say(
            f"{name}: nodes {nodes - quiet[0]:.2f} % of a core, servers {servers - quiet[1]:.2f} %, "
            f"no turn above {turn:.3f} s of processor time, counts up to {age:.0f} s old"
        )
        return nodes - quiet[0] < MAX_PERCENT and turn < MAX_TURN_SECONDS


def results(count: int) -> list[Operation]:
    return [Operation.put(f"/django/default/results/{os.urandom(16).hex()}", "{}") for _ in range(count)]


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.queue_series")
    parser.add_argument("--jobs", type=int, default=100_000, help=f"a multiple of {BATCH}")
    parser.add_argument("--keys", type=int, default=1_000_000, help="other keys, for the second state")
    parser.add_argument("--periods", type=int, default=6, help="how many scrapes are measured")
    parser.add_argument("--retried", action="store_true", help="jobs that were moved, so all names are read")
    chosen = parser.parse_args()
    end_orderly()
    os.environ["LOGGED_TURN_SECONDS"] = str(LOGGED_SECONDS)
    with (
        TemporaryDirectory() as directory,
        Cluster(Path(directory)) as cluster,
        Client(cluster.endpoints, timeout_seconds=60) as client,
    ):
        cluster.wait_for_pages()
        for first in range(0, chosen.jobs, BATCH):
            if chosen.retried:
                keys = (f"{QUEUE}/jobs/100-{0:016x}-0000-{first + at:016x}" for at in range(BATCH))
                client.txn().then(*(Operation.put(key, bytes(200)) for key in keys)).commit()
            else:
                Queue(client, QUEUE).put(*[bytes(200)] * BATCH)
        is_met = cluster.measure(f"{chosen.jobs} jobs", chosen.jobs, chosen.periods)
        for _ in range(0, chosen.keys, 40 * 50):
            client.txn().then(*(Operation.nested(then=results(50)) for _ in range(40))).commit()
        if chosen.keys:
            is_met &= cluster.measure(f"and {chosen.keys} keys", chosen.jobs, chosen.periods)
    return int(not is_met)


if __name__ == "__main__":
    sys.exit(main())
