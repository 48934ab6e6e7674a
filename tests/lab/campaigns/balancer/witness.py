"""`python -m tests.lab.campaigns.balancer.witness DIRECTORY ENDPOINTS`: a client that reaches each node
itself.

It changes the key that the programs follow, waits as a rival for each lock that a program takes, and notes
the true history of their writes. It runs until it is killed.
"""

import signal
import sys
import time
from pathlib import Path

from kvstore.client import Client
from tests.lab.campaigns.balancer.worker import start, turns
from tests.lab.notes import note


def main(directory, endpoints):
    base, rivals = f"/{directory.name}", set()

    def contend(lock):
        note("waiting")
        with client.lock(lock, ttl_seconds=600) as held:
            note("work", name=lock.rpartition("/")[2], token=held.token)

    def record(batch):
        for event in batch.events:
            key = event.key.decode()
            if key.startswith(f"{base}/writes/"):
                note("put", key=key, value=event.value.decode(), revision=event.mod_revision)
            elif key.startswith(f"{base}/locks/") and (lock := key.rpartition("/")[0]) not in rivals:
                rivals.add(lock)
                start(contend, lock)
            elif key == f"{base}/end":
                note("end")

    with Client(endpoints, timeout_seconds=120) as client:
        client.watch(f"{base}/", prefix=True, start_revision=client.put(base, "").revision, on_batch=record)
        for _ in turns(directory):
            client.put(f"{base}/tick", "")
        while not (directory / "ended").exists():
            time.sleep(0.2)
        client.put(f"{base}/end", "")  # once the watch has this, it has all writes
        signal.pause()


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2].split(","))
