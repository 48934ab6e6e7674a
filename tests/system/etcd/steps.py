"""Plays the steps of a campaign, and prints a line for each: what it did, and how long it took."""

import time
from collections.abc import Callable, Iterable


def play(steps: Iterable[Callable[[], str]]) -> None:
    """A step that fails is named, and ends the campaign with its exception."""
    for step in steps:
        title = step.__name__.replace("_", " ")
        began = time.monotonic()
        try:
            told = step()
        except BaseException:
            print(f"BAD  {title}", flush=True)
            raise
        print(f"ok   {title}: {told} ({time.monotonic() - began:.1f} s)", flush=True)
