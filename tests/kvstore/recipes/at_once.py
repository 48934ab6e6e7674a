"""Clients that change the same key at once, on a store and a clock that is told: no time passes."""

from __future__ import annotations

import heapq
import random

from kvstore.client.steps import Ask
from tests.kvstore.client.lock_contenders import Store

REQUEST_SECONDS = (0.002, 0.004)
BEGIN = 1_000_000.0  # seconds since 1970


def carry_out(steps_of_clients, monkeypatch, seconds=float("inf")):
    """Carries out the steps of all clients, for as long as `seconds`. Returns how many requests that took."""
    rng, store, requests = random.Random(1), Store(), 0
    monkeypatch.setattr("kvstore.client.ops.atomic.random", rng)
    due = [(BEGIN, number, None) for number in range(len(steps_of_clients))]
    while due and due[0][0] < BEGIN + seconds:
        now, number, answer = heapq.heappop(due)
        try:
            step = steps_of_clients[number].send(answer)
        except StopIteration:
            continue
        if isinstance(step, Ask):
            requests += 1
            heapq.heappush(due, (now + rng.uniform(*REQUEST_SECONDS), number, store.answer(step)))
        else:
            heapq.heappush(due, (now + step.seconds, number, now + step.seconds))
    return requests
