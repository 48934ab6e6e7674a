"""Lets programs repeat one step of a recipe on one name. Each is a process with one thread and one client."""

import multiprocessing
import time
from concurrent.futures import ProcessPoolExecutor
from threading import Barrier
from typing import Any, NamedTuple
from uuid import uuid4

from bench.recipes.services import TTL_SECONDS, Service


class Figures(NamedTuple):
    per_second: float
    p99_ms: float
    servers_us: float  # processor time for one step
    clients_us: float


class _Share(NamedTuple):
    durations: list[float]
    results: list[object]
    processor_seconds: float


def _repeat(service: Service, work: str, name: str, seconds: float, start: Barrier) -> _Share:
    client: Any = service.connect_when_ready()
    step, durations, results = service.steps(client, name)[work], list[float](), list[object]()
    start.wait()
    began, used = time.perf_counter(), time.process_time()
    while (now := time.perf_counter()) - began < seconds:
        results.append(step())
        durations.append(time.perf_counter() - now)
    used = time.process_time() - used
    start.wait()
    getattr(client, "stop", client.close)()
    return _Share(durations, [each for each in results if each is not None], used)


def burst(service: Service, work: str, programs: int, seconds: float) -> Figures:
    """Raises ValueError if a number or a job was given twice."""
    forking, name = multiprocessing.get_context("fork"), f"/{uuid4().hex}"
    with forking.Manager() as manager, ProcessPoolExecutor(programs, forking) as pool:
        start = manager.Barrier(programs + 1, timeout=120 + seconds)
        futures = [pool.submit(_repeat, service, work, name, seconds, start) for _ in range(programs)]
        start.wait()
        used = service.processor_seconds()
        start.wait()
        if work == "put with a TTL":
            time.sleep(TTL_SECONDS + 1)  # the end of its keys is a part of its cost
        used, shares = service.processor_seconds() - used, [future.result() for future in futures]
    results = [each for share in shares for each in share.results]
    if len(set(results)) < len(results):
        raise ValueError(f"{type(service).__name__} has given a result of the {work} twice")
    durations = sorted(each for share in shares for each in share.durations)
    return Figures(
        per_second=len(durations) / max(sum(share.durations) for share in shares),
        p99_ms=1e3 * durations[len(durations) * 99 // 100],
        servers_us=1e6 * used / len(durations),
        clients_us=1e6 * sum(share.processor_seconds for share in shares) / len(durations),
    )
