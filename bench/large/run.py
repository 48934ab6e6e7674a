"""One life of a large store: it is filled, overwritten, restarted, saved, rebuilt and thinned out."""

import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from bench.harness import say
from bench.large.sides import ELECTION_TIMEOUT_MS, PATIENCE_SECONDS, Assent, Side, work
from tests.harness.process_cluster import ClusterFailed

MEBIBYTE = 1 << 20
KEPT_SHARE = 10  # a tenth of the keys survives the deletion
MAX_OVERWRITES = 20_000
SETTLE_SECONDS = 10.0  # the memory has come back when it has not fallen for this long


class Shape(NamedTuple):
    name: str
    keys: int
    value_bytes: int
    puts_in_request: int
    is_for_writes: bool = False  # its overwrites are single puts, at most MAX_OVERWRITES

    def scaled(self, scale: float) -> Shape:
        return self._replace(keys=max(KEPT_SHARE, round(self.keys * scale)))


SHAPES = {
    "objects": Shape("10 KiB", 200_000, 10 << 10, 1),
    "keys": Shape("100 bytes", 2_000_000, 100, 100),
    "blobs": Shape("1 MiB", 2_000, MEBIBYTE, 1),
    "1k": Shape("1 KiB", 2_000_000, 1 << 10, 100, is_for_writes=True),
    "40k": Shape("40 KiB", 50_000, 40 << 10, 1, is_for_writes=True),
    "400k": Shape("400 KiB", 5_000, 400 << 10, 1, is_for_writes=True),
}


def live(side: Side, shape: Shape, load: Path, directory: Path, *, is_short: bool) -> dict[str, float]:
    """Returns the figures by their names. Those that only Assent has are missing for etcd.

    A short life has only the writes and the backup.
    """
    figures: dict[str, float] = {}

    def note(name: str, value: float) -> None:
        figures[name] = value
        clock = time.strftime("%H:%M:%S", time.gmtime())  # to find the phase in the nodes' logs
        say(f"{clock} {type(side).__name__}, {shape.keys} of {shape.name}: {name} {value:.2f}")

    def put(count: int, callers: int, group: int) -> int:
        job = {"keys": shape.keys, "size": shape.value_bytes, "group": group}
        said = work(load, side.etcd_endpoints(), work="put", count=count, callers=callers, **job)
        note(f"puts of {callers} callers", count / said["seconds"])
        note("longest put", max(said["longest_ms"], figures.get("longest put", 0)))
        return int(said["revision"])

    written_before, term = _written_bytes(directory), side.term()
    put(shape.keys, 32, shape.puts_in_request)
    if shape.is_for_writes:
        revision = put(min(shape.keys // 3, MAX_OVERWRITES), 8, 1)
    else:
        revision = put(shape.keys // 3, 8, shape.puts_in_request)
    if written_before is not None:
        note("written", ((_written_bytes(directory) or 0) - written_before) / MEBIBYTE)
    if is_short:
        note("backup", _backup_seconds(side, directory))
        _note_stalls(side, term, note)
        return figures
    note("memory", _most_memory(side))
    if isinstance(side, Assent):
        note("memory for a byte", figures["memory"] * MEBIBYTE / side.stored_bytes(side.names[0]))
    follower = next(name for name in reversed(side.names) if name != side.leader())
    side.kill(follower)
    begun = time.monotonic()
    side.start(follower)
    note("restart", _seconds_until_level(side, follower, revision, begun))
    if isinstance(side, Assent):
        note("restart's processor time", side.cpu_seconds(follower))
    note("backup", _backup_seconds(side, directory))
    if isinstance(side, Assent):
        with side.rebuilding(follower):
            note("rebuild", _seconds_until_level(side, follower, revision, time.monotonic()))
    doomed = shape.keys - shape.keys // KEPT_SHARE
    group = min(10_000, max(1, 64 * MEBIBYTE // shape.value_bytes))
    said = work(load, side.etcd_endpoints(), work="delete", count=doomed, callers=1, group=group)
    note("deletion", said["seconds"])
    note("memory after deletion", _settled_memory(side, min(SETTLE_SECONDS, figures["memory"] / 40)))
    _note_stalls(side, term, note)
    return figures


def _note_stalls(side: Side, first_term: int, note: Callable[[str, float], None]) -> None:
    note("elections", side.term() - first_term)
    if not isinstance(side, Assent):
        return
    logs = side.logs()
    for cause in logs.elections(ELECTION_TIMEOUT_MS / 1000):
        say(f"  {cause}")
    for whose, of_leader in (("a leader", True), ("other nodes", False)):
        turns = logs.long_turns(of_leader=of_leader)
        note(f"long turns of {whose}", len(turns))
        if turns:
            say(f"  the longest: {max(turns, key=lambda turn: turn.processor_seconds)}")


def _backup_seconds(side: Side, directory: Path) -> float:
    begun = time.monotonic()
    side.save(directory / "backup")
    seconds = time.monotonic() - begun
    (directory / "backup").unlink()
    return seconds


def _most_memory(side: Side) -> float:
    return max(map(side.resident_bytes, side.names)) / MEBIBYTE


def _settled_memory(side: Side, seconds: float) -> float:
    """Waits while the nodes free their history, and while their memory falls."""
    before = (float("inf"), float("inf"))
    while True:
        time.sleep(seconds)
        stored = sum(map(side.stored_bytes, side.names)) if isinstance(side, Assent) else 0
        now = (stored, sum(map(side.resident_bytes, side.names)))
        if all(new >= 0.99 * old for new, old in zip(now, before)):
            return _most_memory(side)
        before = now


def _seconds_until_level(side: Side, name: str, revision: int, begun: float) -> float:
    while side.own_revision(name) < revision:
        if time.monotonic() - begun > PATIENCE_SECONDS:
            raise ClusterFailed(f"{name} has not reached revision {revision}")
        time.sleep(0.1)
    return time.monotonic() - begun


def _written_bytes(directory: Path) -> int | None:
    """What the device has written, for all programs. The count of a process can be many times too high."""
    os.sync()
    device = directory.stat().st_dev
    try:
        fields = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()
    except OSError:
        return None
    return int(fields[6]) * 512
