"""Format 1 of the library's envelopes, sessions, calls, values and key files."""

from collections import Counter, OrderedDict, deque

import msgpack

from actors.shared_key import SharedKey
from raft.applier.sessions import SessionRestorer, Sessions
from raft.replicated.machine import ObjectMachine
from tests.golden.catalog import HERE
from tests.raft.replicated.stock import LEAVES, Box, Label, Point, Stock

VALUE = [
    *LEAVES,
    Box(Label(Point(1))),
    {1},
    frozenset([2]),
    deque([3], 4),
    Counter(a=1),
    OrderedDict(b=bytearray(b"c")),
]


def test_the_log_and_the_snapshot_give_the_same_state():
    entries, snapshot = msgpack.unpackb((HERE / "replicated-1.bin").read_bytes())
    for has_snapshot in (False, True):
        machine, tables = ObjectMachine(Stock()), [Sessions(0)]
        if has_snapshot:  # then all entries are repetitions
            restorer = SessionRestorer(machine.restorer(), 0, tables.append)
            for byte in snapshot:
                restorer.feed(bytes([byte]))
            restorer.finish()
        machine.apply(1, [tables[-1].unwrap(index, body) for index, body in entries])
        assert repr(machine.state.items) == repr({"tea": 5, "all": VALUE})


def test_a_key_file_keeps_its_meaning():
    """The secret and its public key are the example of RFC 7748, section 6.1."""
    assert SharedKey(HERE / "replica-1.key").pair.public.hex().startswith("8520f0098930a754")
