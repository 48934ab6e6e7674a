"""The command line of a node that records how long each garbage collection took.

    COLLECTING_NODE_DIRECTORY=DIR python -m bench.gc_timing_node node --name n1 --data-dir DATA …

A clean end writes the records to `DIR/PID.json`: a list of [generation, seconds, seconds of processor
time], in order of time.
"""

from __future__ import annotations

import gc
import json
import os
import time
from pathlib import Path

from kvstore.cli import main

DIRECTORY = "COLLECTING_NODE_DIRECTORY"


class Collections:
    """Owned by the interpreter, which calls it before and after each collection."""

    def __init__(self) -> None:
        self.ended: list[tuple[int, float, float]] = []
        self._began = (0.0, 0.0)

    def __call__(self, phase: str, facts: dict[str, int]) -> None:
        if phase == "start":
            self._began = _times()
        else:
            passed, worked = (now - then for now, then in zip(_times(), self._began, strict=True))
            self.ended.append((facts["generation"], passed, worked))


def _times() -> tuple[float, float]:
    return time.perf_counter(), time.thread_time()


if __name__ == "__main__":
    collections = Collections()
    gc.callbacks.append(collections)
    try:
        main()
    finally:
        (Path(os.environ[DIRECTORY]) / f"{os.getpid()}.json").write_text(json.dumps(collections.ended))
