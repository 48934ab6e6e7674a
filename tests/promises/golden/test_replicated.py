"""Format 1 of the library's envelopes, sessions, calls, values and key files, and what a release stored."""

import json
from collections import Counter, OrderedDict, deque
from contextlib import ExitStack
from shutil import unpack_archive

import msgpack
import pytest

from actors.memory_transport import MemoryNetwork
from actors.shared_key import SharedKey
from raft.applier.sessions import SessionRestorer, Sessions
from raft.replicated import replicate
from raft.replicated.machine import ObjectMachine
from tests.promises.golden.catalog import HERE
from tests.promises.golden.released_library import BOOKINGS, NAMES, WAIT_SECONDS, Ledger
from tests.unit.raft.replicated.stock import LEAVES, Box, Label, Point, Stock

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


@pytest.mark.parametrize("version", ["0.6.0", "0.7.0", "0.8.0", "0.9.0", "1.0.0", "1.1.0", "1.2.0", "2.0.0"])
def test_replicas_go_on_with_the_directories_of_each_release(version, tmp_path):
    """The network is in memory, because the ports that the log names may be taken."""
    unpack_archive(HERE / f"library-{version}.zip", tmp_path)
    members = json.loads((tmp_path / "members.json").read_text())
    network, expected = MemoryNetwork(), Ledger()
    for booking in BOOKINGS:
        expected.book(booking)
    with ExitStack() as stack:
        ledgers = []
        for name in NAMES:
            assert list((tmp_path / name).glob("wal/snapshot-*"))
            options = {"storage": tmp_path / name, "transport": network.transport(), "joins": True}
            ledger = replicate(Ledger(), name, members=members, timeout_seconds=WAIT_SECONDS, **options)
            ledgers.append(stack.enter_context(ledger))
        for ledger in ledgers:
            assert ledger.content() == expected.content()
            assert ledger.book(BOOKINGS[0]) == expected.book(BOOKINGS[0])
            assert ledger.replica.fenced is None
