"""Memory that a node has freed, and that its C library keeps, is no reason to refuse puts."""

from __future__ import annotations

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from actors import MemoryNetwork
from kvstore.node.wiring import _make_sources
from kvstore.process import headroom
from kvstore.process.memory_limit import Memory

MIB = 1 << 20


# With 190 of 256 MiB, puts would not begin to be refused, but a refusal would not end either.
@pytest.mark.parametrize(("own_mib", "judged_mib"), [(202, 70), (190, 70), (150, 150)])
def test_a_node_that_seems_full_first_returns_what_it_has_freed(own_mib, judged_mib, monkeypatch):
    own = [own_mib * MIB]
    library = SimpleNamespace(malloc_trim=lambda _: own.append(70 * MIB))
    monkeypatch.setattr(headroom, "ctypes", SimpleNamespace(CDLL=lambda _: library))
    gauge = SimpleNamespace(read=lambda: Memory(own[-1], 256 * MIB - own[-1]))
    sources = _make_sources(Mock(), MemoryNetwork().transport(), gauge)
    assert sources.memory().own_bytes == judged_mib * MIB
