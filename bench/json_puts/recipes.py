"""The recipes from a bare socket. All callers share one counter, limit, queue or semaphore."""

import time
import uuid
from collections.abc import Callable
from functools import partial
from typing import Final

from bench.json_puts.locks import TTL_SECONDS, hold
from bench.json_puts.nodes import Figures, Requests, ask, connect, run_callers
from bench.json_puts.rates import VALUE, Meter
from tests.harness.process_cluster import ProcessCluster


def _one(op: str, name: str, **fields: object) -> Requests:
    yield {"op": op, "key": name, **fields}


def _job(name: str) -> Requests:
    """Each caller puts a job before it takes one, so one is always free."""
    yield {"op": "enqueue", "name": name, "value": VALUE}
    worker = {"name": name, "lease": (yield {"op": "grant_lease", "ttl": TTL_SECONDS})["lease"]}
    yield {"op": "done", **worker, "token": (yield {"op": "take", **worker})["token"]}
    yield {"op": "revoke_lease", "lease": worker["lease"]}


RECIPES: Final[dict[str, Callable[[str], Requests]]] = {
    "counter": partial(_one, "add"),
    "rate limit": partial(_one, "rate", limit=1_000_000, period_ms=1000),
    "put with a TTL": partial(_one, "put", value=VALUE, ttl=60),
    "queue": _job,
    "semaphore of 4": partial(hold, size=4),
}


def in_json(recipe: str, callers: int, seconds: float, cluster: ProcessCluster) -> Figures:
    name, count = f"/{uuid.uuid4()}", 0

    def repeat() -> Requests:
        nonlocal count
        while not count or time.monotonic() < meter.began + seconds:
            yield from RECIPES[recipe](name)
            count += 1

    with connect(cluster.client_endpoints[cluster.wait_for_leader()]) as socket:
        ask(socket, "get", key="/warm")
        meter = Meter(cluster)
        run_callers(socket, [repeat() for _ in range(callers)])
        return meter.figures(count)
