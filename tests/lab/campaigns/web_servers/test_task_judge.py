"""The judge of Django's tasks accepts true results, and finds each kind of wrong one."""

import pytest

from tests.lab.campaigns.web_servers.task_judge import Run, View, complaint

STATEMENT = {"balance": 5, "deposits": 5}
KILLED, HEALTHY = 11, 12
LOST = "TaskInterrupted: the worker died"
RUNNING = View("RUNNING", workers=(KILLED,))
GOOD = View("SUCCESSFUL", STATEMENT | {"attempt": 2}, (LOST,), (KILLED, HEALTHY))
STALE = View("SUCCESSFUL", STATEMENT | {"attempt": 1}, (), (KILLED,))
RAISED = View("FAILED", None, (LOST, "DoesNotExist\nin attempt 2."), (KILLED, HEALTHY))
CRASHED = View("FAILED", None, (LOST,) * 3, (KILLED,) * 3)
FIRST = Run(1, KILLED, "returned")
RUNS = [FIRST, Run(2, HEALTHY, "returned")]
RAISING = [FIRST, Run(2, HEALTHY, "raised")]


def judged(*stored, read=None, runs=RUNS, disturbed=(KILLED,)):
    return complaint(stored, read or stored, runs, disturbed, STATEMENT)


def test_true_results_pass():
    assert judged(RUNNING, GOOD, read=[View("READY"), GOOD, GOOD]) == ""
    assert judged(RUNNING, RAISED, runs=RAISING) == ""
    assert judged(RUNNING, CRASHED, runs=[Run(1, KILLED, ""), Run(3, KILLED, "")]) == ""


@pytest.mark.parametrize(
    ("stored", "others", "found"),
    [
        ([], {"read": [View("READY")]}, "no final result"),
        ([RUNNING], {}, "no final result"),
        ([GOOD], {"read": [View("MISSING"), GOOD]}, "missing"),
        ([STALE, GOOD], {"read": [GOOD]}, "has changed"),
        ([GOOD], {"read": [GOOD, RUNNING, GOOD]}, "has changed"),
        ([STALE], {}, "not counted"),
        ([GOOD], {"runs": [FIRST, *RUNS]}, "not counted"),
        ([GOOD], {"disturbed": ()}, "was repeated"),
        ([GOOD._replace(value=STALE.value)], {}, "not what"),
        ([GOOD._replace(value=GOOD.value | {"balance": 4})], {}, "not what"),
        ([GOOD], {"runs": [FIRST]}, "not what"),
        ([GOOD], {"runs": RAISING}, "not what"),
        ([RAISED], {}, "not what"),
        ([RAISED._replace(errors=(LOST,))], {"runs": RAISING}, "not what"),
        ([CRASHED._replace(workers=(KILLED, KILLED, HEALTHY))], {"runs": []}, "not what"),
    ],
)
def test_a_wrong_result_is_found(stored, others, found):
    assert found in judged(*stored, **others)
