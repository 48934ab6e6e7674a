"""A moved job leaves its value in the history, for which a full memory has no room."""

import pytest

from kvstore import protocol
from kvstore.state_machine.compaction_policy import Compactor, HistoryPolicy
from kvstore.state_machine.state_machine import StoreMachine
from tests.harness.fake_dependencies import memory_pressure


@pytest.mark.parametrize(
    ("full", "puts", "deletes", "goes"),
    [
        (["n1"], True, True, True),
        ([], True, True, False),
        (["n1"], False, True, False),
        (["n1"], True, False, False),
    ],
)
def test_history_goes_only_if_moves_grow_a_full_node(full, puts, deletes, goes):
    machine, value = StoreMachine.offline(), bytes(1 << 20)
    compactor = Compactor(HistoryPolicy(), machine.kept_history, memory_pressure(filled=full))
    machine.apply(1, [protocol.put_body(0, 0, 0, b"%d" % job, value) for job in range(30)])
    for job in range(30):
        bodies = compactor.due_commands(job)
        bodies += [protocol.put_body(0, 0, 0, b"later/%d" % job, value)] * puts
        bodies += [protocol.delete_body(0, 0, 0, b"%d" % job)] * deletes
        machine.apply(machine.applied_index + 1, bodies)
        assert not goes or machine.store.history_bytes < 12 << 20
    assert bool(machine.store.compact_revision) == goes
