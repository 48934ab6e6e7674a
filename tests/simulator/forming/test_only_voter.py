"""A simulated cluster with one voter: its clones, its moves, and the learners that doctor asks about."""

import pytest

from kvstore import protocol
from kvstore.protocol.admin import AddMember
from kvstore.seeds.member import MOVE_SECONDS
from tests.simulator.forming.simulated import SimulatedWorld
from tests.simulator.forming.world import THREE


@pytest.fixture
def world():
    world = SimulatedWorld(1, is_calm=True)
    world.founders = ("n1",)
    world.start("n1")
    world.settle(["n1"])
    return world


def refusal_of(world, label):
    return world.machines[label].actor("gateway")._gate.out_of_service


def test_a_clone_refuses_clients_and_the_original_serves_on(world):
    image = world.machines["n1"].disk.image()
    world.start("clone", name="other")
    world.kill("clone")
    world.machines["clone"].disk.put_back(image)
    world.start("clone", name="n1")
    world.wait(2 * MOVE_SECONDS)
    assert refusal_of(world, "n1") is None
    assert refusal_of(world, "clone").code == protocol.NOT_MEMBER
    world.kill("clone")
    world.check_writes()


def test_a_moved_node_serves_at_once_and_notes_its_new_address(world):
    world.kill("n1")
    world.move("n1")
    world.start("n1")
    began_at = world.schedule.now
    world.check_writes()
    assert world.schedule.now - began_at < MOVE_SECONDS  # simulated time
    world.wait(2 * MOVE_SECONDS)
    machine = world.machines["n1"]
    assert machine.actor("gateway").membership.peer_endpoints() == {"n1": machine.settings.peer}
    assert refusal_of(world, "n1") is None


def test_the_status_names_learners_that_are_seeds_and_not_permanent(world):
    world.founders = ()
    for name in ("n2", "n3", "n4"):
        world.start(name)
    world.settle(["n1"], ["n2", "n3", "n4"])
    world.wait(3)
    gossip = world.machines["n2"].actor("gateway").gossip
    assert gossip.status()["seed_learners"] == [*THREE[1:]]
    assert world.ask(AddMember("n3", world.machines["n3"].settings.peer, True))[0] == protocol.OK
    world.wait(1)
    assert gossip.status()["seed_learners"] == ["n2"]
