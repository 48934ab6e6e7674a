"""`python -m tests.lab.campaigns.patroni --postgres DIR`: Patroni guards PostgreSQL, with Assent as its etcd.

Prints a line for each step that passed. If one fails, the exit code is 1 and the logs stay.
"""

import argparse
import os
import shutil
import socket
import sys
import tempfile
import time
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.lab.campaigns.kubernetes.api_server import ProxiedCluster
from tests.lab.campaigns.patroni.databases import Databases, user_of_databases

WAIT_SECONDS = 30.0  # for a node of Assent


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.lab.campaigns.patroni", description=__doc__.partition("\n")[0]
    )
    parser.add_argument("--patroni", type=Path, default="patroni", help="its program; by default in the PATH")
    parser.add_argument("--postgres", type=Path, required=True, help="where initdb, postgres and psql are")
    options = parser.parse_args()
    if not shutil.which(options.patroni):
        parser.error(f"{options.patroni} was not found: install Debian's package patroni, or give --patroni")
    directory = Path(tempfile.mkdtemp(prefix="assent-patroni-"))
    directory.chmod(0o755)
    try:
        with ProxiedCluster(directory / "nodes") as cluster:
            databases = Databases(
                options.patroni, options.postgres, directory / "databases", list(cluster.etcd.values())
            )
            try:
                play(cluster, databases)
            finally:
                databases.stop()
    except Exception:
        traceback.print_exc()
        print(f"\nThe logs are in {directory}")
        return 1
    shutil.rmtree(directory)
    return 0


@contextmanager
def without_leader(cluster: ProxiedCluster) -> Iterator[str]:
    """Kills the leader of Assent, with its proxy, and starts both again at the end. Yields its name."""
    leader = cluster.wait_for_leader(WAIT_SECONDS)
    cluster.kill(leader)
    yield leader
    cluster.start(leader)
    cluster.wait_until_caught_up(leader, WAIT_SECONDS)
    cluster.wait_for(f"the proxy of {leader}", lambda: has_proxy(cluster, leader), WAIT_SECONDS)


def has_proxy(cluster: ProxiedCluster, name: str) -> bool:
    """Whether this node takes connections of etcd's clients."""
    host, _, port = cluster.etcd[name].partition(":")
    try:
        socket.create_connection((host, int(port)), WAIT_SECONDS).close()
    except ConnectionError:
        return False
    return True


def play(cluster: ProxiedCluster, databases: Databases) -> None:
    began = time.monotonic()

    def tell(what: str) -> None:
        nonlocal began
        print(f"ok   {what} ({time.monotonic() - began:.1f} s)", flush=True)
        began = time.monotonic()

    databases.start("a")
    databases.start("b")
    with without_leader(cluster):
        first = databases.wait_for_leader({"a", "b"})
        second = databases.other(first)
        databases.query(first, "CREATE TABLE seen (number int)")
        databases.wait_for_replica(second)
    tell(f"the leader of Assent is killed, and one of two databases is elected: {first}")

    with without_leader(cluster) as killed:
        # The proxy ends a little later than its node. Patroni refuses a switchover if the first node that it
        # tells does not answer.
        cluster.wait_for(f"the end of {killed}'s proxy", lambda: not has_proxy(cluster, killed), WAIT_SECONDS)
        databases.wait_for_contact(first)
        databases.switch_over(first, second)
        databases.wait_for_leader({second})
        databases.wait_for_replica(first)
    databases.query(second, "INSERT INTO seen VALUES (1)")
    tell(f"the next leader is killed, and {first} hands over to {second}")

    with without_leader(cluster):
        for number in range(2, 22):
            databases.query(second, f"INSERT INTO seen VALUES ({number})")
            assert databases.leader() == second, "the database gave up its leadership"
            time.sleep(0.5)
    tell(f"the next leader is killed, and {second} goes on to lead")

    databases.wait_for_replica(first)
    with without_leader(cluster):
        databases.kill(second)
        databases.wait_for_leader({first})
        assert databases.query(first, "SELECT count(*) FROM seen") == "21"
        databases.query(first, "INSERT INTO seen VALUES (22)")
    tell(f"the next leader is killed together with {second}, and {first} leads and has all rows")

    databases.start(second)
    databases.wait_for_replica(second)
    databases.wait_for_rows(second, 22)
    tell(f"{second} comes back and follows")


if __name__ == "__main__":
    if os.geteuid() == 0:
        user_of_databases()  # fails early if there is none
    sys.exit(main())
