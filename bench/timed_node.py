"""Runs `assent`, and adds a line to a node's log for each long turn. `long_turns` reads these lines.

The node's own histogram has only the time on the clock, which on a shared machine says more about the other
processes than about the node.
"""

import logging
import os
import re
import time
from datetime import datetime
from typing import Any, NamedTuple

lazy from actors import System

LONG_TURN_SECONDS = 0.1
LOGGED_SECONDS = float(os.environ.get("LOGGED_TURN_SECONDS", LONG_TURN_SECONDS))
_LINE = re.compile(r"^(\S+Z) .* event=long_turn seconds=(\S+) processor=(\S+) sync=(\S+)$", re.MULTILINE)


class Turn(NamedTuple):
    ended_at: float
    node: str
    seconds: float
    processor_seconds: float
    sync_seconds: float

    def __str__(self) -> str:
        parts = f"{self.processor_seconds:.2f} s of processor time and {self.sync_seconds:.2f} s in syncs"
        return f"{self.node} had a turn of {self.seconds:.2f} s, with {parts}"


def long_turns(node: str, log: str) -> list[Turn]:
    """Returns the turns that were long on the clock."""
    found = _LINE.findall(log)
    return [Turn(datetime.fromisoformat(at).timestamp(), node, *map(float, times)) for at, *times in found]


def time_turns() -> None:
    sync, synced_seconds = os.fdatasync, 0.0

    def timed_sync(descriptor: Any) -> None:
        nonlocal synced_seconds
        began_at = time.monotonic()
        sync(descriptor)
        synced_seconds += time.monotonic() - began_at

    os.fdatasync = timed_sync  # type: ignore[assignment]

    turn, log = System.turn, logging.getLogger("assent.bench")

    def timed_turn(system: System, timeout_seconds: float | None = 0.0) -> None:
        worked, computed, synced = system.turn_seconds.sum_seconds, time.thread_time(), synced_seconds
        turn(system, timeout_seconds)
        if (seconds := system.turn_seconds.sum_seconds - worked) > LOGGED_SECONDS:
            times = seconds, time.thread_time() - computed, synced_seconds - synced
            log.info("event=long_turn seconds=%.3f processor=%.3f sync=%.3f", *times)

    System.turn = timed_turn  # type: ignore[assignment]


if __name__ == "__main__":
    time_turns()
    from kvstore.cli import main

    main()
