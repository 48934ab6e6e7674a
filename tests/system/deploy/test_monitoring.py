"""The alert rules and the Grafana board: they name series that exist, and the rules do what they say."""

import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from kvstore.gateway.alarms.alarm_list import ALARMS
from kvstore.protocol.metric_names import JOB_SERIES, SERIES
from tests.system.deploy.programs import program
from tests.unit.project.tree import ROOT

RULES = ROOT / "deploy" / "prometheus" / "alerts.yml"
RULE_TESTS = Path(__file__).with_name("alerts_test.yml")
BOARD = ROOT / "deploy" / "grafana" / "assent.json"
RUNBOOK = ROOT / "docs" / "operations.md"

# Names of series with their labels, as in assent_alarm{name="fenced"} or by (job, kind).
SELECTOR = re.compile(r"\b(assent_\w+|process_\w+|up)\b(?:\{([^}]*)\})?")
GROUPED = re.compile(r"\b(?:by|without|on|ignoring) \(([^)]*)\)")
OF_PROMETHEUS = {"job", "instance", "le"}


def rules() -> list[dict[str, Any]]:
    [group] = yaml.safe_load(RULES.read_text(encoding="utf-8"))["groups"]
    found: list[dict[str, Any]] = group["rules"]
    return found


def rule_tests() -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = yaml.safe_load(RULE_TESTS.read_text(encoding="utf-8"))["tests"]
    return found


def queries_of(panels: list[dict[str, Any]]) -> Iterator[str]:
    for panel in panels:
        yield from (target["expr"] for target in panel.get("targets", ()))
        yield from queries_of(panel.get("panels", []))


def board() -> dict[str, Any]:
    found: dict[str, Any] = json.loads(BOARD.read_text(encoding="utf-8"))
    return found


def labels_by_series() -> dict[str, set[str]]:
    """As Prometheus has them."""
    of_no_node = ("up", "assent_up", "assent_snapshot_last_good_timestamp_seconds")
    known = {name: set(OF_PROMETHEUS) for name in of_no_node}
    for series in (*SERIES, *JOB_SERIES):
        name = series.name if series.name.startswith("process_") else f"assent_{series.name}"
        parts = [f"{name}_{part}" for part in ("bucket", "sum", "count")]
        for each in parts if series.kind == "histogram" else [name]:
            known[each] = OF_PROMETHEUS | set(series.labels)
    return known


def wrong_in(query: str) -> list[str]:
    """Series and labels that do not exist."""
    known = labels_by_series()
    used = SELECTOR.findall(query)
    assert used, query
    wrong = [name for name, _ in used if name not in known]
    labels = {label for name, _ in used for label in known.get(name, ())}
    labels.update(re.findall(r'label_replace\(.*?}, "(\w+)"', query))
    named = [re.split(r"!?[=~]", part)[0].strip() for _, inner in used for part in inner.split(",") if part]
    named += [label.strip() for group in GROUPED.findall(query) for label in group.split(",") if label]
    return wrong + [label for label in named if label not in labels]


@pytest.mark.parametrize("rule", rules(), ids=lambda rule: rule["alert"])
def test_a_rule_names_series_that_exist(rule: dict[str, Any]) -> None:
    assert wrong_in(rule["expr"]) == []


@pytest.mark.parametrize("query", sorted(set(queries_of(board()["panels"]))))
def test_the_board_names_series_that_exist(query: str) -> None:
    assert wrong_in(query) == []


def test_the_board_says_which_line_is_which() -> None:
    """Without `showLegend`, Grafana may hide the names."""
    lines = [panel for panel in board()["panels"] if panel["type"] == "timeseries"]
    assert lines and all(panel["options"]["legend"]["showLegend"] for panel in lines)


def test_the_panel_of_alarms_has_the_tested_query_and_is_green_only_at_zero() -> None:
    [panel] = [each for each in board()["panels"] if each["title"] == "Alarms"]
    tested = {case["expr"] for test in rule_tests() for case in test.get("promql_expr_test", ())}
    assert set(queries_of([panel])) <= tested
    steps = panel["fieldConfig"]["defaults"]["thresholds"]["steps"]
    assert [(step["value"], step["color"]) for step in steps] == [(None, "red"), (0, "green"), (1, "red")]


def test_a_wrong_name_is_seen() -> None:
    assert wrong_in("rate(assent_wal_sync_seconds[5m])") == ["assent_wal_sync_seconds"]
    assert wrong_in('assent_alarm{node="n1"}') == ["node"]
    assert wrong_in("sum by (job, plane) (assent_raft_term)") == ["plane"]


@pytest.mark.nightly
def test_the_rules_do_what_they_say() -> None:
    promtool = program("promtool", "prometheus")
    if promtool is None:  # all that can be said of the cases without it
        cases = [case for test in rule_tests() for case in test["alert_rule_test"]]
        assert {case["alertname"] for case in cases} == {rule["alert"] for rule in rules()}
        return
    tested = subprocess.run(
        [promtool, "test", "rules", RULE_TESTS], capture_output=True, text=True, timeout=60
    )
    assert tested.returncode == 0, tested.stdout + tested.stderr


def test_every_rule_is_tested_with_an_alert() -> None:
    cases = [case for test in rule_tests() for case in test["alert_rule_test"]]
    tested = {case["alertname"] for case in cases if case.get("exp_alerts")}
    assert tested == {rule["alert"] for rule in rules()}


# ---------------------------------------------------------------- the runbook


def anchors() -> set[str]:
    """The headings of the runbook, as links name them."""
    headings = re.findall(r"^#+ (.+)$", RUNBOOK.read_text(encoding="utf-8"), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def test_the_runbook_has_a_section_for_each_alarm() -> None:
    assert ALARMS.keys() - anchors() == set()


def test_the_runbook_has_the_section_that_each_rule_names() -> None:
    for rule in rules():
        page, _, anchor = rule["annotations"]["runbook"].partition("#")
        assert ROOT / page == RUNBOOK
        assert anchor in anchors() or anchor == "{{ $labels.name }}", rule["alert"]


@pytest.mark.parametrize("name", ["docs/deployment.md", "deploy/prometheus/alerts.yml"])
def test_the_scrape_example_has_the_interval_that_grafana_assumes(name: str) -> None:
    assert "scrape_interval: 15s" in (ROOT / name).read_text(encoding="utf-8")
