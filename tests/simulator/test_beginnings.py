"""Short lives of clusters without seeds: a few pass, they can be replayed, and their witnesses can fail."""

import re
from types import SimpleNamespace

import pytest

from raft.applier.sessions import Sessions
from raft.replication.meetings import Meetings
from tests.simulator import planted
from tests.simulator.beginnings import replicas
from tests.simulator.beginnings.machine import DurableDictionary
from tests.simulator.run import first_failure, merged, passed, run_seed
from tests.simulator.shapes import BEGINNINGS, LIBRARY

ONE_LIFE_SECONDS = 4.0


@pytest.mark.nightly(but_first=True)
@pytest.mark.parametrize("seeds", [range(1, 3), pytest.param(range(3, 25), marks=pytest.mark.nightly)])
def test_lives_pass(seeds):
    assert merged(passed(seeds, ONE_LIFE_SECONDS, BEGINNINGS))["disk lost"]


@pytest.mark.nightly
def test_a_seed_has_one_trace():
    first, second = (run_seed(1, 3 * ONE_LIFE_SECONDS, keep_trace=True, shape=BEGINNINGS) for _ in range(2))
    assert len(first.lines) > 500
    assert first.lines == second.lines


@pytest.mark.nightly(but_first=True)
@pytest.mark.parametrize(
    "plant",
    [
        planted.a_learners_read_needs_no_round,
        planted.a_new_leader_answers_a_read_too_soon,
        planted.a_snapshot_has_the_newest_configuration,
        planted.a_vote_in_a_transfer_ignores_the_log,
    ],
)
def test_a_broken_rule_is_seen_at_its_step(plant, monkeypatch):
    plant(monkeypatch)
    found = first_failure(range(1, 200), ONE_LIFE_SECONDS, BEGINNINGS)
    assert re.search(planted.PLANTS[plant], found), found or "no seed failed"


@pytest.mark.nightly
@pytest.mark.parametrize("plant", planted.PLANTS)
def test_a_planted_fault_still_fits_the_code(plant, monkeypatch):
    plant(monkeypatch)
    outcome = run_seed(3, 1.0, shape="leasing")
    assert outcome.failure is None or re.search(planted.PLANTS[plant], outcome.failure)


def a_no_op_binds(monkeypatch):
    monkeypatch.setattr("raft.core.founding.EntryKind", SimpleNamespace(NOOP=None))


def a_snapshot_forgets_when_sessions_were_used(monkeypatch):
    decode = Sessions.decode

    def forgetful(sessions, form, content):
        decode(sessions, form, content)
        for key, session in sessions.by_id.items():
            session.used_index = key

    monkeypatch.setattr(Sessions, "decode", forgetful)


def a_founder_goes_by_whom_it_reaches_now(monkeypatch):
    def forgetful(meetings, blank, release=Meetings.release):
        meetings.home = meetings.home._replace(awaits_all=False)
        meetings._reached_at.clear()
        release(meetings, blank)

    monkeypatch.setattr(Meetings, "answer", lambda *_: None)
    monkeypatch.setattr(Meetings, "release", forgetful)


@pytest.mark.parametrize(
    ("plant", "complaint"),
    [
        (a_no_op_binds, "is bound to a founding that is not committed"),
        (a_snapshot_forgets_when_sessions_were_used, "has other sessions at"),
        (a_founder_goes_by_whom_it_reaches_now, "founds a cluster after it has reached"),
    ],
)
def test_a_wrong_state_is_seen_before_it_does_harm(plant, complaint, monkeypatch):
    plant(monkeypatch)
    assert complaint in first_failure(range(1, 200), ONE_LIFE_SECONDS, LIBRARY)


@pytest.mark.nightly
def test_a_result_that_a_restart_has_lost_is_excused():
    """A replica skips what its machine has kept on disk, and another installs its snapshot."""
    passed([592711], 24.0, LIBRARY)


@pytest.mark.nightly
def test_a_result_that_a_snapshot_drops_is_not_excused_by_some_restart(monkeypatch):
    decode = Sessions.decode

    def lossy(sessions, form, content):
        decode(sessions, form, content)
        for session in sessions.by_id.values():
            session.answers.clear()
            session.answer_bytes = 0

    monkeypatch.setattr(replicas, "MACHINES", (DurableDictionary,))
    monkeypatch.setattr(Sessions, "decode", lossy)
    assert "is given up before its deadline" in first_failure(range(1, 200), ONE_LIFE_SECONDS, LIBRARY)
