"""Measures how long a cluster has no leader: from `kill -9` to the next acknowledged put, many times.

`python -m bench.failover --kills 20`. One client of the library, with its defaults and all endpoints, puts
one key after the other. The leader's process is killed between two puts. Before the next kill, it is
started again and catches up.

With `--clean`, the leader gets SIGTERM and may hand over. The slowest put during that time counts. With
`--etcd`, etcd is killed as well, and each of its nodes in turn is asked through its JSON interface. The
exit code is 1 if the median is above its limit.
"""

import argparse
import sys
import time
from collections.abc import Callable, Sequence
from itertools import count, cycle
from pathlib import Path
from statistics import median

from bench.harness import data_directory, end_orderly, say
from bench.machine_description import machine
from bench.peers.etcd_cluster import EtcdCluster, EtcdFailed, etcd_version, find_etcd, put_once
from kvstore.client import Client
from tests.harness.process_cluster import ProcessCluster

KILLS = 20
MEDIAN_LIMIT_MS = 350.0
CLEAN_MEDIAN_LIMIT_MS = 100.0
PUT_SECONDS = 15.0
RECOVERY_SECONDS = 30.0
_SETTLE_SECONDS = 1.0
_AFTERMATH_SECONDS = 0.3
_ETCD_TRY_SECONDS = 0.1  # a put that a node took while there was no leader is lost, so it is soon asked again


def assent_outages(kills: int, directory: Path, *, is_clean: bool) -> list[float]:
    """Returns the seconds of each outage."""
    outages = []
    with (
        ProcessCluster(directory) as cluster,
        Client(cluster.endpoints, timeout_seconds=PUT_SECONDS) as client,
    ):
        for number in range(kills):
            client.put(b"/bench/failover", b"before %d" % number)
            leader = cluster.wait_for_leader(RECOVERY_SECONDS)
            outages.append((_stop if is_clean else _kill)(cluster, leader, client))
            say(f"{number + 1}/{kills}: {1e3 * outages[-1]:.1f} ms")
            cluster.start(leader)
            cluster.wait_until_caught_up(leader, RECOVERY_SECONDS)
            cluster.wait_for_leader(RECOVERY_SECONDS)
            time.sleep(_SETTLE_SECONDS)
    return outages


def _kill(cluster: ProcessCluster, leader: str, client: Client) -> float:
    """Returns the seconds from the kill to the next acknowledged put."""
    begun = time.perf_counter()
    cluster.kill(leader)
    client.put(b"/bench/failover", b"after")
    return time.perf_counter() - begun


def _stop(cluster: ProcessCluster, leader: str, client: Client) -> float:
    """Returns the seconds of the slowest put while the leader stops, and shortly after.

    The first put after the signal does not tell, because the old leader may still answer it.
    """
    cluster.ask_to_end(leader)
    slowest, until = 0.0, float("inf")
    while time.monotonic() < until:
        if until == float("inf") and not cluster.is_running(leader):
            until = time.monotonic() + _AFTERMATH_SECONDS
        begun = time.perf_counter()
        client.put(b"/bench/failover", b"meanwhile")
        slowest = max(slowest, time.perf_counter() - begun)
    cluster.terminate(leader)
    return slowest


def etcd_outages(kills: int, binary: Path, directory: Path) -> list[float]:
    """As assent_outages(), for etcd. Asks each node in turn, until one acknowledges the put."""
    outages = []
    with EtcdCluster(binary, directory) as cluster:
        for number in range(kills):
            leader = cluster.wait_for_leader(RECOVERY_SECONDS)
            others = [url for name, url in cluster.urls.items() if name != leader]
            begun = time.perf_counter()
            cluster.kill(leader)
            _put_somewhere(others, number)
            outages.append(time.perf_counter() - begun)
            say(f"etcd, kill {number + 1}/{kills}: {1e3 * outages[-1]:.0f} ms")
            cluster.start(leader)
            _wait_until_it_serves(cluster.urls[leader])
            time.sleep(_SETTLE_SECONDS)
    return outages


def _put_somewhere(urls: Sequence[str], number: int) -> None:
    deadline = time.monotonic() + PUT_SECONDS
    for url in cycle(urls):
        if put_once(url, b"/bench/failover", b"after %d" % number, _ETCD_TRY_SECONDS):
            return
        if time.monotonic() > deadline:
            raise EtcdFailed(f"no put was acknowledged within {PUT_SECONDS} s of the kill")


def _wait_until_it_serves(url: str) -> None:
    deadline = time.monotonic() + RECOVERY_SECONDS
    for number in count():
        if put_once(url, b"/bench/failover", b"again %d" % number, _ETCD_TRY_SECONDS):
            return
        if time.monotonic() > deadline:
            raise EtcdFailed(f"{url} does not serve {RECOVERY_SECONDS} s after its start")
        time.sleep(0.1)


def report(outages: Sequence[float], peers: Sequence[float], peer: str, limit_ms: float) -> int:
    """Prints the median, the 90th percentile and the longest time, in ms. Returns the exit code."""
    figures: dict[str, Callable[[Sequence[float]], float]] = {"median": median, "p90": _p90, "max": max}
    for name, of in figures.items():
        beside = f", {peer} {1e3 * of(peers):.0f}" if peers else ""
        print(f"{name:7} {1e3 * of(outages):.0f}{beside}")
    is_missed = 1e3 * median(outages) > limit_ms
    print(f"The goal of a median of at most {limit_ms:g} ms is {'missed' if is_missed else 'reached'}.")
    return int(is_missed)


def _p90(seconds: Sequence[float]) -> float:
    return sorted(seconds)[min(len(seconds) - 1, int(len(seconds) * 0.9))]


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.failover")
    parser.add_argument("--kills", type=int, default=KILLS)
    parser.add_argument(
        "--directory", type=Path, help="where the nodes' data go while it runs (default: temporary)"
    )
    parser.add_argument("--clean", action="store_true", help="SIGTERM instead of kill -9")
    parser.add_argument("--etcd", action="store_true", help="do the same to etcd afterwards")
    chosen = parser.parse_args(arguments)
    end_orderly()
    binary = find_etcd() if chosen.etcd else None
    if chosen.clean and chosen.etcd:
        parser.error("--etcd is for kill -9 only")
    if chosen.etcd and binary is None:
        print("etcd was not found: see bench/README.md", file=sys.stderr)
        return 1
    with data_directory(chosen.directory) as directory:
        facts = machine(directory)
        outages = assent_outages(chosen.kills, directory / "assent", is_clean=chosen.clean)
        peers = etcd_outages(chosen.kills, binary, directory / "etcd") if binary else []
    what = "kills of the leader, ms to the next acknowledged put:"
    if chosen.clean:
        what = "clean restarts of the leader, ms that the slowest put meanwhile took:"
    print(f"{facts}\n{chosen.kills} {what}")
    limit_ms = CLEAN_MEDIAN_LIMIT_MS if chosen.clean else MEDIAN_LIMIT_MS
    return report(outages, peers, etcd_version(binary) if binary else "", limit_ms)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
