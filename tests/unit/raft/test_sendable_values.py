"""What a program gives to a replica never ends it as a message that cannot be sent."""

import pytest

from raft import Verb
from tests.unit.raft.replicas import Adder, HandCluster


@pytest.mark.parametrize("version", ["2.1", -1, 2**63, True])
def test_any_fingerprint_version_can_be_reported(version, monkeypatch):
    monkeypatch.setattr(Adder, "fingerprint_version", version, raising=False)
    monkeypatch.setattr(Adder, "fingerprint", lambda self: 7, raising=False)
    world = HandCluster()
    assert world.finish(world.leader().propose(b"5")) == b"5"
    world.run(3)
    assert world.finish(world.leader().propose(b"1")) == b"6"


def test_force_may_be_any_true_value():
    world = HandCluster()
    errand = world.leader().change(Verb.DEMOTE, "n3", force=1)
    assert errand.question.force is True
