"""Raft without disk and network: one of three cores proposes, until all know that it is committed."""

from __future__ import annotations

from pathlib import Path

from bench.layers.sample_puts import bodies
from bench.layers.timing import Laps, Layer
from raft.core import Core
from raft.core.membership import Configuration
from raft.storage import MemoryStorage

NODES = ("a", "b", "c")


class Trio:
    """Three cores whose messages arrive at once; owned by one lap."""

    def __init__(self) -> None:
        members = Configuration(NODES)
        self._cores = {name: Core(name, members, MemoryStorage().load()) for name in NODES}
        self._leader = self._cores[NODES[0]]
        self._leader.campaign()
        self._settle()

    def commit(self, proposed: list[bytes]) -> None:
        self._leader.propose(proposed)
        self._settle()

    @property
    def commit_index(self) -> int:
        return self._leader.commit_index

    def _settle(self) -> None:
        """Carries out what the cores want, as their owner does, but without a disk."""
        cores, is_busy = self._cores, True
        while is_busy:
            is_busy = False
            for name, core in cores.items():
                while core.has_ready():
                    is_busy = True
                    ready = core.ready()
                    for to, message in ready.messages:
                        cores[to].step(name, message)
                    for to, message in ready.messages_after_sync:
                        cores[to].step(name, message)
                    core.advance()


def steps(count: int) -> Layer:
    def laps(_: Path, calls: int) -> Laps:
        proposed = bodies(1, count)
        while True:
            trio = Trio()  # an empty log, so that no lap takes longer than the one before

            def lap(trio: Trio = trio) -> None:
                for _ in range(calls):
                    trio.commit(proposed)

            yield lap
            assert trio.commit_index >= calls * count, f"{trio.commit_index} of {calls * count} committed"

    return Layer(f"core step, batches of {count}", 1_500 if count == 1 else 25_600, laps, count)


LAYERS = [steps(1), steps(256)]
