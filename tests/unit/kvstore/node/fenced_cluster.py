"""A cluster in memory in which the state of one node can be made wrong."""

from zlib import crc32

from kvstore import protocol
from kvstore.protocol import Refusal, Results
from kvstore.state_machine.state_machine import StoreMachine
from raft.applier.fingerprint_comparison import CHECK_EVERY
from tests.harness.memory_cluster import MemoryCluster


class Bendable(StoreMachine):
    """A store whose fingerprint can be made that of another state."""

    bend = 0

    def fingerprint(self) -> int:
        return crc32(self.digest()) ^ self.bend


class FencedCluster(MemoryCluster):
    """One of its nodes is to be bent."""

    def write(self, count: int) -> None:
        caller = self.client(self.leader())
        for number in range(0, count, 64):
            bodies = [put(b"/k/%d" % each) for each in range(number, min(number + 64, count))]
            assert {code for code, *_ in caller.call(protocol.WRITE, bodies)} == {protocol.OK}

    def bend(self, name: str) -> None:
        machine = self.systems[name]._by_name["applier"].actor._machine  # type: ignore[attr-defined]
        assert isinstance(machine, Bendable)
        machine.bend = 1

    def is_fenced(self, name: str) -> bool:
        return self.status(name)["fenced"] is not None

    def fence(self, name: str) -> None:
        self.bend(name)
        self.write(CHECK_EVERY)
        self.run(1.0)
        assert {each: self.is_fenced(each) for each in self.names} == {
            each: each == name for each in self.names
        }

    def answer(self, name: str, kind: int, body: bytes) -> Results | Refusal:
        caller = self.client(name)
        caller.ask(kind, [body])
        self.run(0.2)
        [reply] = caller.replies()
        return reply


def put(key: bytes) -> bytes:
    return protocol.put_body(0, 0, 0, key, b"v")
