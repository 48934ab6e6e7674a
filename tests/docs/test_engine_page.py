"""docs/client-engine.md against the engine: its timers, its parts and its states."""

import re

from kvstore.base import codes
from kvstore.client.engine import stream_health, timeouts
from kvstore.client.engine.link import LinkState
from kvstore.client.engine.watch import Phase
from tests.docs.markdown import ROOT, section, table

PAGE = ROOT / "docs" / "client-engine.md"


def test_the_timers_are_those_of_the_code():
    constants = vars(codes) | vars(stream_health) | vars(timeouts)
    rows = re.findall(r"(?m)^\| `(\w+)` \| ([\d.]+) \|", table(PAGE, "constant"))
    assert rows and [(name, float(seconds)) for name, seconds in rows] == [
        (it, constants[it]) for it, _ in rows
    ]


def test_each_part_is_a_class_of_the_engine():
    source = "".join(
        path.read_text(encoding="utf-8") for path in (ROOT / "kvstore/client/engine").glob("*.py")
    )
    parts = re.findall(r"(?m)^\| `(\w+)` \|", table(PAGE, "part"))
    assert parts and [name for name in parts if f"class {name}:" not in source] == []


def test_each_state_is_explained():
    for heading, states in ("A link", LinkState), ("A watch", Phase):
        assert [state.name for state in states if state.name not in section(PAGE, heading)] == []
