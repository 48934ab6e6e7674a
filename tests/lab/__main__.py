"""`python -m tests.lab --minutes 5 --seed 7`: real processes, a network between them, and everything breaks.

Prints a line a minute and a table at the end. If anything was wrong, the exit code is 1 and the logs stay.
"""

import argparse
import shutil
import sys
import tempfile
import time
from pathlib import Path
from random import SystemRandom
from textwrap import shorten

from tests.lab.report import WIDTH, Report
from tests.lab.run import Settings, lab_run

LINE_SECONDS = 45.0  # at least; a round goes on to its end, so it is a line a minute


class Speaker:
    """Tells somebody who waits how far it is."""

    def __init__(self) -> None:
        self._begun = self._last = time.monotonic()
        self._told = 0  # complaints

    def hear(self, report: Report) -> None:
        now = time.monotonic()
        news = report.complaints[self._told :]
        if not news and now - self._last < LINE_SECONDS:
            return
        self._last, self._told = now, len(report.complaints)
        print(f"{(now - self._begun) / 60:5.1f} min  {report.state()}", flush=True)
        for complaint in news:  # the end of the run tells them whole
            print(f"           {shorten(complaint, WIDTH)}", flush=True)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.lab", description=__doc__.partition("\n")[0])
    parser.add_argument(
        "--minutes", type=float, default=5.0, help="how long faults come; by default %(default)g"
    )
    parser.add_argument("--seed", type=int, help="decides which faults come, and when; by default a new one")
    parser.add_argument("--loopback", action="store_true", help="give the hosts no networks of their own")
    options = parser.parse_args()
    seed = SystemRandom().randrange(1_000_000) if options.seed is None else options.seed
    settings = Settings(seed, options.minutes * 60, isolated=False if options.loopback else None)
    directory = Path(tempfile.mkdtemp(prefix="assent-lab-"))
    print(f"seed {seed}, {options.minutes:g} minutes, logs in {directory}", flush=True)
    with lab_run(directory, settings, Speaker().hear) as run:
        if not run.is_isolated:
            print(f"Only processes fail in this run, no networks or disks: {run.reason}", flush=True)
        report, was_interrupted = run.report, False
        try:
            run.play()
        except KeyboardInterrupt:
            was_interrupted = True
        finally:  # also if the lab itself fails
            print("", *report.table(), "", sep="\n", flush=True)
    if not report.complaints:
        shutil.rmtree(directory)
        print("No violation until it was interrupted." if was_interrupted else "No violation.")
        return 130 if was_interrupted else 0
    print(*report.complaints, sep="\n")
    print(f"\n{len(report.complaints)} complaints. The logs and histories are in {directory}")
    print(f"To repeat it: make lab MINUTES={options.minutes:g} SEED={seed}")
    return 1


if __name__ == "__main__":
    sys.exit(main())
