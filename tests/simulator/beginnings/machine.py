"""The state machine of simulated replicas. Its state tells which commands it has had, and in which order."""

from collections.abc import Callable
from hashlib import blake2b

import msgpack

from raft.state_machine import BaseStateMachine, Scanned, WholeRestorer

CHAIN = b"chain"  # the key of a hash over all commands so far, which is also each answer
INDEX = b"index"
SLICES = 60  # of a snapshot: more than even a hurried turn takes


class Dictionary(BaseStateMachine):
    """A command is a number, a key and a value. `tell` hears each index with its number and both chains."""

    snapshot_copies = True

    def __init__(self, tell: Callable[[int, int | None, bytes, bytes], None] = lambda *_: None) -> None:
        self.contents: dict[bytes, bytes] = {CHAIN: b"", INDEX: b"0"}
        self._tell = tell

    def apply(self, first_index, bodies):
        return [self._apply_one(index, body) for index, body in enumerate(bodies, first_index)]

    def _apply_one(self, index, body):
        before, number = self.contents[CHAIN], None
        if body is not None:
            number, key, value = msgpack.unpackb(body)
            self.contents |= {key: value, CHAIN: blake2b(before + body, digest_size=8).digest()}
        self.contents[INDEX] = b"%d" % index
        self._tell(index, number, before, self.contents[CHAIN])
        return None if body is None else self.contents[CHAIN]

    def query(self, bodies):
        return [self.contents[CHAIN] for _ in bodies]

    def snapshot(self):
        return iter(list(self._slices()))

    def _slices(self):
        """An empty slice ends the turn, so the contents are read some turns after the snapshot began."""
        for _ in range(SLICES):
            yield from (b" ", b"")
        yield msgpack.packb(self.contents)

    def restorer(self):
        return WholeRestorer(lambda data: setattr(self, "contents", msgpack.unpackb(data[SLICES:])))


class LazyDictionary(Dictionary):
    """Its snapshot is a generator that reads the live state."""

    snapshot_copies = False

    def snapshot(self):
        return self._slices()


class ScannedDictionary(LazyDictionary, Scanned):
    """Replicas compare its fingerprints, and it may end a turn after any command."""

    def scan(self):
        yield None
        yield int.from_bytes(self.contents[CHAIN])

    def apply_some(self, first_index, bodies, *, is_time_up):
        return self.apply(first_index, bodies[: 1 + first_index % 4])


class DurableDictionary(LazyDictionary):
    """Its contents outlive the process, as in a database on the replica's disk."""

    def applied_index(self):
        return int(self.contents[INDEX])


MACHINES = (Dictionary, LazyDictionary, ScannedDictionary, DurableDictionary)
