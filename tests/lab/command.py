"""The command line of each scenario: a seed, some minutes, and a directory whose logs stay after a failure.

A scenario is a function of a seed and a directory that returns its complaints.
"""

import argparse
import os
import re
import shlex
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Iterable
from itertools import count
from pathlib import Path
from random import SystemRandom

from tests.harness.waiting import WaitedInVain

type Scenario = Callable[[int, Path], Iterable[str]]


class Command(argparse.ArgumentParser):
    """`module` follows `python -m`. `minutes` is the default; a scenario of fixed length has none."""

    def __init__(self, module: str, description: str, *, minutes: float | None = None) -> None:
        layout = argparse.RawDescriptionHelpFormatter
        super().__init__(f"python -m {module}", description=description, formatter_class=layout)
        self._name = module.rpartition(".")[2]
        seed = SystemRandom().randrange(1_000_000)
        self.add_argument("--seed", type=int, default=seed, help="decides the faults; by default a new one")
        if minutes is not None:
            self.add_argument("--minutes", type=float, default=minutes, help="by default %(default)g")

    def play(self, scenario: Scenario, seed: int) -> int:
        """Plays one seed, and returns the exit code."""
        return self._play(scenario, seed, f"--seed {seed}")

    def play_seeds(self, scenario: Scenario, first: int, minutes: float) -> int:
        """Plays one seed after the other, and at least one. Returns the exit code."""
        until, failures = time.monotonic() + 60 * minutes, 0
        for seed in count(first):
            failures += self._play(scenario, seed, f"--minutes 0 --seed {seed}")
            if time.monotonic() >= until:
                break
        print(f"{seed - first + 1} seeds, {failures} failures")
        return int(failures > 0)

    def _play(self, scenario: Scenario, seed: int, replay: str) -> int:
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))  # so that processes and cgroups are removed
        for name in [name for name in os.environ if name.startswith("ASSENT_")]:
            del os.environ[name]  # a setting of the user's own cluster must not reach the scenario
        directory = Path(tempfile.mkdtemp(prefix=f"assent-{self._name}-{seed}-"))
        print(f"seed {seed}, logs in {directory}", flush=True)
        try:
            complaints = list(scenario(seed, directory))
        except WaitedInVain as error:
            complaints = [str(error)]
        except KeyboardInterrupt:
            self.exit(130, f"Interrupted. The logs stay in {directory}\n")
        if not complaints:
            shutil.rmtree(directory)
            print(f"seed {seed} passed", flush=True)
            return 0
        replaced = "|".join(replay.split()[::2])
        options = re.sub(rf" ({replaced})[ =]\S+", "", f" {shlex.join(sys.argv[1:])}").rstrip()
        again = f"again: {self.prog}{options} {replay}"
        print(f"seed {seed} FAILED", *complaints, f"logs: {directory}", again, sep="\n  ", flush=True)
        return 1
