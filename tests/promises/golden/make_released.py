"""Makes `released-VERSION.zip`, what a release stores, and `released-VERSION.json`, what is in it.

    PYTHONPATH=DIRECTORY python -P tests/promises/golden/make_released.py VERSION

DIRECTORY has the packages of the release. The archive has the directory of a node that was killed, a backup,
an archive, the file of a cache, and the key files of the cluster and its users.
Run by hand, once for a release; never by a test.
"""

import json
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from kvstore.client import Client, KeyValue, Operation
from kvstore.recipes import Cache, Counter, Jobs, Queue, RateLimit, ReadLock, Registry, Schedule, Semaphore
from kvstore.testing.ports import free_ports

COMMAND = [sys.executable, "-P", "-m", "kvstore.cli"]
DAY_SECONDS = 86400


def assent(home: Path, *words: str, given: str = "") -> str:
    done = subprocess.run(
        [*COMMAND, *words], cwd=home, input=given, stdout=subprocess.PIPE, text=True, check=True, timeout=60
    )
    return done.stdout


def fill(client: Client) -> None:
    """Plain keys with a past, and those of recipes. What is acquired stays so."""
    client.history.keep("/app", 3650 * DAY_SECONDS)
    client.quotas.set("/app", keys=100)
    client.users.limit("web", leases=5)
    for number in range(60):
        client.put(f"/app/{number % 20:02}", f"value {number}")
    client.delete("/app/02", message="not needed")
    client.put(b"/binary\0\xff", bytes(range(256)))
    client.compact(30)
    client.put("/leased", "", lease=client.grant_lease(DAY_SECONDS).id)
    Counter(client, "/counter").add(7)
    jobs = Queue(client, "/queue")
    jobs.put("second", "third")
    jobs.put("first", priority=5)
    RateLimit(client, "/rate", 100, 1).acquire()
    Registry(client, "/services", ttl_seconds=DAY_SECONDS).register("db", "db.example:5432")
    client.lock("/locks/plain", ttl_seconds=DAY_SECONDS).acquire()
    ReadLock(client, "/locks/shared", ttl_seconds=DAY_SECONDS).acquire()
    Semaphore(client, "/semaphore", 2, ttl_seconds=DAY_SECONDS).acquire()


def run_job(client: Client) -> None:
    """Leaves a paused job that has run, and a queue's job that waits."""
    Queue(client, "/delayed").put("later", delay_seconds=3650 * DAY_SECONDS)
    schedule = Schedule(client, "/jobs/tick", "* * * * * *")
    schedule.start(lambda: None)
    while Jobs(client).get("/jobs/tick").last_ok is None:
        time.sleep(0.1)
    schedule.stop()
    Jobs(client).pause("/jobs/tick")


def await_archive(home: Path, revision: int) -> None:
    command = [*COMMAND, "-w", "json", "snapshot", "list", "archive"]
    while True:
        listed = subprocess.run(command, cwd=home, capture_output=True, check=False)
        if not listed.returncode and json.loads(listed.stdout)["newest_revision"] >= revision:
            return


def numbers_of(item: KeyValue) -> list[int]:
    return [item.create_revision, item.mod_revision, item.version, item.lease]


def use(home: Path, client: Client) -> dict[str, Any]:
    root = ("--keys", "root.key", "--timeout", "30")
    assent(home, *root, "user", "add", "web", "--write", "/app")
    assent(home, *root, "user", "password", "web", given="golden password\n")
    fill(client)
    run_job(client)
    with Cache(client, "/app", file=home / "app.cache"):
        pass
    (home / "archive").mkdir()
    archiver = subprocess.Popen(
        [*COMMAND, *root, "snapshot", "schedule", "archive", "--continuous"], cwd=home
    )
    await_archive(home, 1)
    assent(home, *root, "snapshot", "save", "backup")
    backup = json.loads(assent(home, "-w", "json", "snapshot", "inspect", "backup"))
    # The rest is in the log alone, behind the snapshot.
    assent(home, *root, "user", "add", "reader", "--read", "/app")
    assent(home, "--keys", "web.key", "put", "/app/by-web", "later")
    client.txn().then(Operation.put("/app/00", "last"), Operation.delete("/app/01")).commit()
    everything = client.range(b"\0", b"\0")
    await_archive(home, everything.revision)
    archiver.terminate()
    archiver.wait()
    items = everything.items
    leases = sorted({item.lease for item in items} - {0})
    return {
        "cluster_id": client.status().cluster_id,
        "revision": everything.revision,
        "leases": [
            [lease, DAY_SECONDS, [item.key.hex() for item in items if item.lease == lease]]
            for lease in leases
        ],
        "backup": {"revision": backup["revision"], "keys": backup["keys"]},
        "records": [[item.key.hex(), item.value.hex(), *numbers_of(item)] for item in items],
    }


def main(version: str) -> None:
    target = Path(__file__).with_name(f"released-{version}")
    peer, endpoint, watch = (f"tcp://127.0.0.1:{port}" for port in free_ports(3))
    with tempfile.TemporaryDirectory() as folder:
        home = Path(folder)
        assent(home, "keys", "new", "--endpoints", endpoint)
        flags = ["--name", "n1", "--data-dir", "n1", "--keys", "cluster.key", "--cluster", f"n1={peer}"]
        flags += ["--client", endpoint, "--watch", watch]
        with (
            Client(keys=home / "root.key", timeout_seconds=30) as client,
            subprocess.Popen([*COMMAND, "node", *flags], cwd=home) as node,
        ):
            try:
                content = use(home, client)
            finally:
                node.kill()
        shutil.make_archive(str(target), "zip", home)
    Path(f"{target}.json").write_text(json.dumps(content, indent=1) + "\n")


if __name__ == "__main__":
    main(sys.argv[1])
