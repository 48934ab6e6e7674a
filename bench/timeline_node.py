"""The command line of a node that notes the time of each step that a client waits for.

    TIMED_NODE_DIRECTORY=DIR python -m bench.timeline_node node --name n1 --data-dir DATA …

A clean end writes the last notes to `DIR/PID.json`: a list of [seconds, what], by the system's monotonic
clock, which all processes of a machine share. A note takes a fraction of a microsecond.
"""

from __future__ import annotations

import json
import os
import time
from collections import deque
from collections.abc import Callable
from pathlib import Path
from typing import Any

from actors.zeromq_transport import ZeroMqTransport
from kvstore.cli import main
from raft.disk.wal import WriteAheadLog

DIRECTORY = "TIMED_NODE_DIRECTORY"
WOKE, WRITES, SYNCED, ANSWERS, PUBLISHES, TOLD = "woke", "writes", "synced", "answers", "publishes", "told "
MOST_NOTES = 200_000

Notes = deque[tuple[float, str]]


def noted_before(method: Callable[..., Any], what: str, notes: Notes) -> Callable[..., Any]:
    def call(*arguments: Any) -> Any:
        notes.append((time.perf_counter(), what))
        return method(*arguments)

    return call


def noted_after(method: Callable[..., Any], what: str, notes: Notes) -> Callable[..., Any]:
    def call(*arguments: Any) -> Any:
        result = method(*arguments)
        notes.append((time.perf_counter(), what))
        return result

    return call


def noted_by_node(method: Callable[..., Any], notes: Notes) -> Callable[..., Any]:
    """Wraps a method whose first argument is another node, and notes that node's name."""

    def call(transport: object, node: str, *arguments: Any) -> Any:
        notes.append((time.perf_counter(), TOLD + node))
        return method(transport, node, *arguments)

    return call


def take_notes(notes: Notes) -> None:
    transport, log = vars(ZeroMqTransport), vars(WriteAheadLog)
    for owner, name, method in (
        (ZeroMqTransport, "wait", noted_after(transport["wait"], WOKE, notes)),
        (ZeroMqTransport, "send_peer", noted_by_node(transport["send_peer"], notes)),
        (ZeroMqTransport, "send_frame", noted_before(transport["send_frame"], ANSWERS, notes)),
        (ZeroMqTransport, "publish", noted_before(transport["publish"], PUBLISHES, notes)),
        (WriteAheadLog, "append", noted_before(log["append"], WRITES, notes)),
        (WriteAheadLog, "sync", noted_after(log["sync"], SYNCED, notes)),
    ):
        setattr(owner, name, method)


if __name__ == "__main__":
    taken: Notes = deque(maxlen=MOST_NOTES)
    take_notes(taken)
    try:
        main()
    finally:
        (Path(os.environ[DIRECTORY]) / f"{os.getpid()}.json").write_text(json.dumps(list(taken)))
