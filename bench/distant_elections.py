"""Measures real nodes that are far apart: elections while the leader stands still, and after `kill -9`.

    python -m bench.distant_elections                          35 ms there and back
    python -m bench.distant_elections --round-trip-ms 125 --arguments="--election-timeout-ms 800"

Three nodes and a client run on this machine, each on a host with a network of its own. Only the links between
nodes are slow, so a put takes one round trip. The leader is stopped for 0.3 s, many times. Then it is killed,
many times, and the slowest put of that time counts. The exit code is 1 if a goal is missed, and 2 if this
machine allows no such hosts.
"""

import argparse
import re
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from itertools import permutations
from pathlib import Path
from statistics import median

from bench.harness import Row, data_directory, end_orderly, exit_code, row, say, write_rows
from bench.machine_description import machine
from tests.harness.process_cluster import ClusterFailed
from tests.lab.hosts import FOUNDS_UNASKED, Lab
from tests.lab.switch import Settings

PAUSES, PAUSE_SECONDS = 30, 0.3
KILLS = 20
ROUND_TRIP_MS, MEDIAN_LIMIT_MS = 35.0, 500.0  # the limit is for this distance, and shorter ones
NODES = ("n1", "n2", "n3")
CLIENT = "c1"
WAIT_SECONDS = 30.0
_POLL_SECONDS = 0.02
# After this time without an election, a pause has caused none. It is longer than any timeout.
_AFTERMATH_SECONDS = 2.0
_LEADER = re.compile(r"role=leader term=(\d+) leader=(\S+)")
_FOLLOWER = re.compile(r"role=follower term=\d+ leader=n")


class FarCluster:
    """Three nodes and a client that puts all the time. Owns their processes, below one directory."""

    def __init__(self, lab: Lab, directory: Path, round_trip_ms: float, arguments: Sequence[str]) -> None:
        self._lab = lab
        self._directory = directory
        self._arguments = arguments
        self._peers = ",".join(f"{name}=tcp://{lab.hosts[name].address}:7101" for name in NODES)
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        for source, target in permutations(NODES, 2):
            lab.switch.change(source, target, Settings(delay_seconds=round_trip_ms / 2000))
        for name in NODES:
            self.start(name)
        endpoints = [f"tcp://{lab.hosts[name].address}:7001" for name in NODES]
        command = [sys.executable, "-m", "bench.timed_put_client", *endpoints]
        lab.hosts[CLIENT].start(command, self._log(CLIENT))
        self.wait_for("puts", self.puts)

    def start(self, name: str) -> None:
        host = self._lab.hosts[name]
        flags = {
            "--name": name,
            "--data-dir": str(host.directory / "data"),
            "--cluster": self._peers,
            "--client": f"tcp://{host.address}:7001",
            "--watch": f"tcp://{host.address}:7201",
        }
        command = [*FOUNDS_UNASKED, sys.executable, "-m", "kvstore.cli", "node", "--insecure"]
        command += self._arguments
        command += [word for pair in flags.items() for word in pair]
        self._processes[name] = host.start(command, self._log(name))

    def leaders(self) -> dict[int, str]:
        """The leader of each term that had one, by the logs of the nodes."""
        found = {}
        for name in NODES:
            for term, leader in _LEADER.findall(self._log(name).read_text()):
                found[int(term)] = leader
        return dict(sorted(found.items()))

    def puts(self) -> list[tuple[float, float]]:
        """When each put began and ended."""
        return puts_in(self._log(CLIENT).read_text())

    def pause_leader(self) -> bool:
        """Stops the leader for a moment. Returns whether that caused an election."""
        before = self.leaders()
        process = self._processes[before[max(before)]]
        process.send_signal(signal.SIGSTOP)
        time.sleep(PAUSE_SECONDS)
        process.send_signal(signal.SIGCONT)
        time.sleep(_AFTERMATH_SECONDS)
        return self.leaders() != before

    def kill_leader(self) -> float:
        """Kills the leader and starts it again. Returns the seconds until the next put was acknowledged."""
        leaders = self.leaders()
        name = leaders[max(leaders)]
        killed_at = time.monotonic()
        self._processes[name].kill()
        self._processes[name].wait()
        self.wait_for("a new leader", lambda: self.leaders() != leaders)
        led_at = time.monotonic()
        self.wait_for("a put", lambda: self.puts()[-1][0] > led_at)
        outage = max(ended - max(began, killed_at) for began, ended in self.puts() if ended > killed_at)
        told = len(_FOLLOWER.findall(self._log(name).read_text()))
        self.start(name)
        self.wait_for(f"{name} to follow", lambda: len(_FOLLOWER.findall(self._log(name).read_text())) > told)
        time.sleep(_AFTERMATH_SECONDS)
        return outage

    def wait_for(self, what: str, is_there: Callable[[], object]) -> None:
        deadline = time.monotonic() + WAIT_SECONDS
        while not is_there():
            if time.monotonic() > deadline:
                raise ClusterFailed(f"waited {WAIT_SECONDS} s for {what}, in vain; logs in {self._directory}")
            time.sleep(_POLL_SECONDS)

    def _log(self, name: str) -> Path:
        return self._directory / f"{name}.log"


def puts_in(output: str) -> list[tuple[float, float]]:
    """Reads the times of puts. The client's log is in the same file, and the last line may be unfinished."""
    pairs = re.findall(r"^([\d.]+) ([\d.]+)\n", output, re.MULTILINE)
    return [(float(began), float(ended)) for began, ended in pairs]


def rows_of(elections: int, pauses: int, outages: Sequence[float], round_trip_ms: float) -> list[Row]:
    name = f"{round_trip_ms:g} ms apart"
    limit = MEDIAN_LIMIT_MS if round_trip_ms <= ROUND_TRIP_MS else None
    return [
        row(f"{name}, elections in {pauses} pauses", elections, "elections", limit=0.0),
        row(f"{name}, failover median", 1e3 * median(outages), "ms", limit=limit),
        row(f"{name}, failover max", 1e3 * max(outages), "ms"),
    ]


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.distant_elections")
    parser.add_argument("--round-trip-ms", type=float, default=ROUND_TRIP_MS, help="between two nodes")
    parser.add_argument("--pauses", type=int, default=PAUSES)
    parser.add_argument("--kills", type=int, default=KILLS)
    parser.add_argument("--arguments", default="", help="more arguments for each node")
    parser.add_argument("--directory", type=Path, help="where the nodes' data go (default: temporary)")
    chosen = parser.parse_args(arguments)
    end_orderly()
    with data_directory(chosen.directory) as directory:
        facts = machine(directory)
        with Lab(directory / "hosts", [*NODES, CLIENT]) as lab:
            if not lab.is_isolated:
                print(f"no links can be slow here: {lab.reason}", file=sys.stderr)
                return 2
            cluster = FarCluster(lab, directory, chosen.round_trip_ms, shlex.split(chosen.arguments))
            elections, outages = 0, []
            for number in range(chosen.pauses):
                elections += cluster.pause_leader()
                say(f"pause {number + 1}/{chosen.pauses}: {elections} elections so far")
            for number in range(chosen.kills):
                outages.append(cluster.kill_leader())
                say(f"kill {number + 1}/{chosen.kills}: {1e3 * outages[-1]:.0f} ms")
    rows = rows_of(elections, chosen.pauses, outages, chosen.round_trip_ms)
    write_rows(rows)
    print(facts)
    for each in rows:
        print(f"{each.name}: {each.value:.0f} {each.unit}  {each.goal}".rstrip())
    return exit_code(rows)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
