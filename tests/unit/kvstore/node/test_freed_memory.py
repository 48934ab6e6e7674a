"""Memory that a node has freed, and that its C library keeps, is no reason to refuse puts."""

from random import Random
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from kvstore.node.vitals import ProcessMonitor
from kvstore.process import headroom
from kvstore.process.memory_limit import Memory
from tests.harness.fake_dependencies import simulated_platform

MIB = 1 << 20


# With 190 of 256 MiB, puts would not begin to be refused, but a refusal would not end either.
# No malloc_trim() is made while the applier returns the memory in steps.
@pytest.mark.parametrize(
    ("own_mib", "is_in_steps", "judged_mib"),
    [(202, False, 70), (190, False, 70), (150, False, 150), (202, True, 202)],
)
def test_a_node_that_seems_full_first_returns_what_it_has_freed(
    own_mib, is_in_steps, judged_mib, monkeypatch
):
    own = [own_mib * MIB]
    library = SimpleNamespace(malloc_trim=lambda _: own.append(70 * MIB))
    monkeypatch.setattr(headroom, "ctypes", SimpleNamespace(CDLL=lambda _: library))
    gauge = SimpleNamespace(read=lambda: Memory(own[-1], 256 * MIB - own[-1]))
    applier = Mock(returns_memory_in_steps=lambda: is_in_steps)
    process = ProcessMonitor(Mock(), simulated_platform(Random(), gauge), Mock(), dict, applier, None)
    assert process.memory_use().own_bytes == judged_mib * MIB
