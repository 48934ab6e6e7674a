"""Counts the Python bytecodes and calls that a lone put takes on each node, by part of the code.

`python -m bench.bytecodes`. Three whole nodes run in one thread, with a network in memory and logs that
sync nothing. The result is the mean over some puts. It measures no time, so it is the same on every
machine, however busy. It also shows changes that would be lost in the noise of a clock. Work of libzmq and
the system is not included.

`--functions 40` also shows the most expensive functions.
"""

from __future__ import annotations

import argparse
import logging
import random
import sys
import tempfile
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing
from itertools import islice
from pathlib import Path
from types import FrameType
from typing import Any

from actors import ManualClock, MemoryNetwork, System
from bench.compare_with_peers import VALUE_BYTES
from bench.parts import by_part
from kvstore import protocol
from kvstore.node.find_own_cluster import Origin
from kvstore.node.node import LIMITS, build_system
from kvstore.node.settings import NodeSettings
from raft.disk.data_directory import DataDirectory
from raft.disk.file_system import Descriptor, OsFiles

ROOT = f"{Path(__file__).resolve().parent.parent}/"
LEADER, *FOLLOWERS = NAMES = ("n1", "n2", "n3")
START_SECONDS = 1.5  # until there is a leader
STEP_SECONDS = 0.0002  # from turn to turn
WARM_UP_PUTS = 50
PUTS = 20


class _UnsyncedFiles(OsFiles):
    def fdatasync(self, descriptor: Descriptor) -> None:
        pass


def _endpoint(name: str, port: str) -> str:
    return f"ipc:///{name}/{port}"


class Trio:
    """Three nodes and a client. The first node leads. Owned by one count."""

    def __init__(self, directory: Path, stack: ExitStack) -> None:
        self.clock, self._network, self._rng = ManualClock(), MemoryNetwork(), random.Random(1)
        self.systems = {
            name: stack.enter_context(closing(self._start(name, directory, stack))) for name in NAMES
        }
        for system in self.systems.values():
            system.start()
        while self.clock.now() < START_SECONDS:
            self._turn_all()
        self._client = self._network.connect_client(_endpoint(LEADER, "client"))
        self._asked = 0
        self.at_work = ""  # whose turn it is
        [[_, _, self._session]] = self.ask(protocol.open_session_body(bytes(16)))

    def _start(self, name: str, directory: Path, stack: ExitStack) -> System:
        cluster = {each: _endpoint(each, "peer") for each in NAMES}
        owner = DataDirectory(directory / name, "bytecodes", name, _UnsyncedFiles())
        stack.enter_context(closing(owner))
        settings = NodeSettings(
            name=name,
            data_dir=directory / name,
            peer=cluster[name],
            client=_endpoint(name, "client"),
            watch=_endpoint(name, "watch"),
            cluster=cluster,
            cluster_id=1,
            priority=int(name == LEADER),
        )
        return build_system(
            settings,
            owner.open_log(),
            transport=self._network.transport(LIMITS),
            clock=self.clock,
            rng=self._rng,
            origin=Origin(1, self._rng.getrandbits(63), cluster),
        )

    def put(self, number: int) -> None:
        key = f"/lone/{number % 10}".encode()
        self.ask(protocol.put_body(self._session, number, number, key, bytes(VALUE_BYTES)))

    def ask(self, body: bytes) -> list[list[Any]]:
        """Sends one command to the leader, and returns its result."""
        self._asked += 1
        self._client.send(protocol.encode_request(protocol.WRITE, self._asked, 1000, [body]))
        while True:
            self._turn_all()
            for payload in self._client.receive():
                reply = protocol.decode_reply(payload)
                assert isinstance(reply, protocol.Results), reply
                return protocol.split_results(reply.blob, reply.request_count)

    def _turn_all(self) -> None:
        """Gives a turn to each node that has something to do, since only such a node would wake."""
        for name, system in self.systems.items():
            deadline = system.next_deadline()
            if system._transport.ready_ports or (deadline is not None and deadline <= self.clock.now()):
                self.at_work = name
                system.turn()
        self.at_work = ""
        self.clock.advance(STEP_SECONDS)


Counts = dict[str, Counter[str]]
"""How often each function was met, by node."""


def count(trio: Trio, puts: int) -> tuple[Counts, Counts]:
    """Returns the bytecodes and the calls of this many puts."""
    bytecodes: Counts = {name: Counter() for name in ("", *NAMES)}
    calls: Counts = {name: Counter() for name in ("", *NAMES)}

    def trace(frame: FrameType, event: str, _: object) -> Any:
        code = frame.f_code
        function = f"{code.co_filename.removeprefix(ROOT)}:{code.co_qualname}"
        if event == "call":
            frame.f_trace_lines, frame.f_trace_opcodes = False, True
            calls[trio.at_work][function] += 1
        elif event == "opcode":
            bytecodes[trio.at_work][function] += 1
        return trace

    for number in range(WARM_UP_PUTS):
        trio.put(number + 1)
    sys.settrace(trace)
    try:
        for number in range(puts):
            trio.put(WARM_UP_PUTS + number + 1)
    finally:
        sys.settrace(None)
    return bytecodes, calls


def table(counted: Mapping[str, Counter[str]], puts: int) -> Iterator[tuple[str, float, float]]:
    """Yields name, leader's count and mean follower's count for one put, the highest counts first."""
    leader, *followers = (counted[name] for name in NAMES)
    both: Counter[str] = sum(followers, Counter())
    for each, _ in (leader + both).most_common():
        yield each, leader[each] / puts, both[each] / len(followers) / puts


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.bytecodes")
    parser.add_argument(
        "--functions", type=int, default=0, help="also show this many of the most expensive ones"
    )
    chosen = parser.parse_args(arguments)
    logging.disable()
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        bytecodes, calls = count(Trio(Path(directory), stack), PUTS)
    print(f"a lone put of {VALUE_BYTES} bytes, Python {sys.version.split()[0]}\n  leader  follower")
    for what, counted in (("bytecodes", bytecodes), ("calls", calls)):
        sums = {name: Counter({what: functions.total()}) for name, functions in counted.items()}
        print_rows(table(sums, PUTS))
    print("bytecodes, by part of the code")
    print_rows(table({name: by_part(functions) for name, functions in bytecodes.items()}, PUTS))
    print_rows(islice(table(bytecodes, PUTS), chosen.functions))
    return 0


def print_rows(rows: Iterable[tuple[str, float, float]]) -> None:
    for what, leader, follower in rows:
        if max(leader, follower) >= 0.5:
            print(f"{leader:8.0f}  {follower:8.0f}  {what}")


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
