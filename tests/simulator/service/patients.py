"""Programs that are patient enough for a slow cluster, and note each time that it fails them.

They use the client library's engine, and its rules for renewing leases.
"""

from collections.abc import Callable
from functools import partial

from kvstore.client.engine.leasing.keepalive import HeldLease, LeaseRenewal
from kvstore.client.engine.watching.manager import Watch
from kvstore.client.ops import kv
from kvstore.client.ops.call import Call
from kvstore.client.ops.leases import grant_call
from tests.simulator.audience import Client
from tests.simulator.clocks import Schedule

KEY = "/fed"
PAUSE_SECONDS = 0.3  # between the calls of a program
LOOK_SECONDS = 0.05

Fed = list[tuple[float, int]]  # the time and the revision of each acknowledged put


class Patient:
    """One program with a client of its own. Owned by a run, which sets `timeout_seconds`."""

    def __init__(self, name: str, schedule: Schedule, client: Client, timeout_seconds: float) -> None:
        self.name = name
        self.timeout_seconds = timeout_seconds
        self.complaints: list[str] = []
        self._schedule = schedule
        self._client = client

    def _ask(self, call: Call, seconds: float, on_end: Callable[[Call], None]) -> None:
        call.deadline, call.callback = self._schedule.now + seconds, on_end
        self._client.core.submit(call, self._schedule.now)
        self._client.turn()

    def _complain(self, text: str) -> None:
        self.complaints.append(f"{self.name} at {self._schedule.now:.1f} s: {text}")


class Caller(Patient):
    """Puts or gets, one call after the other."""

    def start(self, fed: Fed) -> None:
        self._fed = fed
        self._call()

    def _call(self) -> None:
        if self.name == "put":
            call = kv.put_call(KEY, "", False)
        else:
            call = kv.get_call(KEY, "local" if self.name == "local get" else "linearizable")
        self._ask(call, self.timeout_seconds, self._on_end)

    def _on_end(self, call: Call) -> None:
        if call.error is not None:
            self._complain(repr(call.error))
        elif self.name == "put":
            self._fed.append((self._schedule.now, call.value.revision))
        self._schedule.after(PAUSE_SECONDS, self._call)


class Follower(Patient):
    """Watches the key. It must have seen each put within its timeout."""

    def start(self, fed: Fed) -> None:
        self._fed = fed
        self._watch = Watch(KEY.encode(), b"", 1, progress=False, previous=False, puts=True, deletes=True)
        self._client.watches.start(self._watch, self._schedule.now)
        self._look()

    def _look(self) -> None:
        now = self._schedule.now
        while self._client.watches.take(self._watch, now):
            pass
        due = next((revision for at, revision in reversed(self._fed) if at <= now - self.timeout_seconds), 0)
        if self._watch.revision < due:
            self._complain(f"has revision {self._watch.revision}, and {due} is overdue")
            return
        self._client.turn()
        self._schedule.after(PAUSE_SECONDS, self._look)


class Holder(Patient):
    """Holds one lease, whose TTL is its first timeout. It does what the keeper of the asyncio client does."""

    def start(self, _: Fed) -> None:
        self._renewal = LeaseRenewal()
        granted = partial(self._on_granted, self._schedule.now)
        self._ask(grant_call(self.timeout_seconds), self.timeout_seconds, granted)

    def _on_granted(self, asked_at: float, call: Call) -> None:
        if call.error is not None:
            self._complain(repr(call.error))
            return
        self._renewal.hold(HeldLease(call.value.id, call.value.ttl_seconds, asked_at, lambda: None))
        self._schedule.after(LOOK_SECONDS, self._look)

    def _look(self) -> None:
        now, renewal = self._schedule.now, self._renewal
        self._note_lost(renewal.overdue(now))
        if batch := renewal.due(now):
            on_end = partial(self._on_answer, batch, now)
            self._ask(renewal.call_for(batch, now), renewal.answer_seconds(now), on_end)
        self._schedule.after(LOOK_SECONDS, self._look)

    def _on_answer(self, batch: list[HeldLease], asked_at: float, call: Call) -> None:
        answer = None if call.error else call.value
        self._note_lost(self._renewal.on_answer(batch, answer, asked_at, self._schedule.now))

    def _note_lost(self, lost: list[HeldLease]) -> None:
        for held in lost:
            self._complain(f"lost its lease of {held.ttl_seconds} s: {held.why_lost}")
