"""The campaign draws what the promise covers, its judge sees each broken part, and its programs run."""

import math
import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from tests.lab.campaigns.slow.draw import ARRIVALS, KINDS, PLACES, draw
from tests.lab.campaigns.slow.judge import CHECKS, MAX_ELECTIONS, Facts, complaints_of, program_of
from tests.lab.campaigns.slow.world import Product, play
from tests.lab.records import Call, Hold, Round, read_round
from tests.simulator.history import Seen

DRAWN = [draw(seed) for seed in range(300)]
TRIALS = DRAWN + [draw(seed, kind="crowd") for seed in range(100)]
WATCH = "the watch go.0"


def test_seeds_draw_each_kind_up_to_the_limit_of_the_promise():
    sizes = {kind: [each.size for each in TRIALS if each.kind == kind] for kind in KINDS}
    assert 0.5 <= min(sizes["delay"]) < 1 and max(sizes["delay"]) == 5
    assert (max(sizes["sync"]), min(sizes["read"]), min(sizes["quota"])) == (2.4, 15, 0.1)
    assert {each.place for each in TRIALS} == set(PLACES)
    crowds = {(each.arrival, each.has_stall) for each in TRIALS if each.crowd}
    assert crowds == {(arrival, has_stall) for arrival in ARRIVALS for has_stall in (False, True)}
    logins = {(each.is_encrypted, each.has_logins) for each in TRIALS}
    assert logins == {(False, False), (False, True), (True, True)}
    assert all(each.nodes == 3 for each in TRIALS if each.kind == "read")


def test_programs_wait_five_times_the_delay_and_the_slowness_outlasts_a_lease():
    assert [draw(1, kind="delay", size=size).patience_seconds for size in (0.5, 3, 5)] == [10, 15, 25]
    assert draw(1, kind="sync", size=2.4).patience_seconds == 24
    assert all(each.seconds > 2 * each.patience_seconds for each in TRIALS)


def test_a_forced_field_leaves_the_rest_of_a_seed_alone():
    for trial in TRIALS:
        assert draw(trial.seed, kind=trial.kind) == trial
    for trial in DRAWN:
        assert draw(trial.seed, has_latecomers=True) == replace(trial, has_latecomers=True)


def test_seeds_draw_each_kind_but_the_crowd():
    assert {each.kind for each in DRAWN} == KINDS.keys() - {"crowd"}


@pytest.mark.parametrize(
    ("seed", "described"),
    [
        (334340, "crowd 0.1 cores at all of 3 nodes, a crowd of 200 reconnects, encrypted, stall, logins"),
        (334347, "crowd 0.1 cores at the only node, a crowd of 200 starts, encrypted, logins"),
        (967201, "crowd 0.12 cores at all of 3 nodes, a crowd of 200 reconnects, encrypted, stall, logins"),
    ],
)
def test_the_failing_seeds_of_the_crowd_name_the_trials_that_they_named_in_1_1(seed, described):
    assert str(draw(seed, kind="crowd")).startswith(described)


def call(program, kind, called, returned=math.inf, revision=0, error=""):
    return Call(
        Seen(f"0001-{program}", kind, b"/k", called, returned=returned, revision=revision), error=error
    )


def hold(program, kind, name, acquired):
    return Hold(kind, name, 1, f"0001-{program}", acquired, acquired)


def kept_promise():
    """The slowness lasts from 100 to 130. A crowd tries again, and a lock is waited for long afterwards."""
    calls = [
        call("go", "put", 101, 109, revision=5),
        call("go", "put", 141, 141.1, revision=6),
        call("go", "lock", 135, 150),
        call("crowd", "lease", 102, error="Unreachable"),
    ]
    holds = [hold("go", "job", b"/job", 90), hold("crowd", "lease", b"/a", 120)]
    found = Round(calls, arrivals={WATCH: [(90, 0), (118, 5), (141.2, 6)]}, holds=holds)
    return Facts(found, 100, 130, lambda _: 10, {"go": 1, "crowd": 1}, MAX_ELECTIONS)


def lose_and_regain(facts):
    facts.round.holds[0].lost = 115
    facts.round.holds.append(hold("go", "job", b"/other", 116))


NORMAL = "back to normal in 10 s"
BREACHES = [
    ("calls succeed", "go", lambda facts: facts.round.calls.append(call("go", "get", 110, error="NoLeader"))),
    ("leases, locks and jobs stay", "go", lose_and_regain),
    ("a job has one worker", "go", lambda facts: facts.round.holds.append(hold("go", "job", b"/job", 110))),
    ("watches keep up", "go", lambda facts: facts.round.arrivals[WATCH].append((120, 5))),
    ("the crowd joins", "crowd", lambda facts: setattr(facts.round.holds[1], "acquired", 131)),
    ("no storm of elections", "nodes", lambda facts: setattr(facts, "elections", MAX_ELECTIONS + 1)),
    (NORMAL, "go", lambda facts: facts.round.calls.append(call("go", "get", 141, 144))),
    (NORMAL, "go", lambda facts: facts.round.calls.append(call("go", "get", 120))),
    (NORMAL, "go", lambda facts: facts.round.calls.pop(1)),
    (NORMAL, "go", lambda facts: facts.round.arrivals[WATCH].append((144, 6))),
    (NORMAL, "go", lambda facts: facts.round.holds.pop(0)),
    (NORMAL, "crowd", lambda facts: facts.round.calls.append(call("crowd", "lease", 141, error="NoLeader"))),
]


def test_the_judge_accepts_a_kept_promise_and_each_check_has_a_breach():
    assert complaints_of(kept_promise()) == []
    assert {part for part, _, _ in BREACHES} == set(CHECKS)


@pytest.mark.parametrize(("part", "program", "plant"), BREACHES)
def test_a_breach_is_told_with_its_part_and_its_program(part, program, plant):
    plant(facts := kept_promise())
    assert [each.partition(":")[0] for each in complaints_of(facts)] == [f"[{part}] {program}"]


def test_a_short_trial_runs_each_program_and_is_safe(tmp_path):
    """The promise has durations, so only the campaign judges it."""
    has_go = shutil.which("go") and Path("/usr/share/gocode/src/go.etcd.io/etcd").is_dir()
    programs = ("blocking", "async", "plain", *(["go"] if has_go else []))
    fixed = {"nodes": 1, "has_logins": True, "has_latecomers": False, "patience_seconds": 120, "seconds": 2}
    outcome = play(draw(1, kind="sync", size=0.01, programs=programs, **fixed), Product(), tmp_path)
    assert outcome.safety == []
    found = read_round(tmp_path.glob("*.history"))
    assert {program_of(each.client) for each in found.holds} == set(programs)
    assert {program_of(each.name) for each in found.watches} == set(programs)
    assert all(found.heard_out)
