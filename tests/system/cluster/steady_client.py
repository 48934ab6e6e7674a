"""A client of any release: it writes, reads, watches, and holds a lease and locks, until it is told to end.

    PYTHONPATH=DIRECTORY python steady_client.py ENDPOINTS KEY_FILE NAME OTHER PAUSE_SECONDS

DIRECTORY has the packages of the release. The program uses only what the docs of release 0.2.0 describe.
It runs together with a client that has the name OTHER, until the key /over exists. Then it prints in JSON
what it wrote and what its watch saw, each as [revision, key, value]. A failed call ends it with a traceback.
"""

import json
import sys
import threading
import time

from kvstore.client import Client, Compare, Operation

TIMEOUT_SECONDS = 30.0
TTL_SECONDS = 15.0


class Writer:
    """Notes the revision of each write below /load/."""

    def __init__(self, client: Client, name: str) -> None:
        self.client = client
        self.own = f"/load/{name}"
        self.wrote: list[tuple[int, str, str]] = []

    def put(self, key: str, value: object) -> None:
        self.wrote.append((self.client.put(key, str(value)).revision, key, str(value)))

    def number(self, key: str) -> int:
        item = self.client.get(key)
        return int(item.value) if item else 0

    def compare_and_set(self, key: str) -> None:
        """Adds 1, and begins again if another client was faster."""
        while True:
            item = self.client.get(key)
            compare = Compare.is_unchanged(item) if item else Compare.is_absent(key)
            value = str(int(item.value) + 1 if item else 1)
            done = self.client.txn().when(compare).then(Operation.put(key, value)).commit()
            if done.succeeded:
                self.wrote.append((done.revision, key, value))
                return

    def write(self, pause_seconds: float) -> None:
        """Two clients add to the same numbers. The second one is put without a compare, under a lock."""
        turn = 0
        while self.client.get("/over") is None:
            turn += 1
            self.put(self.own, turn)
            assert self.number(self.own) == turn, "a read returned an old value"
            self.compare_and_set("/load/compared")
            with self.client.lock("/locks/shared", ttl_seconds=TTL_SECONDS):
                self.put("/load/locked", self.number("/load/locked") + 1)
            time.sleep(pause_seconds)
        self.put(self.own, "over")


def watch(client: Client, ends: set[bytes], saw: list[tuple[int, str, str]]) -> None:
    """Sees all that was written below /load/, until both clients have ended."""
    with client.watch("/load/", prefix=True, start_revision=1) as batches:
        for batch in batches:
            for event in batch.events:
                saw.append((event.mod_revision, event.key.decode(), event.value.decode()))
                if event.value == b"over":
                    ends.remove(event.key)
            if not ends:
                return


def main(endpoints: str, key_file: str, name: str, other: str, pause_seconds: str) -> None:
    saw: list[tuple[int, str, str]] = []
    with Client(endpoints, keys=key_file, timeout_seconds=TIMEOUT_SECONDS) as client:
        writer = Writer(client, name)
        ends = {f"/load/{each}".encode() for each in (name, other)}
        watcher = threading.Thread(target=watch, args=(client, ends, saw), daemon=True)
        watcher.start()
        with (
            client.lease(TTL_SECONDS) as lease,
            client.lock(f"/locks/{name}", ttl_seconds=TTL_SECONDS) as lock,
        ):
            created = client.put(f"/alive/{name}", "", lease=lease).revision
            writer.write(float(pause_seconds))
            alive = client.get(f"/alive/{name}")
            assert alive and alive.create_revision == created and not lease.lost.is_set(), "the lease ended"
            assert client.txn().when(lock.is_held()).commit().succeeded, "the lock was lost"
            assert not lock.lost.is_set()
        watcher.join(TIMEOUT_SECONDS)
        assert not watcher.is_alive(), f"the watch ended with {saw[-3:]}"
    print(json.dumps({"wrote": writer.wrote, "saw": saw}))


if __name__ == "__main__":
    main(*sys.argv[1:])
