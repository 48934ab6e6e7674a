"""The benchmark of a fleet: what counts as harm, what fails a run, and what is published."""

import asyncio
import os
import subprocess
import sys
from dataclasses import replace
from types import SimpleNamespace

import pytest

from bench.deployed import fleet, own_load, publish
from bench.deployed.programs import ROOT
from bench.deployed.results import Measured, Part, read_parts
from bench.deployed.rows import FLEET_ROWS, fleet_rows
from bench.deployed.trials import Figures

SOUND = {"joined": 10, "changes": 2, "events": 20, "failed": 0, "lost": 0, "abandoned": 0, "term": 2}


def measured(rows, rounds=3, cpu_us=2e6):
    def figures(row, cpu_us):
        one = Figures(0, 0, 0, cpu_us, 0, 0, 0, "", programs=row.ours.load.callers, seconds=10)
        return [replace(one) for _ in range(rounds)]

    return [
        Measured(row.part, row.name, row.figure, row.goal, figures(row, cpu_us), figures(row, 4e6))
        for row in rows
    ]


def test_harm_is_what_has_gone_wrong_since_the_phase_before():
    assert fleet.harm_between(SOUND, SOUND | {"changes": 3, "events": 30}, 10) == {}
    harmed = {"joined": 9, "changes": 3, "events": 28, "failed": 3, "lost": 4, "abandoned": 6, "term": 7}
    assert fleet.harm_between(SOUND, harmed, 10) == {
        "programs not joined": 1,
        "events missed": 2,
        "changes failed": 3,
        "leases lost": 4,
        "registrations repeated": 6,
        "elections": 5,
    }


def test_harm_in_one_round_fails_the_run_unless_it_is_etcds():
    rows = measured(FLEET_ROWS)
    rows[0].base[0].harm = {"elections": 1}
    rows[0].ours[0].harm = {"registrations repeated": 3}
    assert list(fleet.complaints(rows, 10)) == []
    rows[0].ours[2].harm = {"leases lost": 2}
    assert list(fleet.complaints(rows, 10)) == [f"{rows[0].name}: 3 registrations repeated, 2 leases lost"]


def test_a_deleted_key_is_a_lost_lease_only_if_a_program_held_that_lease():
    async def watch(*arguments, **options):
        async def batches():
            states = [SimpleNamespace(lease=lease) for lease in (7, 8, 9)]
            yield SimpleNamespace(events=[SimpleNamespace(key=b"k", previous=state) for state in states])

        return batches()

    job = SimpleNamespace(callers=3, prefix="/")
    programs = own_load.Fleet(SimpleNamespace(job=job, clients=[SimpleNamespace(watch=watch)]))
    programs.held = {7, 8}  # 9 is the lease of an abandoned attempt
    programs.lose(7)  # its program has noticed the loss first
    asyncio.run(programs.count_deleted())
    assert programs.counts["lost"] == 2


def test_a_large_fleet_must_keep_up_and_cost_no_more_for_each_program():
    small = measured(fleet_rows("etcd", 300), cpu_us=1e6)
    assert list(fleet.complaints(small + measured(fleet_rows("etcd", 3000), cpu_us=1e7), 10)) == []
    large = measured(fleet_rows("etcd", 3000), rounds=1, cpu_us=2e7)
    large[-1].ours[0].seconds = 21
    slow, dear = fleet.complaints(small + large, 10)
    assert "21.0 s" in slow and "2.00 times" in dear


def test_three_whole_rounds_are_published():
    def part(rows):
        return {"fleet": Part("etcd 1", "", rows, began_at=[0])}

    assert publish.objections(part(measured(FLEET_ROWS))) == []
    assert publish.objections(part(measured(FLEET_ROWS, rounds=2)))
    assert publish.objections(part(measured(fleet_rows("etcd", 20))))
    page = "<!-- figures: fleet -->\n<!-- end of figures -->"
    assert publish.with_figures(page, {}) == page
    assert publish.with_figures(page, part(measured(FLEET_ROWS))).count("0.50 (0.50 to 0.50)") == len(
        FLEET_ROWS
    )


def test_the_table_names_the_harm_beside_the_ratios():
    rows = measured(FLEET_ROWS)
    rows[0].ours[1].harm = {"leases lost": 7}
    page = "<!-- figures: fleet -->\n<!-- end of figures -->"
    assert "Assent: 7 leases lost" in publish.with_figures(
        page, {"fleet": Part("etcd 1", "", rows, began_at=[0])}
    )


@pytest.mark.parametrize(("options", "phases"), [([], 4), (["--start-only"], 1)], ids=["all", "start"])
def test_a_small_fleet_goes_through_its_phases(tmp_path, options, phases):
    output = tmp_path / "fleet.json"
    words = ["--alone", "--own", "3", "--seconds", "1", "--rounds", "1", "--output", str(output)]
    ended = subprocess.run(
        [sys.executable, "-m", "bench.deployed.fleet", *words, *options],
        cwd=ROOT,
        env=os.environ | {"PATH": str(tmp_path)},
        capture_output=True,
        text=True,
        timeout=300,
    )
    assert output.exists(), ended.stderr
    rows = read_parts(output)["sizes"].rows
    assert [row.name for row in rows] == [row.name for row in fleet_rows("own", 3, 1)[:phases]]
    for [phase] in (row.ours for row in rows):
        assert phase.cpu_us > 0 and set(phase.harm) <= {"elections"}  # a busy machine may cause one
