"""The benchmark of deployed clusters: its arithmetic, the figures in the pages, and what a run leaves."""

import os
import signal
import subprocess
import sys
from dataclasses import replace
from types import SimpleNamespace

import psutil
import pytest

from bench.deployed import publish, tables
from bench.deployed.clusters import run_only
from bench.deployed.programs import ROOT
from bench.deployed.results import PUBLISHED, Measured, Part, read_parts
from bench.deployed.rows import ROWS, WATCHED
from bench.deployed.trials import Figures, Window
from tests.harness.waiting import wait_for

RUN = [sys.executable, "-m", "bench.deployed", "--rounds", "1"]


def figures(*values: float) -> list[Figures]:
    return [Figures(value, value, value, value, value, value, 0, "") for value in values]


def test_a_row_shows_the_round_with_the_median_ratio():
    row = Measured("own", "put", "rate", 2.0, figures(10, 40, 90), figures(5, 40, 30))
    assert row.ratios == [2.0, 1.0, 3.0] and row.ratio == 2.0
    shown = tables.table("own", Part("etcd 1", "", [row]))
    assert shown.splitlines()[2].replace(" ", "").startswith("|put|10.0|5.00|")
    assert "2.00 (1.00 to 3.00)" in shown


@pytest.mark.parametrize(
    ("figure", "ours", "is_missed"),
    [("rate", 20, False), ("rate", 19, True), ("p50_ms", 20, False), ("p50_ms", 21, True)],
)
def test_a_goal_is_a_floor_for_a_rate_and_a_ceiling_for_a_time(figure, ours, is_missed):
    row = Measured("own", "put", figure, 2.0, figures(ours), figures(10))
    assert row.is_missed == is_missed


def test_a_ratio_of_latencies_stands_beside_the_latencies():
    ours, base = (replace(figures(300)[0], p50_ms=each) for each in (6, 4))
    rows = [Measured("proxy", figure, figure, None, [ours], [base]) for figure in ("rate", "p50_ms")]
    rates, times, _ = tables.table("proxy", Part("etcd 1", "", rows)).replace(" ", "").split("\n\n")
    assert "|rate|300|300|1.00|" in rates and "|p50_ms|6.00|4.00|1.50|" in times


def test_a_table_says_if_other_work_has_disturbed_a_trial():
    part = Part("etcd 1", "", [Measured("own", "put", "rate", None, figures(2), figures(1))])
    assert "disturbed" not in tables.table("own", part)
    part.rows[0].base[0].foreign_cores = 0.9
    assert "disturbed 1 of 2" in tables.table("own", part)


def test_an_operation_counts_only_when_all_watchers_have_heard_of_it():
    assert Window(1.0, [1.0] * 100, 60, 0, "").operations(WATCHED) == 10
    assert Window(1.0, [1.0] * 100, 6000, 0, "").operations(WATCHED) == 100


def test_only_the_cluster_that_is_measured_runs():
    servers = [psutil.Popen(["sleep", "600"]) for _ in range(2)]
    clusters = [SimpleNamespace(processes=lambda server=server: [server]) for server in servers]
    try:
        for chosen in 0, 1:
            run_only(clusters[chosen], clusters)
            assert os.WIFSTOPPED(os.waitpid(servers[1 - chosen].pid, os.WUNTRACED)[1])
            assert servers[chosen].status() != psutil.STATUS_STOPPED
    finally:
        for server in servers:
            server.kill()
            server.wait()


@pytest.mark.parametrize("page", publish.PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_the_pages_show_the_figures_that_were_measured(page):
    text, parts = page.read_text(encoding="utf-8"), read_parts(PUBLISHED)
    assert publish.with_figures(text, parts) == text
    for part in parts.values():
        for row in part.rows:
            row.ours = figures(1.0)
    assert publish.with_figures(text, parts) != text


def test_the_published_figures_are_whole_and_have_the_goals_of_today():
    parts = read_parts(PUBLISHED)
    assert publish.objections(parts) == []
    goals = {(row.part, row.name): row.goal for row in ROWS}
    assert all(row.goal == goals[name, row.name] for name, part in parts.items() for row in part.rows)


def test_a_run_that_is_not_whole_is_not_published():
    whole = read_parts(PUBLISHED)["own"]
    assert publish.objections({"own": replace(whole, left_out=["etcd"])}) == ["etcd"]
    assert publish.objections({"own": replace(whole, rows=whole.rows[1:])})
    whole.rows[0].base[0].errors = 1
    assert publish.objections({"own": whole})


def test_only_three_runs_that_are_ten_minutes_apart_are_published():
    whole = read_parts(PUBLISHED)["own"]

    def of_runs(*times):
        return publish.merged([replace(whole, began_at=[at]) for at in times])

    assert publish.objections({"own": of_runs(1200, 0, 600)}) == []
    assert len(of_runs(0, 600, 1200).rows[0].ratios) == 3
    assert publish.objections({"own": of_runs(0, 600)}) and publish.objections({"own": of_runs(0, 600, 1100)})


def test_one_odd_round_of_a_run_does_not_reach_the_published_range():
    [row, *_] = (whole := read_parts(PUBLISHED)["own"]).rows

    def run(*ratios):
        ours = [replace(row.ours[0], rate=ratio) for ratio in ratios]
        return replace(whole, rows=[replace(row, ours=ours, base=[replace(row.base[0], rate=1)] * 3)])

    assert publish.merged([run(5, 1, 2), run(3, 3, 0.1)]).rows[0].ratios == [2, 3]


def test_nothing_is_left_after_ctrl_c(tmp_path):
    words = ["--seconds", "600", "--rows", "own: 1000", "--directory", str(tmp_path)]
    with subprocess.Popen([*RUN, *words], cwd=ROOT, stderr=subprocess.DEVNULL) as run:
        try:
            while not (started := with_the_load(run.pid)):
                with pytest.raises(subprocess.TimeoutExpired):
                    run.wait(0.1)
        finally:
            run.send_signal(signal.SIGINT)
    assert run.returncode == 130
    # A killed grandchild counts as running until the system's first process has reaped it.
    wait_for(lambda: not any(each.is_running() for each in started), "the end of all its processes")
    assert list(tmp_path.iterdir()) == []


def with_the_load(pid: int) -> list[psutil.Process]:
    """Returns all processes of a run once its load is among them."""
    started = psutil.Process(pid).children(recursive=True)
    try:
        return started if any("own_load" in " ".join(each.cmdline()) for each in started) else []
    except psutil.NoSuchProcess:
        return []
