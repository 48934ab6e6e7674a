"""Makes an action of a server in this process last for as long as a test wants."""

import threading

import pytest

from kvstore.client.history import undo
from kvstore.client.steps import Sleep
from kvstore.http.ui import outcomes
from kvstore.recipes import queue_upkeep


def hold_writes(monkeypatch: pytest.MonkeyPatch) -> threading.Event:
    """A plan writes one key, and a retry two jobs. Then they wait for the event."""
    go_on, written = threading.Event(), []

    def held(steps):
        def later(*arguments):
            while written and not go_on.is_set():
                yield Sleep(0.02)
            result = yield from steps(*arguments)
            written.extend(filter(None, [result]))
            return result

        return later

    monkeypatch.setattr(outcomes, "WAIT_SECONDS", 0.05)
    monkeypatch.setattr(undo, "KEYS_AT_ONCE", 1)
    monkeypatch.setattr(undo, "_write_steps", held(undo._write_steps))
    monkeypatch.setattr(queue_upkeep, "PAGE_JOBS", 2)
    monkeypatch.setattr(queue_upkeep, "_move", held(queue_upkeep._move))
    return go_on
