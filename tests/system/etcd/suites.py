"""`python -m tests.system.etcd.suites --python FILE`: the suites of etcd3gw and tooz, with Assent as their
etcd.

FILE is the Python of an environment that has both packages, which bring their tests along. They talk to a
proxy that runs beside the nodes. Meanwhile one leader after the other is killed and started again.
"""

import argparse
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from kvstore.testing.ports import free_ports
from tests.harness.process_cluster import ROOT, ProcessCluster
from tests.lab.campaigns.kubernetes.api_server import ProxiedCluster
from tests.system.etcd.dialogue import wait_until_served
from tests.system.etcd.repeating import Repeating

SUITES = ("etcd3gw.tests", "tooz.tests.test_coordination")
LONGEST_SECONDS = 900
SECONDS_BETWEEN_KILLS = 2.0  # from the return of one leader to the death of the next
CATCH_UP_SECONDS = 60.0
STOP_SECONDS = 10.0


@contextmanager
def proxy(cluster: ProcessCluster) -> Iterator[str]:
    """The address of an `assent etcd` that knows all nodes, and survives each."""
    address = f"127.0.0.1:{free_ports(1)[0]}"
    command = [sys.executable, "-m", "kvstore.cli", "etcd", f"--listen={address}"]
    command.append(f"--endpoints={','.join(cluster.endpoints)}")
    # What is set for a proxy of the developer's own must not reach this one.
    environment = {key: value for key, value in os.environ.items() if not key.startswith("ASSENT_")}
    with (
        (cluster.directory / "proxy.log").open("wb") as log,
        subprocess.Popen(command, cwd=ROOT, env=environment, stdout=log, stderr=log) as process,
    ):
        try:
            wait_until_served(f"http://{address}")
            yield address
        finally:
            process.terminate()
            process.wait(STOP_SECONDS)


def replace_leader(cluster: ProcessCluster) -> None:
    """Kills it, starts it again, and returns once it has caught up."""
    leader = cluster.wait_for_leader()
    cluster.kill(leader)
    cluster.start(leader)
    cluster.wait_until_caught_up(leader, CATCH_UP_SECONDS)


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.system.etcd.suites", description=__doc__.partition("\n")[0]
    )
    parser.add_argument("--python", type=Path, required=True)
    python = parser.parse_args().python.absolute()
    with (
        tempfile.TemporaryDirectory() as folder,
        ProxiedCluster(Path(folder) / "nodes") as cluster,
        proxy(cluster) as address,
    ):
        environment = {
            **os.environ,
            "TOOZ_TEST_HTTP_URL": f"http://{address}",
            "TOOZ_TEST_ETCD_PORT": address.rpartition(":")[2],
            "TOOZ_TEST_URL": f"etcd://{address}",
            "TOOZ_TEST_ETCD3GW": "1",
        }
        command = [python, "-m", "pytest", "-p", "no:cacheprovider", "-q", "-rfs", "--pyargs", *SUITES]
        with Repeating(lambda _: replace_leader(cluster), pause_seconds=SECONDS_BETWEEN_KILLS) as killing:
            done = subprocess.run(command, cwd=folder, env=environment, timeout=LONGEST_SECONDS)
        print(f"{killing.count} leaders were killed meanwhile")
    return done.returncode


if __name__ == "__main__":
    sys.exit(main())
