"""Measures the package for Node.js beside the package etcd3 on etcd. bench/README.md has the method."""

import argparse
import shutil
import subprocess
from pathlib import Path

from bench.deployed.programs import newest_etcd
from bench.harness import data_directory, end_orderly, keep_bytecode, say
from bench.machine_description import machine
from bench.peers.etcd_cluster import START_SECONDS, EtcdCluster, etcd_version
from tests.harness.process_cluster import ProcessCluster
from tests.system.node import package

PEER = "etcd3@1.1.2"
RUN_SECONDS = 3600


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.node_client", description=__doc__)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--calls", type=int, default=1_000_000, help="over which the memory is measured")
    parser.add_argument("--locks", action="store_true", help="measure only a lock's hand-over, without etcd")
    parser.add_argument("--recipes", action="store_true", help="measure only the recipes, without etcd")
    options = parser.parse_args()
    only = "locks" if options.locks else "recipes" if options.recipes else ""
    binary = None if only else newest_etcd()
    if not (binary or only) or shutil.which("npm") is None:
        parser.error("this needs npm and etcd: see bench/README.md")
    end_orderly()
    keep_bytecode()
    with data_directory(None) as directory, ProcessCluster(directory / "nodes") as cluster:
        packed = package.pack(package.build(directory / "source"), directory)
        package.install(directory, packed, *([PEER] if binary else []))
        load = shutil.copy(Path(__file__).with_suffix(".mjs"), directory)
        node_version = subprocess.check_output(["node", "--version"], text=True).strip()
        say(f"{machine(directory)}; Node.js {node_version}; {etcd_version(binary) if binary else 'no etcd'}")

        def run(what: str, *words: object) -> None:
            command = "node", "--expose-gc", load, what, ",".join(cluster.endpoints), *map(str, words)
            subprocess.run(command, check=True, timeout=RUN_SECONDS)

        if binary is None:
            run(only, options.rounds, ",".join(str(cluster.pid(name)) for name in cluster.names))
            return
        with EtcdCluster(binary, directory / "etcd") as etcd:
            run("rates", options.rounds, etcd.urls[etcd.wait_for_leader(START_SECONDS)])
        run("memory", options.calls)


if __name__ == "__main__":
    main()
