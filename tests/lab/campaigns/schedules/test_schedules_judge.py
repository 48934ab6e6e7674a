"""The judge of schedules accepts a right history, and finds each kind of wrong one."""

import pytest

from tests.lab.campaigns.schedules.judge import complaints

CLAIMS = [(1, 1), (2, 1)]


def judged(job, claims=CLAIMS, runs=CLAIMS, *, kinds=("begin", "end"), tokens=(7, 8, 9), delay=0):
    notes = [
        {"kind": kind, "due": due, "attempt": attempt, "token": token, "process": 1, "time": due + delay}
        for (due, attempt), token in zip(runs, tokens)
        for kind in kinds
    ]
    return "\n".join(complaints(job, dict(enumerate(claims)), notes, last=2))


def test_each_job_may_do_what_its_rules_allow():
    assert not judged("at-least-once", [*CLAIMS, (2, 2)], [*CLAIMS, (2, 2)])
    assert not judged("at-most-once", kinds=["begin"])
    assert not judged("latest", CLAIMS[:1], CLAIMS[:1])


@pytest.mark.parametrize(
    ("job", "history", "found"),
    [
        ("at-least-once", {"claims": [*CLAIMS, (2, 1)]}, "claim of attempt 1 of 2 ran twice"),
        ("at-most-once", {"claims": [*CLAIMS, (2, 2)]}, "claim of 2 ran twice"),
        ("at-least-once", {"runs": [*CLAIMS, (2, 1)]}, "attempt 1 of 2 ran twice"),
        ("latest", {"claims": CLAIMS[:1]}, "without a claim"),
        ("latest", {"tokens": (8, 7)}, "token 7 after 8"),
        ("latest", {"tokens": (7, 7)}, "token 7 ran twice"),
        ("latest", {"delay": -1}, "too early"),
        ("at-most-once", {"claims": CLAIMS[:1], "runs": CLAIMS[:1]}, "left out"),
        ("at-least-once", {"kinds": ["begin"]}, "not run to their end"),
    ],
)
def test_a_wrong_history_is_found(job, history, found):
    assert found in judged(job, **history)
