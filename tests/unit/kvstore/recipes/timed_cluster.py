"""A fake cluster whose leader tells the time, and clocks that a test moves."""

import time

from kvstore.recipes.schedules import cluster_clock
from tests.unit.kvstore.client.fake_server import FakeCluster


class TimedCluster(FakeCluster):
    """Stamps each write with `unix_time()`."""

    def __init__(self, unix_time=time.time):
        super().__init__(3)
        self.clock = unix_time

    def __enter__(self):
        super().__enter__()
        self.tell_time(self.clock())
        return self


class MovedClock:
    """The true time `now`, which only the test moves. The wall clock of workers is wrong by `error`."""

    def __init__(self, monkeypatch, now=1_800_000_000.3):
        self.now, self.error = now, 0.0
        monkeypatch.setattr(cluster_clock, "time", self)
        for module in ("cluster_clock", "schedule", "run"):
            monkeypatch.setattr(
                f"kvstore.recipes.schedules.{module}.lease_now", lambda: self.now - 1_799_000_000
            )
        monkeypatch.setattr("kvstore.recipes.schedules.jobs.time", self)
        monkeypatch.setattr(cluster_clock, "Sleep", self._sleep)

    def time(self):
        return self.now + self.error

    def _sleep(self, seconds, sleep=cluster_clock.Sleep):
        self.now += seconds
        return sleep(0.0)
