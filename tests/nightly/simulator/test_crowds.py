"""Watchers whose nodes hold events for a moment, as they do for crowds: what is told stays true."""

import pytest

from kvstore.watch.hub import WatchHub
from kvstore.watch.streams import Stream
from tests.simulator.run import first_failure, passed

SEEDS = 6
SECONDS = 3.0


@pytest.fixture
def held(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """How many revisions each message had."""
    found: list[int] = []
    release = WatchHub._release

    def counting(plane: WatchHub, stream: Stream) -> None:
        if stream.held:
            found.append(len(stream.held))
        release(plane, stream)

    monkeypatch.setattr(WatchHub, "_release", counting)
    return found


def test_watchers_in_a_crowd_are_told_the_truth(held: list[int]) -> None:
    passed(range(1, SEEDS + 1), SECONDS, "crowded")
    assert sum(size > 1 for size in held) > SEEDS, "nothing was held"


def test_what_is_held_and_forgotten_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    """A planted bug: the sequence goes on without it, and the heartbeats promise that it was sent."""
    release = WatchHub._release

    def forgetful(plane: WatchHub, stream: Stream) -> None:
        if len(stream.held) > 1:
            plane._held_bytes -= len(stream.held[0])
            stream.held_bytes -= len(stream.held[0])
            stream.held_events -= 1
            del stream.held[0]
        release(plane, stream)

    monkeypatch.setattr(WatchHub, "_release", forgetful)
    # In some runs another oracle speaks first, of a bookmark.
    reports = (first_failure([seed], SECONDS, "crowded") for seed in range(1, 20))
    assert any("is not reliable: nothing of revision" in report for report in reports)
