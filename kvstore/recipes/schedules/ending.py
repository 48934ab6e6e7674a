"""How a run is ended from outside its function: by an operator, or by its time limit.

May know: steps, leases, and the keys and state of a job. Deleting the run's key would let the next run begin
while this one still works. So the key is handed to another lease first. Its worker takes that for the loss of
its claim and ends the work, while all others still see a run.
"""

from collections.abc import Collection
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any, Final

from kvstore.client.ops.txn import Operation
from kvstore.client.steps import Sleep, Steps
from kvstore.errors import AssentError
from kvstore.recipes.recipe_base import Deadline, Do, commit, pause_after
from kvstore.recipes.schedules.keys import STATE, look
from kvstore.recipes.schedules.state import Entry

ENDING_SECONDS: Final = 2.0  # that the work gets to end, before another run may begin
_LOOK_SECONDS: Final = 0.1
_TTL_SECONDS: Final = 10.0  # for which the runs stay if the one that ends them dies


def end_runs(client: Any, path: bytes, leases: Collection[str], why: str, now_ms: int) -> Steps[list[Entry]]:
    """Ends the runs with these leases as failed, and returns those that had not ended by themselves."""
    lease = yield Do(partial(client.lease, _TTL_SECONDS))
    try:
        ended = yield from _take_keys(path, leases, why, now_ms, lease.id)
        yield from _record(path, {entry.lease for entry in ended}, Deadline(client, ENDING_SECONDS))
    except BaseException:
        lease.release()  # it is not revoked, because the work may still need its time to end
        raise
    with suppress(AssentError):  # it ends by itself
        yield Do(lease.revoke)
    return ended


def call_off(path: bytes, due_times: Collection[int], why: str, now_ms: int) -> Steps[list[Entry]]:
    """Ends the dead runs of these due times, and returns them. They wait for another attempt, or their
    worker waits for work that has outlived its claim."""
    attempts = 0
    while True:
        attempts += 1
        [seen] = yield from look(path)
        if (state := seen.state()) is None:
            return []
        ended = []
        for entry in list(state.running):
            if entry.due_ms in due_times and entry.lease not in seen.alive and not entry.error:
                ended.append(replace(entry, error=why, duration_ms=max(0, now_ms - entry.started_ms)))
                state.end(entry, "failed", ended[-1].duration_ms, why)
        if not ended or (yield from seen.store(state)):
            return ended
        yield pause_after(attempts)


def _take_keys(
    path: bytes, leases: Collection[str], why: str, now_ms: int, successor: int
) -> Steps[list[Entry]]:
    attempts = 0
    while True:
        attempts += 1
        [seen] = yield from look(path)
        if (state := seen.state()) is None:
            return []
        ended = {
            entry.lease: replace(entry, error=why, duration_ms=max(0, now_ms - entry.started_ms))
            for entry in state.running
            if entry.lease in leases and entry.lease in seen.alive
        }
        if not ended:
            return []
        state.running = [ended.get(entry.lease, entry) for entry in state.running]
        puts = [Operation.put(path + STATE + b"/" + name.encode(), b"", lease=successor) for name in ended]
        puts.append(Operation.put(path + STATE, state.encode()))
        if (yield from commit((seen.is_unchanged(),), tuple(puts))).succeeded:
            return list(ended.values())
        yield pause_after(attempts)


def _record(path: bytes, leases: Collection[str], deadline: Deadline) -> Steps[None]:
    """A worker records the end as soon as the work has ended. After the deadline, this does it instead."""
    while True:
        [seen] = yield from look(path)
        state = seen.state()
        if state is None or not (left := [entry for entry in state.running if entry.lease in leases]):
            return
        if deadline.left() <= 0:
            for entry in left:
                state.end(entry, "failed", entry.duration_ms, entry.error)
            if (yield from seen.store(state)):
                return
        yield Sleep(_LOOK_SECONDS)
