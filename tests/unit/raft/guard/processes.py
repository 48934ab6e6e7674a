"""Runs orders_program.py in processes, each with a hash seed of its own and a chosen release."""

import json
import os
import select
import subprocess
import sys
from itertools import count
from pathlib import Path

from tests.harness.process_cluster import ROOT

PROGRAM = Path(__file__).with_name("orders_program.py")
WAIT_SECONDS = 90


class Processes:
    """`source_tree` and `habits` are those of the next start. `placed` counts the acknowledged commands."""

    def __init__(self, path, habits=(), *, source_tree=ROOT, size=3, seed=1):
        self.path, self.habits, self.source_tree = path, set(habits), source_tree
        self.members = {f"n{n + 1}": f"ipc://n{n + 1}.peer" for n in range(size)}  # as in recorded data
        self.running, self.placed, self._seeds = {}, 0, count(100 * seed)

    def start(self, *names):
        for name in names or self.members:
            with (self.path / "log").open("a") as log:
                self.running[name] = subprocess.Popen(
                    [sys.executable, "-P", PROGRAM, json.dumps([name, self.members, sorted(self.habits)])],
                    cwd=self.path,
                    env=os.environ
                    | {"PYTHONPATH": str(self.source_tree), "PYTHONHASHSEED": str(next(self._seeds))},
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    stderr=log,
                    text=True,
                )

    def end(self, *names, kills=False):
        for name in names or list(self.running):
            if kills:
                self.running[name].kill()
            self.running[name].communicate(timeout=WAIT_SECONDS)
            assert self.running.pop(name).returncode == 0 or kills

    def ask(self, name, verb):
        """An error comes as text."""
        process = self.running[name]
        print(verb, file=process.stdin, flush=True)
        assert select.select([process.stdout], [], [], WAIT_SECONDS)[0], f"{name} does not answer"
        return json.loads(process.stdout.readline())

    def place(self):
        for name in self.running:
            self._count([self.ask(name, "place")])

    def rest(self, name):
        """Ends the load at this replica, of which no call may have failed."""
        self._count(self.ask(name, "rest"))

    def _count(self, outcomes):
        assert not any(outcomes), set(outcomes)
        self.placed += len(outcomes)

    def check(self):
        counts = [self.ask(name, "count") for name in self.running]
        assert set(counts) == {self.placed}, (counts, self.placed)

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.end(kills=True)
        print((self.path / "log").read_text())
