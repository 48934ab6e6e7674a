"""A look for garbage is a pause of the whole node, as long as what it looks at."""

import gc
from collections import deque
from collections.abc import Iterator
from types import SimpleNamespace

import pytest

from kvstore import protocol
from kvstore.node import node
from kvstore.process.memory import COLLECT_AFTER, MADE_BETWEEN_COLLECTIONS, YoungCollector
from kvstore.state_machine.state_machine import StoreMachine
from raft.actor_messages import Committed
from raft.snapshot_actor_messages import InstalledSlice, InstalledSliceWanted, RestoreSnapshot
from tests.harness.fake_dependencies import lone_applier
from tests.harness.memory_cluster import settings_of
from tests.unit.kvstore.state_machine.machine_log import Log
from tests.unit.kvstore.state_machine.transaction_log import put, written
from tests.unit.raft.lone_actor import Surroundings

MAX_OBJECTS = 35_000  # 2 to 8 ms
BATCH = 512
SLICE_BYTES = 65_536
LOG_ENTRIES = 16_384  # of those that are applied, as many stay in memory


@pytest.fixture
def looked_at() -> Iterator[list[int]]:
    """How many objects each look has looked at, in a process whose settings are those of a node."""
    found: list[int] = []

    def note(phase: str, facts: dict[str, int]) -> None:
        if phase == "start":
            found.append(sum(len(gc.get_objects(each)) for each in range(facts["generation"] + 1)))

    before = gc.get_threshold()
    gc.collect()
    gc.freeze()
    gc.set_threshold(*COLLECT_AFTER)
    gc.callbacks.append(note)
    try:
        yield found
    finally:
        gc.callbacks.remove(note)
        gc.set_threshold(*before)
        gc.unfreeze()


def write_over(log: Log, looks: YoungCollector, puts: int) -> None:
    """Few new keys, and a past that is given back as fast as it grows; and the log's own entries."""
    entries: deque[tuple[int, int, bytes]] = deque(maxlen=LOG_ENTRIES)
    for first in range(0, puts, BATCH):
        bodies = [
            protocol.put_body(0, 0, 0, b"k%d" % (number % 40_000), b"v")
            for number in range(first, first + BATCH)
        ]
        entries.extend([(1, 0, body) for body in bodies])
        log.apply(*bodies)
        if first % (32 * BATCH) == 0:
            log.apply(protocol.compact_body(0, 0, 0, max(1, log.machine.revision - 50_000)))
        looks.note(log.machine.objects_made)


@pytest.mark.nightly
def test_a_look_is_short_however_long_keys_are_written_over(looked_at: list[int]) -> None:
    """Python by itself waits until more was made than given back, and then looks at a hundred thousand."""
    write_over(Log(), YoungCollector(), 200_000)
    _at_once = [[number] for number in range(2 * COLLECT_AFTER[0])]  # so Python, too, finds that it is time
    assert len(looked_at) > 200_000 // MADE_BETWEEN_COLLECTIONS and max(looked_at) <= MAX_OBJECTS, looked_at


@pytest.mark.nightly
def test_a_look_is_short_where_large_transactions_come_one_by_one(looked_at: list[int]) -> None:
    """Behind a lone entry nobody looked before the next tick, by when there were seventy thousand objects."""
    machine = StoreMachine.offline()
    world = Surroundings(lone_applier(machine))
    for number in range(900):
        puts = [put(b"k%d" % (each % 40_000)) for each in range(number * 128, (number + 1) * 128)]
        world.tell(Committed(machine.applied_index + 1, [written(then=puts)], [], []))
        past = protocol.compact_body(0, 0, 0, max(1, machine.revision - 10))
        world.tell(Committed(machine.applied_index + 1, [past], [], []))
        if number == 320:  # all keys are there: from here on as much is given back as is made
            gc.freeze()
            looked_at.clear()
    _at_once = [[number] for number in range(2 * COLLECT_AFTER[0])]  # so Python, too, finds that it is time
    assert len(looked_at) > 5 and max(looked_at) <= MAX_OBJECTS, looked_at


@pytest.mark.nightly
def test_a_look_is_short_while_a_snapshot_is_restored(looked_at: list[int]) -> None:
    """What it replaces is given back meanwhile, so Python sees no more objects than before."""
    log = Log()
    log.apply(*[protocol.put_body(0, 0, 0, b"k%d" % number, b"v") for number in range(100_000)])
    content = b"".join(log.machine.snapshot())
    replaced = [(1, number, b"") for number in range(200_000)]
    machine = StoreMachine.offline()
    world = Surroundings(lone_applier(machine))
    gc.freeze()  # in a node, what is replaced is old. Here it would depend on when Python has last looked
    looked_at.clear()
    world.tell(RestoreSnapshot(log.machine.applied_index, len(content), 1))
    while wanted := world.take(InstalledSliceWanted):
        offset = wanted[0].offset
        world.tell(InstalledSlice(log.machine.applied_index, offset, content[offset : offset + SLICE_BYTES]))
        del replaced[-4096:]
    assert machine.revision == log.machine.revision
    assert len(looked_at) > 5 and max(looked_at) <= MAX_OBJECTS, looked_at


def test_a_node_says_at_its_start_that_its_python_is_slow(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    class GoesOn(Exception):
        """The start is as far as this test wants it."""

    def go_on(_environment: object) -> None:
        raise GoesOn

    monkeypatch.setattr(node, "sys", SimpleNamespace(abiflags="t"))
    monkeypatch.setattr(node, "ServiceManager", go_on)
    # These two change the process, which is that of all tests.
    monkeypatch.setattr(node, "within_open_files", lambda limits: limits)
    monkeypatch.setattr(node.logs, "configure", lambda *words: None)
    with pytest.raises(GoesOn):
        node.run_node(settings_of("n1", {}))
    [said] = [record.getMessage() for record in caplog.records]
    assert said.startswith("event=slow_garbage_collector python=") and "remedy='use " in said
