"""`python -m tests.lab.campaigns.endurance.program …`: the command `assent`, as the hosts of a campaign have
it.

Its clock is wrong by the seconds in a file, if there is one. In a campaign of less than an hour, the times
after which the product warns or gives up shrink with the campaign. In a whole hour they are the real ones.
The segments of a node's log are always small, so that the light load fills and frees many of them.
"""

import os
import sys
import time
from functools import partialmethod
from importlib import import_module
from pathlib import Path
from typing import Final

from tests.lab.campaigns.endurance.times import Times
from tests.lab.files import read_whole

MINUTES: Final = "ENDURANCE_MINUTES"  # variables of the environment
CLOCK: Final = "ENDURANCE_CLOCK"
MIN_SECONDS: Final = 15.0  # no time of the product shrinks below this, so that a busy machine meets it
SEGMENT_BYTES: Final = 1 << 20
LOOK_SECONDS: Final = 0.2  # at the file of the clock
# By a word of the command, the module and the name of each time. A dictionary has several.
SHRINKING: Final = (
    ("node", "kvstore.gateway.alarms.alarm_list", "ALARMS"),
    ("doctor", "kvstore.health.doctor_time", "MAX_ARCHIVE_LAG_SECONDS"),
)


def shrink(words: list[str], times: Times) -> None:
    def shrunk(seconds: float) -> float:
        return min(seconds, times.seconds(seconds / 60, least=MIN_SECONDS))

    for word, path, name in SHRINKING:
        if word in words:
            module = import_module(path)
            found = getattr(module, name)
            if isinstance(found, dict):
                found.update({key: shrunk(seconds) for key, seconds in found.items()})
            else:
                setattr(module, name, shrunk(found))


class WrongClock:
    """Takes the place of `time.time`."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._true_time = time.time
        self._offset_seconds = 0.0
        self._look_at = 0.0

    def __call__(self) -> float:
        if time.monotonic() >= self._look_at:
            self._look_at = time.monotonic() + LOOK_SECONDS
            self._offset_seconds = read_whole(self._path).get("seconds", 0.0)
        return self._true_time() + self._offset_seconds


def main() -> None:
    if CLOCK in os.environ:  # a node of the cluster
        time.time = WrongClock(Path(os.environ[CLOCK]))  # before the product is loaded
        directory = import_module("raft.disk.data_directory").DataDirectory
        directory.open_log = partialmethod(directory.open_log, segment_bytes=SEGMENT_BYTES)
    shrink(sys.argv, Times(float(os.environ[MINUTES])))
    import_module("kvstore.cli").main()


if __name__ == "__main__":
    main()
