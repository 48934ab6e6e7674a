"""Two threads and a spawned process count with one Client. A cache then starts from its file alone."""

import multiprocessing
import os
import socket
import time
from concurrent.futures import ThreadPoolExecutor

from assentd import Cache, Client

TEXT = b"what text mode would change: \r\n\n\x1a."


def count(client, times):
    for _ in range(times):
        with client.lock("/lock"):
            found = client.get("/count")
            client.put("/count", str(int(found.value) + 1 if found else 1))


def count_and_close(client, times):
    with client:
        count(client, times)


def count_together(client, times):
    process = multiprocessing.Process(target=count_and_close, args=(client, times))
    process.start()
    with ThreadPoolExecutor() as threads:
        list(threads.map(count, [client] * 2, [times] * 2))
    process.join()
    assert process.exitcode == 0


def wait_for(client, key):
    while not client.get(key):
        time.sleep(0.01)


def main():
    endpoints = os.environ["ASSENT_ENDPOINTS"].replace("127.0.0.1", "localhost")
    with Client(endpoints, timeout_seconds=60) as client:
        watch = client.watch("/count", start_revision=client.put("/app/text", TEXT).revision)
        count_together(client, 5)
        print("halfway")
        wait_for(client, "/go")
        count(client, 9)
        wait_for(client, "/killed")
        count_together(client, 2)
        seen = []
        while len(seen) < 30:
            seen += [int(event.value) for event in watch.next(60).events]
        assert seen == list(range(1, 31)), seen
        with Cache(client, "/app", file=r"state\app"):
            pass
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        alone = Client(f"127.0.0.1:{closed.getsockname()[1]}", timeout_seconds=1)
        with alone, Cache(alone, "/app", file=r"state\app") as cache:
            assert cache["text"] == TEXT
    print("has seen all")


if __name__ == "__main__":
    main()
