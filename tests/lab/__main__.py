"""`python -m tests.lab --minutes 5 --seed 7`: real processes, a network between them, and everything breaks.

Prints a line a minute and a table at the end. If anything was wrong, the exit code is 1 and the logs stay.
"""

import sys
import time
from pathlib import Path
from textwrap import shorten

from tests.lab.command import Command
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


def play(directory: Path, settings: Settings) -> list[str]:
    with lab_run(directory, settings, Speaker().hear) as run:
        if not run.is_isolated:
            print(f"Only processes fail in this run, no networks or disks: {run.reason}", flush=True)
        try:
            run.play()
        except KeyboardInterrupt:
            if not run.report.complaints:
                raise
        finally:  # also if the lab itself fails
            print("", *run.report.table(), "", sep="\n", flush=True)
    return run.report.complaints


def main() -> int:
    command = Command("tests.lab", __doc__, minutes=5)
    command.add_argument("--loopback", action="store_true", help="give the hosts no networks of their own")
    options = command.parse_args()
    settings = Settings(options.seed, options.minutes * 60, isolated=False if options.loopback else None)
    return command.play(lambda _, directory: play(directory, settings), options.seed)


if __name__ == "__main__":
    sys.exit(main())
