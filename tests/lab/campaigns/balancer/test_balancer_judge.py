"""The campaign `balancer` sees each planted fault, and can vary the manual's configuration."""

import pytest

from tests.lab.campaigns.balancer.haproxy import SETUPS, configuration
from tests.lab.campaigns.balancer.judge import judge

MANUAL, *_, RANDOM = SETUPS


def right_run():
    notes, history = [{"kind": "start", "at": 0}], []
    for second in range(1, 40):
        write = {"kind": "write", "at": second, "key": "/k", "number": second}
        notes += [write | {"outcome": "outcome_unknown"}, write | {"outcome": "ok"}]
        notes.append({"kind": "event", "at": second, "version": second})
        notes.append({"kind": "work", "at": second, "token": 1, "host": "holder"})
        history.append({"key": "/k", "value": str(second), "revision": second})
    return notes, [{"kind": "work", "at": 41, "token": 2, "host": "rival"}], history


def stall(seconds):
    def plant(notes, *_):
        notes[:] = [each for each in notes if each["kind"] != "write" or not 1 < each["at"] < 1 + seconds]

    return plant


@pytest.mark.parametrize(
    ("plant", "complaint", "also_at_random"),
    [
        (lambda *_: None, "", False),
        (lambda notes, rival, history: history.pop(), "is lost", True),
        (lambda notes, rival, history: history.append(history[-1]), "put at the revisions", True),
        (lambda notes, rival, history: notes.remove({"kind": "event", "at": 5, "version": 5}), "after", True),
        (lambda notes, rival, history: rival[0].update(at=20), "two holders", True),
        (lambda notes, rival, history: rival.clear(), "never got", True),
        (lambda notes, rival, history: notes.append({"kind": "lost", "at": 39}), "lost its lock", False),
        (lambda notes, rival, history: notes.append({"kind": "start", "at": 39}), "lost its lock", False),
        (stall(6), "not served", False),
        (stall(31), "not served", True),
    ],
)
def test_a_planted_fault_is_seen(plant, complaint, also_at_random):
    plant(*(run := right_run()))
    found = "".join(judge("node", MANUAL, *run, 0.5, 40).complaints)
    assert complaint in found if complaint else not found
    assert bool(judge("node", RANDOM, *run, 0.5, 40).complaints) == also_at_random


def test_each_setup_varies_the_configuration_of_the_manual():
    text = configuration(dict(enumerate(SETUPS, 8000)), ["a", "b", "c"], "control")
    assert [text.count(each) for each in ("n3 c:7001", "/readyz", "roundrobin", "random(1)")] == [4, 1, 3, 1]
