"""A line on standard error that says what a command does and for how long, if that is a terminal."""

import sys
from collections.abc import Callable
lazy import threading

import click

SECONDS = 1  # from one line to the next, and before the first


class Progress:
    """Shows `doing`, which may change, while the `with` statement runs. Erases the line at the end.

    Do not write to the terminal meanwhile. `pause` waits for some seconds and says whether the work is done.
    """

    def __init__(self, doing: str, pause: Callable[[float], bool] | None = None) -> None:
        self.doing = doing
        self._pause = pause
        self._end: Callable[[], None] = lambda: None

    def tell(self, doing: str) -> None:
        self.doing = doing

    def __enter__(self) -> Progress:
        if sys.stderr.isatty():
            done = threading.Event()
            thread = threading.Thread(target=self._show, args=[self._pause or done.wait], daemon=True)
            thread.start()

            def end() -> None:
                done.set()
                thread.join()

            self._end = end
        return self

    def __exit__(self, *_: object) -> None:
        self._end()

    def _show(self, pause: Callable[[float], bool]) -> None:
        seconds = width = 0
        while not pause(SECONDS):
            seconds += SECONDS
            line = f"{self.doing}: {seconds} s"
            width = max(width, len(line))
            click.echo(f"\r{line.ljust(width)}", nl=False, err=True)
        if width:
            click.echo(f"\r{' ' * width}\r", nl=False, err=True)
