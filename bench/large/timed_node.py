"""Runs `assent`, and adds a line to a node's log for each long turn. logs.py reads these lines.

The node's own histogram has only the time on the clock, which on a shared machine says more about the other
processes than about the node. This module imports nothing from `bench`, so that it also runs other checkouts.
"""

import logging
import os
import time
from typing import Any

lazy from actors import System

LONG_TURN_SECONDS = 0.1
LOGGED_SECONDS = float(os.environ.get("LOGGED_TURN_SECONDS", LONG_TURN_SECONDS))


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
