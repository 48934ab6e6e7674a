"""Runs with clients that speak JSON. `tests/promises/mutants/json.txt` has bugs that they must find."""

import pytest

from tests.simulator.run import merged, passed, run_seed
from tests.simulator.shapes import JSON, SERVICE

WITH_JSON = 1  # a seed of `service`
EXPECTED = (
    *("status", "open_session", "close_session", "put", "delete", "delete_prefix", "txn", "condition_failed"),
    *("get", "list", "children", "events", "write answered again"),
    *(f"wait ended by {cause}" for cause in ("events", "time", "permission_denied")),
)


def missing(outcomes, *more):
    counts = merged(outcomes)
    return [name for name in (*EXPECTED, *more) if not counts[f"json {name}"]]


def test_a_short_run_passes():
    [outcome] = passed([1], 2.0, JSON)
    assert outcome.counts["json put"] and outcome.counts["json events"]


@pytest.mark.nightly
def test_json_clients_are_served_beside_a_node_that_ails():
    assert not missing(passed([WITH_JSON], 0.0, SERVICE))


@pytest.mark.nightly
def test_json_clients_lose_and_repeat_nothing_under_drawn_faults():
    assert not missing(passed(range(2, 8), 4.0, JSON), "outcome_unknown", "session_expired", "compacted")


@pytest.mark.nightly
def test_a_seed_has_one_trace():
    first, second = (run_seed(3, 2.0, keep_trace=True, shape=JSON) for _ in range(2))
    assert first.counts["json open_session"] and first.lines == second.lines
