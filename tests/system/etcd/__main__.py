"""`python -m tests.system.etcd`: the same calls to a real etcd and to Assent, and what they answer
differently.

Then etcdctl uses a cluster of three nodes whose leader is killed.
"""

import argparse
import difflib
import json
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from random import SystemRandom

from bench.peers.etcd_cluster import EtcdCluster, etcd_version, find_etcd
from kvstore.testing.ports import free_ports
from tests.harness.process_cluster import ProcessCluster
from tests.system.etcd.campaign import Campaign, Etcdctl, ServedCluster
from tests.system.etcd.dialogue import Watcher, answers, wait_until_served
from tests.system.etcd.random_calls import random_calls
from tests.system.etcd.runner import ALL, difference, expected_of_assent, expected_of_etcd, record
from tests.system.etcd.steps import play

RECORDED_FROM = "etcd 3.5.1"


@contextmanager
def etcd(binary: Path) -> Iterator[str]:
    """The URL of a new store of etcd."""
    with (
        tempfile.TemporaryDirectory(prefix="assent-etcd-") as directory,
        EtcdCluster(binary, Path(directory), size=1) as cluster,
    ):
        yield cluster.urls["e1"]


@contextmanager
def assent() -> Iterator[str]:
    """The URL of a proxy before a new store of Assent."""
    (port,) = free_ports(1)
    flags = ["--etcd", f"127.0.0.1:{port}"]
    with (
        tempfile.TemporaryDirectory(prefix="assent-etcd-") as directory,
        ProcessCluster(Path(directory), 1, arguments=flags),
    ):
        wait_until_served(f"http://127.0.0.1:{port}")
        yield f"http://127.0.0.1:{port}"


def compare_random(binary: Path, seed: int, count: int) -> int:
    """Prints what is answered differently. The events of all the calls have to be alike, too."""
    different, compacted = 0, 0
    with etcd(binary) as theirs, assent() as ours:
        live = Watcher(theirs), Watcher(ours)
        for call in random_calls(seed, count):
            wanted, found = answers(theirs, call), answers(ours, call)
            if wanted != found:
                different += 1
                print(f"> {call}\n    etcd: {wanted[0]}\n    Assent: {found[0]}")
            elif call.startswith("kv/compaction") and wanted[0].startswith("{"):
                compacted = json.loads(call.partition(" ")[2])["revision"]
        for url in (theirs, ours):
            answers(url, 'kv/put {"key": "end"}')
        past = Watcher(theirs, compacted + 1), Watcher(ours, compacted + 1)
        events = [(etcds.events(), assents.events()) for etcds, assents in (live, past)]
    for wanted, found in events:
        for line in difflib.unified_diff(wanted, found, "etcd's events", "Assent's", lineterm="", n=0):
            different += 1
            print(line)
    print(f"seed {seed}: {count} random calls, {len(events[0][0])} events, {different} differences")
    return different


def use_cluster(binary: Path) -> None:
    """Raises AssertionError, after the logs of the nodes, if one of etcdctl's commands does not work."""
    with (
        tempfile.TemporaryDirectory(prefix="assent-etcd-") as directory,
        etcd(binary) as other,
        ServedCluster(Path(directory)) as cluster,
    ):
        cluster.begin("n1", "n2", "n3")
        for name in cluster.names:
            cluster.wait_until_back(name)
        etcdctl = Etcdctl(binary.with_name("etcdctl"), Path(directory))
        play(Campaign(cluster, etcdctl, other.removeprefix("http://")).steps)


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.system.etcd", description=__doc__.partition(": ")[2]
    )
    parser.add_argument("--record", action="store_true", help="write what etcd answers into the files")
    parser.add_argument("files", nargs="*", type=Path, help="all of recorded/ if none is named")
    parser.add_argument("--calls", type=int, default=500, help="random ones; by default %(default)s")
    parser.add_argument("--seed", type=int, help="decides which; by default a new one")
    options = parser.parse_args(arguments)
    binary = find_etcd()
    if binary is None:
        print("etcd was not found: set ETCD to its binary, or see bench/README.md", file=sys.stderr)
        return 1
    if etcd_version(binary) != RECORDED_FROM:
        print(f"{etcd_version(binary)} may answer otherwise than {RECORDED_FROM}, which was recorded")
    code = 0
    for path in options.files or ALL:
        with etcd(binary) as url:
            play = partial(answers, url, etcdctl=binary.with_name("etcdctl"))
            if options.record:
                print(f"{path.stem}: {'recorded anew' if record(path, play) else 'as before'}")
                continue
            of_etcd = difference(path, expected_of_etcd, play)
        with assent() as url:
            play = partial(answers, url, etcdctl=binary.with_name("etcdctl"))
            of_assent = difference(path, expected_of_assent, play)
        for name, found in (("etcd", of_etcd), ("Assent", of_assent)):
            print(f"{path.stem}: {name} {'answers otherwise' if found else 'answers as recorded'}")
            if found:
                print(found)
                code = 1
    if options.calls and not (options.record or options.files):
        seed = SystemRandom().randrange(1_000_000) if options.seed is None else options.seed
        code |= compare_random(binary, seed, options.calls) > 0
    if not (options.record or options.files):
        use_cluster(binary)
    return code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
