"""Runs that judge service and diagnosis find their planted faults. The campaign `service` has many more."""

import re
from unittest.mock import MagicMock

import pytest

from actors.memory_transport import MemoryFrame
from kvstore.health.doctor_results import WARNING, CheckResult
from tests.harness.ailments import Ailment, misdiagnosed
from tests.simulator.clocks import Schedule
from tests.simulator.planted import OF_SERVICE
from tests.simulator.run import first_failure, passed
from tests.simulator.service.sickness import Sickness
from tests.simulator.shapes import SERVICE

HUNG_LEADER, WRONG_MTU = 18, 3  # seeds that draw these among three nodes
SLOW_DISK, SLOW_DISKS = 4, 56  # seeds that slow the disk of an only node, and all disks of three
SLOW_WAYS = 20  # a seed in which all nodes of three are 5 s away, and reads go through a relayed link
PLANTS_SEEDS = HUNG_LEADER, WRONG_MTU, SLOW_DISKS


@pytest.mark.full
def test_clients_are_served_beside_a_hung_leader():
    [outcome] = passed([HUNG_LEADER], 0.0, SERVICE)
    assert outcome.counts["ailment hang"] and outcome.counts["spans of service"] > 2


@pytest.mark.full
@pytest.mark.parametrize("seed", [SLOW_DISK, SLOW_DISKS])
def test_a_cluster_with_slow_disks_is_only_slow(seed):
    [outcome] = passed([seed], 0.0, SERVICE)
    assert outcome.counts["slow disks"] and not outcome.counts["terms in a slowness"]


@pytest.mark.full
def test_a_cluster_that_answers_five_seconds_late_is_only_slow():
    [outcome] = passed([SLOW_WAYS], 0.0, SERVICE)
    assert outcome.counts["slow ways"]


@pytest.mark.full
@pytest.mark.parametrize(("plant", "seed"), [*zip(OF_SERVICE, PLANTS_SEEDS, strict=True)])
def test_a_planted_fault_is_found(monkeypatch, plant, seed):
    plant(monkeypatch)
    assert re.search(OF_SERVICE[plant], first_failure([seed], 0.0, SERVICE))


def test_doctor_may_blame_only_the_sick_node():
    said = [CheckResult(WARNING, "alarm", "member_silent for 9 s: nothing is heard from n2 (says n1)")]
    hang = Ailment("hang", "n2", (), "", False, 0.0, 0.0)
    counts = [len([*misdiagnosed(said, each)]) for each in (hang, hang._replace(node="n1"), None)]
    assert counts == [0, 2, 1]


def test_a_healed_link_does_not_hold_back_the_frame_on_its_way():
    cluster, arrived = MagicMock(schedule=Schedule()), []
    cluster.network.deliver = arrived.append
    sickness = Sickness(cluster, written_bytes_per_second=100)
    sickness.begin(Ailment("thin link", "n1", ("out",), "", False, 0.1, 0.0))
    frames = [MemoryFrame("peer", "n1", "n2", "", (bytes(size),)) for size in (1000, 10)]
    for frame in frames:
        cluster.network.deliver(frame)
    cluster.schedule.run_until(10)
    assert not arrived
    sickness.heal()
    for seconds in 11, 200:
        cluster.schedule.run_until(seconds)
        assert arrived == frames
