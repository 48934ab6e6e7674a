"""The names of the guide, the ways to call a method, and the plain calls of an operator."""

import asyncio
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

import raft
from kvstore.testing.ports import free_ports
from raft import ConfigurationRefused, Expired, MemoryStorage, NotDeterministic, Rehearsal, Verb, replicate
from raft.replicated import handle
from tests.promises.docs.markdown import ROOT
from tests.unit.raft.deployment import until
from tests.unit.raft.guard.seats import Lenient, Seats, Shouting
from tests.unit.raft.replicated.stock import Stock


@pytest.fixture
def start(tmp_path):
    at = {f"n{number}": f"127.0.0.1:{port}" for number, port in enumerate(free_ports(4), 1)}

    def start(name, *names, **options):
        members = {each: at[each] for each in (name, *names)}
        stock = replicate(
            Stock(), name, members=members, storage=tmp_path / name, timeout_seconds=60, **options
        )
        return stack.enter_context(stock)

    with ExitStack() as stack:
        start.at = at
        yield start


@pytest.mark.nightly
def test_all_names_are_there_and_load_zeromq_only_when_used():
    assert all(hasattr(raft, name) for name in raft.__all__)
    code = "import raft, sys; assert 'zmq' not in sys.modules"
    subprocess.run([sys.executable, "-c", code], cwd=ROOT, check=True, timeout=60)


def test_a_wrong_name_is_a_value_error():
    with pytest.raises(ValueError, match=r"'n4' is not among the members \['n1'\]"):
        replicate(Stock(), "n4", members={"n1": "127.0.0.1:1"}, storage=MemoryStorage())


@pytest.mark.nightly
def test_a_waiter_is_woken_by_the_change_itself(start, monkeypatch):
    monkeypatch.setattr(handle, "LOOK_SECONDS", 1000)
    one, two = start("n1", "n2"), start("n2", "n1")
    listeners = two._replicated._listeners

    async def wait():
        return await two.get.within(1000).wait.aio("cups")

    with ThreadPoolExecutor(2) as pool:
        waiters = pool.submit(two.get.within(1000).wait, "tea"), pool.submit(asyncio.run, wait())
        until(lambda: len(listeners) == 2)
        for key, number in (("other", 1), ("tea", 0), ("tea", 3), ("cups", 4)):
            one.add(key, number)
        assert [each.result(60) for each in waiters] == [3, 4]
    assert not listeners


def test_each_way_has_its_own_error_without_a_majority():
    world = Rehearsal(Stock, seed=1)
    stock = world.at("n1")
    stock.add("tea")
    began = world.clock.now()
    with pytest.raises(TimeoutError, match=r"get\(\) was not seen to be true within 2 s"):
        stock.get.within(2).wait("cups")
    assert 2 <= world.clock.now() - began < 2.1
    world.cut_off = {"n1"}
    world.at("n2").add("tea")
    assert stock.get.local("tea") == asyncio.run(stock.get.local.aio("tea")) == 1
    for call in (stock.get.within(1), stock.get.within(1).wait, stock.add.within(1)):
        with pytest.raises(Expired):
            call("tea")
    assert not hasattr(stock.add, "local") and not hasattr(stock.add, "wait")


@pytest.mark.nightly
def test_members_are_added_renewed_and_removed_by_plain_calls(start, tmp_path, caplog):
    one, two, three = (start(name, "n1", "n2", "n3") for name in ("n1", "n2", "n3"))
    assert [each.add("tea") for each in (one, two, three)] == [1, 2, 3]
    four = start("n4", joins=True)
    assert "n4" in two.replica.add_voter("n4", start.at["n4"]).voters
    four.replica.stop()
    shutil.rmtree(tmp_path / "n4")
    four = start("n4", joins=True)
    assert "n4" in one.replica.renew("n4").voters and four.get("tea") == 3
    assert one.replica.remove("n4").members == {"n1", "n2", "n3"}
    with pytest.raises(ConfigurationRefused, match="left for good"):
        one.replica.add_voter("n4", start.at["n4"])
    one.replica.change(Verb.RENEW, "n9")
    until(lambda: "event=change_failed verb=renew" in caplog.text)
    assert one.replica.read_status()["node"] == "n1"


@pytest.mark.nightly
def test_a_rehearsal_takes_changed_commands_after_a_stop_of_all():
    with Rehearsal(Seats, seed=1) as world:
        for number, program in enumerate((Shouting, Seats, Lenient)):
            world.at("n1").sell(number, "x")
            for name in list(world.replicas):
                world.stop(name)
            for name in world.members:
                world.start(name, program)
        assert world.at("n2").state() == {0: "x", 1: "X", 2: "x"}


def test_a_rehearsal_takes_another_first_value_after_a_stop_of_all():
    class Empty(Seats):
        """In this module, so that both releases know the same types."""

    class Reserved(Seats):
        def __init__(self):
            self.sold = {"1A": "crew"}

    world = Rehearsal(Empty, seed=1)
    world.at("n1").sell("2B", "x")
    for name in list(world.replicas):
        world.stop(name)
    for name in world.members:
        world.start(name, Reserved)
    assert world.at("n2").state() == {"2B": "x"}


@pytest.mark.parametrize("program", [Lenient, Shouting])
def test_a_rehearsal_finds_a_changed_command_in_a_rolling_upgrade(program):
    with pytest.raises(NotDeterministic), Rehearsal(Seats, seed=1) as world:
        world.stop("n1")
        world.start("n1", program)
        world.at("n1").sell("1A", "x")
        world.at("n1").sell("2B", "two words")
