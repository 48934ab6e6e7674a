"""Runs on a host of the lab, and does there what the lab's owner asks through a socket file, a line each."""

import json
import socket
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from kvstore.client import AssentError, Client

SECONDS = 1.0


def status(endpoint: str) -> dict | None:
    with suppress(AssentError), Client(endpoint, timeout_seconds=SECONDS) as client:
        return client.status(endpoint)._asdict()
    return None


def statuses(endpoints: list[str]) -> list[dict | None]:
    with ThreadPoolExecutor(len(endpoints) or 1) as threads:
        return list(threads.map(status, endpoints))


def put(endpoints: list[str], key: str) -> int:
    """Returns the revision, or 0."""
    with suppress(AssentError), Client(endpoints, timeout_seconds=SECONDS) as client:
        return client.put(key, "v").revision
    return 0


def keys(endpoints: list[str]) -> list[str]:
    with Client(endpoints, timeout_seconds=30) as client:
        return [each.key.decode() for each in client.prefix("/").items]


def main(path: str) -> None:
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(path)
        with connection.makefile("rw") as lines:
            for line in lines:
                name, *arguments = json.loads(line)
                answer = {"statuses": statuses, "put": put, "keys": keys}[name](*arguments)
                print(json.dumps(answer, default=dict), file=lines, flush=True)


if __name__ == "__main__":
    main(sys.argv[1])
