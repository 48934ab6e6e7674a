"""The command line of a node that records which function runs, some hundred times per second of work.

    SAMPLED_NODE_DIRECTORY=DIR python -m bench.profiled_node node --name n1 --data-dir DATA …

It records from the signal BEGIN until the signal END. A clean end writes `DIR/PID.json`, which has
{"file:function": count}. Code in C counts for the function of this project that called it.
"""

from __future__ import annotations

import json
import os
import signal
from collections import Counter
from pathlib import Path
from types import FrameType

from kvstore.cli import main

DIRECTORY = "SAMPLED_NODE_DIRECTORY"
BEGIN, END = signal.SIGWINCH, signal.SIGURG  # which a node leaves alone, and the system ignores by default
EVERY_SECONDS = 0.002  # of processor time; systems round it up, to 4 ms most often
ROOT = f"{Path(__file__).resolve().parent.parent}/"
PACKAGES = tuple(f"{ROOT}{package}/" for package in ("actors", "raft", "kvstore"))


class Samples:
    """Owned by the one node of this process; its handlers run on the node's own thread."""

    def __init__(self) -> None:
        self.counts: Counter[str] = Counter()
        signal.signal(signal.SIGPROF, self._note)
        signal.signal(BEGIN, lambda *_: signal.setitimer(signal.ITIMER_PROF, *2 * [EVERY_SECONDS]))
        signal.signal(END, lambda *_: signal.setitimer(signal.ITIMER_PROF, 0))

    def _note(self, _signal: int, frame: FrameType | None) -> None:
        while frame is not None and not frame.f_code.co_filename.startswith(PACKAGES):
            frame = frame.f_back
        if frame is not None:
            self.counts[f"{frame.f_code.co_filename.removeprefix(ROOT)}:{frame.f_code.co_name}"] += 1


if __name__ == "__main__":
    samples = Samples()
    try:
        main()
    finally:
        (Path(os.environ[DIRECTORY]) / f"{os.getpid()}.json").write_text(json.dumps(samples.counts))
