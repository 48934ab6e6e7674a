"""The search of outages sees each kind of fault, and has nothing to say of a cluster without any."""

from collections.abc import Callable
from pathlib import Path
from random import Random

import pytest

from kvstore.recipes.lease_holding_base import Held
from tests.lab import outages, residents
from tests.lab.outage_judge import CHECKS, Facts, Leased, Pulse, Waited, complaints_of
from tests.lab.outages import trial_in


def honest() -> Facts:
    """Ten pulses a second, whose revision is ten times their time. All nodes are down from 20 s to 40 s."""
    times = [tenth / 10 for tenth in (*range(1, 200), *range(400, 900))]
    facts = Facts([Pulse(at - 0.01, at, round(at * 10)) for at in times], [(20.0, 39.9)], [("n1", 20.0)])
    facts.leases = {1: Leased("dead key", 10, 18.0, dead_since=18.0), 2: Leased("lock", 10, 19.0, 41.0)}
    facts.jobs = {b"job": True}
    facts.waits = [Waited("lock", 30.0, 41.0), Waited("queue", 70.0, 60.0, "NotHeld")]
    facts.waits.append(Waited("queue", 50.0, 30.0, "NotHeld", must_fail=True, may_fail=True))
    facts.deletions = [(530, b"/dead", b"", 1), (411, b"/lock", b"", 2), (600, b"/job", b"job", 0)]
    last_second_again = [(10.0, 100), (19.9, 199), (40.0, 190), (40.1, 199), (41.0, 410)]
    facts.reads, facts.topics = {"n1": [*last_second_again, (42.0, 410)]}, {"n1": last_second_again}
    return facts


def checks_in(complaints: list[str]) -> set[str]:
    return {each.partition(" (")[0] for each in complaints}


FAULTS: dict[str, tuple[str, Callable[[Facts], object]]] = {
    "an outage uses up a lease": ("early end", lambda facts: facts.deletions.append((401, b"/k", b"", 1))),
    "a lock is revoked at its loss": (
        "early end",
        lambda facts: facts.deletions.append((405, b"/k", b"", 2)),
    ),
    "extra time adds up": ("endless lease", lambda facts: facts.deletions.append((800, b"/k", b"", 1))),
    "nothing is cleared away": ("endless lease", lambda facts: facts.left.append("a lease")),
    "a stopped job is deleted": ("lost job", lambda facts: facts.jobs.update({b"job": False})),
    "an outage ends a wait": (
        "ended wait",
        lambda facts: facts.waits.append(Waited("lock", 50, 30, "NotHeld")),
    ),
    "one passes alone": ("ended wait", lambda facts: facts.waits.append(Waited("double barrier", 50, 41))),
    "a waiter begins anew": (
        "ended wait",
        lambda facts: facts.waits.append(Waited("lock", 30, 41, "", False)),
    ),
    "work begins under a lost slot": (
        "lost block",
        lambda facts: facts.waits.append(Waited("queue", 50, 51, must_fail=True, may_fail=True)),
    ),
    "a read goes far back": ("past", lambda facts: facts.reads["n1"].insert(2, (39.0, 50))),
    "an old event comes again": ("past", lambda facts: facts.topics["n1"].insert(2, (39.0, 100))),
    "a clean stop repeats a second": ("past", lambda facts: facts.crashes.clear()),
}


def test_a_cluster_without_faults_has_no_complaints_and_each_check_has_a_planted_fault() -> None:
    assert complaints_of(honest()) == []
    assert {check for check, _ in FAULTS.values()} == set(CHECKS)


@pytest.mark.parametrize("fault", FAULTS)
def test_a_planted_fault_is_seen_by_its_check_alone(fault: str) -> None:
    (check, plant), facts = FAULTS[fault], honest()
    plant(facts)
    assert checks_in(complaints_of(facts)) == {check}


def test_a_machine_that_stands_still_is_no_fault() -> None:
    facts = honest()
    facts.pulses = [each for each in facts.pulses if not 42 < each.returned < 79]
    facts.deletions.append((800, b"/k", b"", 1))
    assert complaints_of(facts) == []


def test_a_worker_that_deletes_its_lost_job_is_seen_on_real_nodes_and_nothing_else(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Held, "_is_given_up", False)
    monkeypatch.setattr(residents, "TTLS", (3,))
    monkeypatch.setattr(outages, "LOG_ENTRIES", 5000)

    def stored_jobs() -> set[bytes]:
        stored = {item.value for item in trial.client.prefix(residents.BASE).items}
        return {job for job in stored if job in trial.facts.jobs}

    def trouble() -> None:
        """An outage may come between two jobs, so they go on until one has had its effect."""
        for _ in range(10):
            before = stored_jobs()
            trial.outage("all stopped", Random(1), 4.0)
            trial.serve(1.0)
            if not all(trial.facts.jobs[job] for job in before - stored_jobs()):
                return

    with trial_in(tmp_path, 1) as trial:
        complaints = trial.play(trouble)
    assert checks_in(complaints) == {"lost job"}, complaints


def test_nodes_that_count_an_outage_and_serve_their_past_are_seen(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(residents, "TTLS", (5,))

    def trouble() -> None:
        """A slow machine may hide either bug, so outages go on until both have had their effect."""
        for _ in range(10):
            trial.outage("majority hangs", Random(1), 6.0)
            trial.serve(0.5)
            trial.outage("all stopped", Random(1), 0.0)
            trial.serve(0.5)
            trial.read_deletions()
            if checks_in(complaints_of(trial.facts)) >= {"early end", "past"}:
                return

    with trial_in(tmp_path, 1, "tests.lab.forgetful_node") as trial:
        assert checks_in(trial.play(trouble)) == {"early end", "past"}
