"""Measures how long a snapshot takes to reach a distant node, or a distant backup, for Assent and etcd.

    python -m bench.catch_up                          35 ms there and back, 90 MiB
    python -m bench.catch_up --round-trip-ms 125 --rounds 3

Four nodes and a client run on this machine, each on a host with a network of its own. The client writes all
keys while one member is away, and the other two drop that part of their log. Then the links between nodes are
slow, and the third member is started, or a new one. The time includes the start of the process, and ends when
the node has the last key in its own state. For a backup, the client is as far away as the nodes, and the time
is that of `assent snapshot save` or `etcdctl snapshot save`.

Assent and etcd take turns, each time with a copy of the same data. Without etcd's binary only Assent is
measured. The exit code is 1 if a goal is missed, and 2 if this machine allows no such hosts.
"""

import argparse
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from itertools import permutations
from pathlib import Path
from statistics import median

from bench.harness import Row, data_directory, end_orderly, exit_code, keep_bytecode, row, say, write_rows
from bench.machine_description import machine
from bench.peers.etcd_cluster import etcd_version, find_etcd
from tests.harness.process_cluster import ClusterFailed
from tests.lab.hosts import FOUNDS_UNASKED, Lab
from tests.lab.switch import Settings

ROUND_TRIP_MS = 35.0
KEYS, VALUE_BYTES = 90_000, 1024
ROUNDS = 5
PRESENT = ("n1", "n2")
AWAY = "n3"
NEW = "n4"
CLIENT = "c1"
CASES = {"new member": NEW, "member that was away": AWAY, "snapshot save": CLIENT}
MEMBERS = (*PRESENT, AWAY)
NODES = (*MEMBERS, NEW)
WAIT_SECONDS = 300.0
_ASSENT = [sys.executable, "-m", "kvstore.cli"]
_POLL_SECONDS = 0.02
_SETTLE_SECONDS = 2.0  # between the start of the others and that of the node


class Site:
    """A cluster of Assent, or of etcd if there is its binary, and its client. Owned by one lab."""

    def __init__(self, lab: Lab, directory: Path, etcd: Path | None) -> None:
        self._lab = lab
        self._directory = directory
        self._etcd = etcd
        scheme = "http" if etcd else "tcp"
        self._peers = {name: f"{scheme}://{lab.hosts[name].address}:7101" for name in NODES}
        self._clients = {name: f"{scheme}://{lab.hosts[name].address}:7001" for name in NODES}
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self._tasks = 0  # that the client was given

    def start(self, name: str) -> None:
        flags = self._etcd_flags(name) if self._etcd else self._assent_flags(name)
        program = [str(self._etcd)] if self._etcd else [*FOUNDS_UNASKED, *_ASSENT, "node"]
        command = [*program, *(f"{flag}={value}" for flag, value in flags.items())]
        command += [] if self._etcd else ["--insecure"]
        self._processes[name] = self._lab.hosts[name].start(command, self._directory / f"{name}.log")

    def _assent_flags(self, name: str) -> dict[str, str]:
        members = {"--cluster": self._known_to(name)} if name != NEW else {"--join": self._clients["n1"]}
        return {
            "--name": name,
            "--data-dir": str(self._directory / name),
            "--peer": self._peers[name],
            "--client": self._clients[name],
            "--watch": f"tcp://{self._lab.hosts[name].address}:7201",
            **members,
        }

    def _etcd_flags(self, name: str) -> dict[str, str]:
        return {
            "--name": name,
            "--data-dir": str(self._directory / name),
            "--listen-client-urls": self._clients[name],
            "--advertise-client-urls": self._clients[name],
            "--listen-peer-urls": self._peers[name],
            "--initial-advertise-peer-urls": self._peers[name],
            "--initial-cluster": self._known_to(name),
            "--initial-cluster-state": "existing" if name == NEW else "new",
            "--snapshot-count": "100",  # transactions; it drops the log before a snapshot
            "--strict-reconfig-check": "false",  # a member is added while another one is away
        }

    def _known_to(self, name: str) -> str:
        return ",".join(f"{each}={self._peers[each]}" for each in dict.fromkeys((*MEMBERS, name)))

    def stop(self, *names: str) -> None:
        for name in names:
            process = self._processes.pop(name)
            process.terminate()
            process.wait(WAIT_SECONDS)

    def fill(self, keys: int, value_bytes: int, names: Sequence[str]) -> None:
        """Returns when all keys are written, and these nodes have dropped the log before their snapshots."""
        self._tell_client("fill", str(keys), str(value_bytes), *(self._clients[name] for name in names))

    def seconds_to_start(self, name: str, keys: int) -> float:
        """Starts a node. Returns how long it takes until the node has the last of these keys."""
        is_new = name == NEW
        if is_new and self._etcd:
            self._tell_client("add", self._peers[name], self._clients["n1"])
        joins = (name, self._peers[name], self._clients["n1"]) if is_new and not self._etcd else ()
        return self.seconds_until_it_has(name, keys, lambda: self.start(name), *joins)

    def seconds_to_save(self) -> float:
        """Returns how long the command line takes to save a snapshot on the client's host."""
        program = [str(self._etcd.with_name("etcdctl"))] if self._etcd else _ASSENT
        file, log = self._directory / "backup", self._directory / f"{CLIENT}-save.log"
        command = [*program, f"--endpoints={self._clients['n1']}", "snapshot", "save", str(file)]
        begun = time.monotonic()
        _wait_for(self._lab.hosts[CLIENT].start(command, log), log)
        return time.monotonic() - begun

    def seconds_until_it_has(self, name: str, keys: int, act: Callable[[], None], *joins: str) -> float:
        """Calls `act`. Returns how long after that the node has the last of these keys."""
        process, log = self._start_client("wait", str(keys), self._clients[name], *joins)
        deadline = time.monotonic() + WAIT_SECONDS
        while "ready" not in log.read_text():
            if process.poll() is not None or time.monotonic() > deadline:
                raise ClusterFailed(f"the client does not begin: {log.read_text()}")
            time.sleep(_POLL_SECONDS)
        begun = time.monotonic()
        act()
        _wait_for(process, log)
        return float(log.read_text().split()[-1]) - begun

    def _tell_client(self, task: str, *words: str) -> None:
        _wait_for(*self._start_client(task, *words))

    def _start_client(self, task: str, *words: str) -> tuple[subprocess.Popen[bytes], Path]:
        self._tasks += 1
        log = self._directory / f"{CLIENT}-{self._tasks}-{task}.log"
        product = "etcd" if self._etcd else "assent"
        command = [sys.executable, "-m", "bench.catch_up_client", product, task, *words]
        return self._lab.hosts[CLIENT].start(command, log), log


def _wait_for(client: subprocess.Popen[bytes], log: Path) -> None:
    if client.wait(WAIT_SECONDS):
        raise ClusterFailed(f"the client failed: {log.read_text()}")


def prepare(directory: Path, etcd: Path | None, keys: int, value_bytes: int) -> None:
    """Makes the data of three members, of which one has missed all keys."""
    with Lab(directory / "hosts", [*NODES, CLIENT], isolated=True) as lab:
        site = Site(lab, directory, etcd)
        for name in MEMBERS:
            site.start(name)
        site.fill(1, 1, PRESENT)
        site.seconds_until_it_has(AWAY, 1, lambda: None)
        site.stop(AWAY)
        site.fill(keys, value_bytes, PRESENT)
        site.stop(*PRESENT)


def seconds_to_catch_up(
    name: str, prepared: Path, directory: Path, etcd: Path | None, keys: int, round_trip_ms: float
) -> float:
    """Starts a cluster with a copy of the data. Returns how long the host `name` needs to get all keys."""
    directory.mkdir()
    for member in MEMBERS:
        shutil.copytree(prepared / member, directory / member)
    with Lab(directory / "hosts", [*NODES, CLIENT], isolated=True) as lab:
        site = Site(lab, directory, etcd)
        for member in PRESENT:
            site.start(member)
        for member in PRESENT:
            site.seconds_until_it_has(member, keys, lambda: None)
        time.sleep(_SETTLE_SECONDS)
        for source, target in permutations({*NODES, name}, 2):
            lab.switch.change(source, target, Settings(delay_seconds=round_trip_ms / 2000))
        return site.seconds_to_save() if name == CLIENT else site.seconds_to_start(name, keys)


def row_of(
    case: str, ours: Sequence[float], theirs: Sequence[float], peer: str | None, round_trip_ms: float
) -> Row:
    peer_value = median(theirs) if theirs else None
    name = f"{case}, {round_trip_ms:g} ms apart"
    return row(name, median(ours), "s", peer=peer, peer_value=peer_value, target=1.0)


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.catch_up")
    parser.add_argument("--round-trip-ms", type=float, default=ROUND_TRIP_MS, help="between two nodes")
    parser.add_argument("--keys", type=int, default=KEYS)
    parser.add_argument("--value-size", type=int, default=VALUE_BYTES)
    parser.add_argument("--rounds", type=int, default=ROUNDS)
    parser.add_argument("--without-etcd", action="store_true")
    parser.add_argument("--directory", type=Path, help="where the nodes' data go (default: temporary)")
    chosen = parser.parse_args(arguments)
    end_orderly()
    keep_bytecode()
    etcd = None if chosen.without_etcd else find_etcd()
    products = {"assent": None, "etcd": etcd} if etcd else {"assent": None}
    seconds = {(case, product): list[float]() for case in CASES for product in products}
    with data_directory(chosen.directory) as directory:
        facts = machine(directory)
        with Lab(directory / "trial", [CLIENT]) as lab:
            if not lab.is_isolated:
                print(f"no links can be slow here: {lab.reason}", file=sys.stderr)
                return 2
        for product, binary in products.items():
            prepare(directory / product, binary, chosen.keys, chosen.value_size)
        for number in range(chosen.rounds):
            for (case, product), found in seconds.items():
                place = directory / f"{number}-{product}-{CASES[case]}"
                options = place, products[product], chosen.keys, chosen.round_trip_ms
                found.append(seconds_to_catch_up(CASES[case], directory / product, *options))
                shutil.rmtree(place)
                say(f"round {number + 1}/{chosen.rounds}, {product}, {case}: {found[-1]:.2f} s")
    peer = etcd_version(etcd) if etcd else None
    rows = [
        row_of(case, seconds[case, "assent"], seconds.get((case, "etcd"), []), peer, chosen.round_trip_ms)
        for case in CASES
    ]
    write_rows(rows)
    print(f"{facts}\n{chosen.keys:,} keys of {chosen.value_size} bytes, median of {chosen.rounds} rounds")
    for each in rows:
        beside = f", {each.peer} {each.peer_value:.2f} s, ratio {each.ratio:.2f}" if each.ratio else ""
        print(f"{each.name}: {each.value:.2f} s{beside}  {each.goal}".rstrip())
    return exit_code(rows)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
