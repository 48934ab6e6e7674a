"""`python -m tests.lab.campaigns.slow.plain_program PLAN.json`: a program that uses examples/plain_zeromq.py.

The trial's directory has a copy of the example, which ends the process when it loses a lease or lock.
"""

import importlib
import itertools
import math
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from typing import Any

from kvstore.protocol import EVENT_DELETE, EVENT_PUT
from tests.lab.campaigns.slow.plan import BASE, Plan
from tests.lab.records import MAYBE, NO

KEYS = f"{BASE}/k/"
FIELDS = ("key", "value", "create_revision", "mod_revision", "version", "lease")
ERRORS = {"outcome_unknown": "OutcomeUnknown", "timeout": "DeadlineExceeded"}  # as the lab's judge names them


class Program:
    def __init__(self, plan: Plan, plain: Any) -> None:
        self._plan, self._plain, self._notebook = plan, plain, plan.notebook()
        self._ttl = math.ceil(plan.patience_seconds)
        plain.TIMEOUT_SECONDS = plan.patience_seconds
        self.stopping = threading.Event()
        self.heard_revision = 0
        fields = {"key": KEYS, "range_end": f"{BASE}/k0", "path": "", "name": f"the watch {plan.name}.0"}
        self.watch = self._notebook.begin("watch", **fields)

    def _ask(self, kind: str, key: str, call: Callable[[], dict[str, Any]], **fields: Any) -> bool:
        """`call` returns the fields of its answer."""
        number = self._notebook.begin("call", kind=kind, key=key, called=time.monotonic(), **fields)
        try:
            answer = call()
        except self._plain.Failed as failure:
            error, message = failure.args
            applied = MAYBE if error in ERRORS else NO
            fields = {"error": ERRORS.get(error, error), "applied": applied, "message": str(message)}
            self._notebook.add(number, "failure", **fields)
            return False
        self._notebook.add(number, "answer", returned=time.monotonic(), **answer)
        return True

    def _values(self, role: str) -> Iterator[str]:
        for number in itertools.count():
            yield f"{self._plan.name}.{role}.{number}"
            if self.stopping.wait(self._plan.pause_seconds):
                return

    def write(self) -> None:
        key, request = f"{KEYS}a/0", self._plain.request

        def get() -> dict[str, Any]:
            found = request("get", key=key)
            records = [[found[name] for name in FIELDS]] if found["version"] else []
            return {"revision": found["revision"], "records": records}

        for value in self._values("write"):

            def put(value: str = value) -> dict[str, Any]:
                return {"revision": request("put", key=key, value=value)["revision"]}

            self._ask("put", key, put, value=value)
            self._ask("get", key, get)

    def keep_lease(self) -> None:
        def take(stack: ExitStack, key: str) -> int:
            lease: int = stack.enter_context(self._plain.leased(self._ttl))
            self._plain.write("put", key=key, value=key, lease=lease)
            return lease

        self._keep("lease", "leased", take)

    def keep_lock(self) -> None:
        self._keep(
            "lock", "lock", lambda stack, name: stack.enter_context(self._plain.lock(name, self._ttl))[1]
        )

    def _keep(self, kind: str, folder: str, take: Callable[[ExitStack, str], int]) -> None:
        for value in self._values(kind):
            with ExitStack() as stack:
                self._hold(kind, f"{BASE}/{folder}/{value}", stack, take)

    def _hold(self, kind: str, name: str, stack: ExitStack, take: Callable[[ExitStack, str], int]) -> None:
        """The example promises to exit before it loses a lock. It makes no such claim for a lease."""
        called, taken = time.monotonic(), {}
        if self._ask(f"free {kind}", name, lambda: taken.update(token=take(stack, name)) or {}):
            fields = {"kind": kind, "name": name, "called": called, "acquired": time.monotonic()}
            number = self._notebook.begin("hold", **fields, **taken)
            while not self.stopping.wait(1.0):
                if kind == "lock":
                    self._notebook.add(number, "claim", since=fields["acquired"], until=time.monotonic())
            self._notebook.add(number, "given_up", at=time.monotonic())

    def follow(self) -> None:
        """The example's `follow` hides empty answers, so this listens to the answers that it gets."""
        request, thread = self._plain.request, threading.current_thread()

        def overheard(op: str, until: float | None = None, **fields: Any) -> Any:
            answer = request(op, until, **fields)
            if threading.current_thread() is thread and op != "status":
                self._note_changes(answer)
            return answer

        self._plain.request = overheard
        for _ in self._plain.follow(KEYS):
            pass

    def _note_changes(self, answer: dict[str, Any]) -> None:
        now = time.monotonic()
        if "items" in answer:
            self._notebook.add(self.watch, "registered", revision=answer["revision"], at=now)
        for revision, changes in itertools.groupby(
            answer.get("events", []), lambda each: each["mod_revision"]
        ):
            events = [
                [EVENT_PUT, *(each[name] for name in FIELDS), None]
                if each["type"] == "put"
                else [EVENT_DELETE, each["key"], "", 0, revision, 0, 0, None]
                for each in changes
            ]
            self._notebook.add(self.watch, "batch", revision=revision, events=events, at=now)
        self.heard_revision = answer["revision"]

    def run(self) -> None:
        threading.excepthook = lambda raised: self._notebook.begin("defect", what=repr(raised.exc_value))
        roles = self.follow, self.write, self.keep_lease, self.keep_lock
        threads = [threading.Thread(target=role, daemon=True) for role in roles]
        for thread in threads:
            thread.start()
        self._plan.wait_for_order("stop")
        self.stopping.set()
        for thread in threads[1:]:
            thread.join()
        self._plan.answer("written")
        last_revision = self._plan.wait_for_order("last_revision")
        while self.heard_revision < last_revision:
            time.sleep(0.1)
        self._notebook.add(self.watch, "heard_out")
        self._plan.answer("heard")
        threading.Event().wait()


if __name__ == "__main__":
    given = Plan.given()
    sys.path.append(given.directory)
    Program(given, importlib.import_module("plain_zeromq")).run()
