"""The benchmark of growth: what fails a run, and that each load carries out its orders."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from bench.growth import __main__ as growth
from bench.growth.__main__ import AXES, Cost


def test_a_cost_that_grows_beyond_its_bound_fails_the_run(monkeypatch, capsys):
    monkeypatch.setattr(growth.run, "prepare_process", lambda: None)
    for large, code in (Cost(15, 3), 0), (Cost(16, 3), 1), (Cost(15, 3.1), 1):
        costs = [[Cost(10, 2), Cost(1, 1)], [large, Cost(99, 99)]]  # the other side is not judged
        monkeypatch.setattr(growth, "measure", lambda *_, costs=costs: costs)
        assert growth.main(["--axes", "topics-own"]) == code
    said = capsys.readouterr().out
    assert "| `topics-own` | 50 | 10.0 / 1.0 | 2.0 / 1.0 |" in said
    assert "rest_ms grows from 10.00 to 16.00" in said and "operation_ms grows from 2.00 to 3.10" in said


def test_a_load_that_fails_fails_the_run_and_the_next_axis_is_measured(monkeypatch, capsys):
    def measure(name, _):
        if name == "leases-own":
            raise growth.Failed("something was lost")
        return [[Cost(1, 1)]] * 2

    monkeypatch.setattr(growth.run, "prepare_process", lambda: None)
    monkeypatch.setattr(growth, "measure", measure)
    assert growth.main(["--axes", "leases-own", "line-own"]) == 1
    said = capsys.readouterr().out
    assert "leases-own: something was lost" in said and "`line-own` | 8000" in said


@pytest.mark.parametrize("name", [name for name in AXES if name.endswith("own")])
def test_each_axis_of_the_own_client_runs_at_small_sizes(name, monkeypatch):
    monkeypatch.setitem(AXES, name, AXES[name]._replace(sizes=(2, 4), rest_seconds=0.01))
    monkeypatch.setattr(growth, "SETTLE_SECONDS", 0)
    monkeypatch.setattr(growth, "OPERATIONS", 3)
    chosen = growth.run.shared_options("", "").parse_args(["--rounds", "1"])
    assert [len(costs) for costs in growth.measure(name, chosen)] == [1, 1]


def test_a_machine_that_slows_down_makes_no_cost_grow(monkeypatch):
    clock = SimpleNamespace(now=0.0, sleep=lambda seconds: setattr(clock, "now", clock.now + seconds))
    clock.monotonic = lambda: clock.now
    side = Mock(spent_ms=lambda: clock.now**2, operation_ms=lambda _: clock.now)
    monkeypatch.setattr(growth, "time", clock)
    monkeypatch.setattr(growth, "Side", lambda *_: side)
    chosen = growth.run.shared_options("", "").parse_args([])
    usual, large = growth.measure("topics-own", chosen)
    assert usual == large and usual[0].rest_ms > 0
