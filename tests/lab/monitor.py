"""`python -m tests.lab.monitor PLAN.json`: what an operator sees, looked at each second.

Runs on a host without faults, beside `assent http`. Each look takes the answer of /api/cluster and the
metrics of all nodes, and has a number. The newest look is in a file.
"""

import json
import sys
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from kvstore.client import AssentError, Client
from tests.lab.files import read_whole, write_whole

LOOK_SECONDS = 1.0  # between two looks
ANSWER_SECONDS = 0.9


def look(client: Client, endpoints: dict[str, str], url: str, threads: ThreadPoolExecutor) -> dict[str, Any]:
    """Asks everybody at the same time. The metrics of a node are None if it does not answer."""

    def metrics(endpoint: str) -> dict[str, Any] | None:
        try:
            return client.metrics(endpoint, timeout_seconds=ANSWER_SECONDS)
        except AssentError:
            return None

    cluster = threads.submit(_cluster, url)
    found = threads.map(metrics, endpoints.values())
    return {"metrics": dict(zip(endpoints, found)), "cluster": cluster.result()}


def _cluster(url: str) -> dict[str, Any] | None:
    try:
        with urllib.request.urlopen(f"{url}/api/cluster", timeout=10) as answer:
            found: dict[str, Any] = json.load(answer)
            return found
    except OSError:
        return None  # it has not started yet


def main(path: str) -> None:
    plan = read_whole(Path(path))
    number = 0
    with (
        Client(list(plan["endpoints"].values()), keys=plan["keys"]) as client,
        ThreadPoolExecutor(8) as threads,
    ):
        while True:
            began_at = time.monotonic()
            number += 1
            found = look(client, plan["endpoints"], plan["url"], threads)
            write_whole(Path(plan["answer"]), found | {"number": number})
            time.sleep(max(0.0, began_at + LOOK_SECONDS - time.monotonic()))


if __name__ == "__main__":
    main(*sys.argv[1:])
