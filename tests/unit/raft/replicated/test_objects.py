"""A Replicated class as its callers see it, in a rehearsal and on threads."""

import asyncio
import inspect
import os
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import cached_property

import pytest
from pydantic import TypeAdapter, ValidationError

from actors import MemoryNetwork
from raft import Expired, Fenced, MemoryStorage, ShuttingDown, Unstorable
from raft.proposer import command_api
from raft.rehearsal import NotDeterministic, Rehearsal
from raft.replicated import Replicated, command, query, replicate
from raft.replicated import handle as handle_module
from raft.replicated.handle import Handle
from raft.replicated.machine import ObjectMachine
from tests.unit.raft.replicated.stock import Box, SoldOut, Stock

NAMES = ("n1", "n2", "n3")
SHARED = {"rights": ["read"]}


@dataclass(frozen=True, slots=True)
class Refusal(Exception):
    code: int


@dataclass(frozen=True)
class Seats(Replicated):
    free: list = field(default_factory=lambda: list(set("abcdefgh")))

    @command
    def take(self):
        return self.free.pop()


class Odd(Stock):
    LIMIT = 3
    total = 0

    def twice(self, key):
        return self.add(key, 2)

    @command
    def draw(self):
        self.items["drawn"] = os.urandom(8)

    @command
    def take_any(self):
        self.items["set"].pop()

    @command
    def shard(self):
        self.items["shard"] = hash("tea")

    @command
    def share(self):
        self.items[len(self.items)] = SHARED

    @command
    def refuse(self):
        raise Refusal(code=5)

    @query
    def peek(self):
        return self.items.setdefault("new", 0)

    @command
    def spoil(self):
        self.items["bad"] = object()

    @command
    def leave(self):
        self.total += 1
        sys.exit(self.items)

    @query
    def keys(self):
        return self.items.keys()


class Later(Stock):
    def __init__(self):
        super().__init__()
        self.clearings = 0

    @command
    def clear(self):
        self.clearings += 1
        return self.clearings

    @command
    def add(self, key, number=1, times=1):
        return super().add(key, number * times)


class Production(Rehearsal):
    """The machines of production, which no audit compares."""

    def __init__(self, cls):
        self.cls = cls
        super().__init__(lambda: ObjectMachine(self.cls()), seed=1, forwards=True)

    def at(self, name):
        return Handle(self.replicas[name], self.machines[name], 10, self.finish)

    def restart(self, name):
        self.crash(name)
        self.start(name)


def start(name, network, **options):
    members = {each: f"memory://{each}" for each in NAMES}
    return replicate(
        Stock(), name, members=members, storage=MemoryStorage(), transport=network.transport(), **options
    )


@pytest.mark.nightly
def test_threads_and_tasks_call_at_all_replicas():
    async def main():
        network = MemoryNetwork()
        stocks = one, two, three = [start(name, network, timeout_seconds=60) for name in NAMES]
        async with one, two, three:
            with ThreadPoolExecutor(6) as pool:
                threaded = pool.map(lambda stock: stock.add("tea"), stocks * 20)
                awaited = await asyncio.gather(*(stock.add.aio(key="tea") for stock in stocks * 20))
                assert sorted([*threaded, *awaited]) == list(range(1, 121))
            assert await two.get.aio("tea") == three.get("tea") == 120
        with pytest.raises(ShuttingDown):
            await one.add.aio("tea")

    asyncio.run(main())


def test_without_a_majority_a_command_is_known_not_to_be_applied():
    world = Rehearsal(Stock, seed=1)
    world.cut_off = {"n1"}
    with pytest.raises(Expired):
        world.at("n1", timeout_seconds=1).add("tea")
    world.cut_off = set()
    assert world.at("n1").add("tea") == 1


def test_a_timeout_may_be_infinite_or_over_but_not_nan():
    options = {"members": {"n1": "memory://n1"}, "transport": MemoryNetwork().transport()}
    with replicate(Stock(), "n1", storage=MemoryStorage(), timeout_seconds=float("inf"), **options) as stock:
        assert stock.add("tea") == 1
        for way in (stock.add, stock.get):
            with pytest.raises(ValueError, match="NaN"):
                way.within(float("nan"))("tea")
        assert stock.get("tea") == stock.get.local("tea") == stock.get.wait("tea") == 1


def test_a_negative_timeout_leaves_the_loop_its_time_to_say_that_nothing_was_applied(monkeypatch):
    for module in (command_api, handle_module):
        monkeypatch.setattr(module, "GRACE_SECONDS", 60)
    options = {"members": {"n1": "memory://n1"}, "transport": MemoryNetwork().transport()}
    with replicate(Stock(), "n1", storage=MemoryStorage(), **options) as stock:
        add = stock.add.within(-100)
        for call in (lambda: add("tea"), lambda: asyncio.run(add.aio("tea"))):
            with pytest.raises(Expired):
                call()


def test_a_caller_cannot_reach_the_state():
    stock, box = Rehearsal(Odd, seed=1).at("n2"), Box([])
    for each in (box, stock.put("box", box), stock.get("box")):
        each.content.append(1)
    with pytest.raises(SystemExit) as raised:
        stock.leave()
    raised.value.code.clear()
    assert stock.get("box") == Box([])
    for name in ("items", "total"):
        with pytest.raises(AttributeError, match="@query"):
            getattr(stock, name)
    with pytest.raises(AttributeError, match="@command"):
        stock.total = 5
    assert (stock.twice("tea"), stock.LIMIT) == (2, 3)
    assert list(inspect.signature(stock.add).parameters) == ["key", "number"]


@pytest.mark.nightly
def test_errors_reach_the_caller_and_leave_the_replicas_equal():
    with Rehearsal(Odd, seed=1) as world:
        stock = world.at("n3")
        stock.put("set", set("abcdef"))
        with pytest.raises(SoldOut, match="only 0 of tea") as raised:
            stock.add("tea", -1)
        assert raised.value.left == 0 and "stock.py, line" in str(raised.value.__cause__)
        with pytest.raises(Refusal) as refused:
            stock.refuse()
        assert refused.value.code == 5
        with pytest.raises(TypeError, match=r"add\(\): missing"):
            stock.add()
        with pytest.raises(Unstorable, match=r"put\(\) was not called.*object"):
            stock.put("a", object())
        with pytest.raises(Unstorable, match="dict_keys"):
            stock.keys()
        assert stock.add("tea") == 1


@pytest.mark.parametrize(
    ("members", "text"),
    [
        ({"items": {}}, "Bad.items"),
        ({"__slots__": ("a",)}, "__slots__"),
        ({"replica": 1}, "rename"),
        ({"box": Box(1)}, "Bad.box"),
        ({"size": cached_property(len)}, "@property"),
        ({"add": lambda self: 0}, "topmost"),
    ],
)
def test_a_class_with_state_elsewhere_is_refused(members, text):
    with pytest.raises(TypeError, match=text):
        ObjectMachine(type("Bad", (Stock,), members)())


def test_a_coroutine_is_no_command():
    with pytest.raises(TypeError, match="sleep must be a plain method"):
        command(asyncio.sleep)


@pytest.mark.parametrize(
    "method", ["draw", "take_any", pytest.param("shard", marks=pytest.mark.nightly), "peek"]
)
def test_a_rehearsal_names_the_method_that_is_not_deterministic(method):
    with (
        pytest.raises(NotDeterministic, match=rf"Odd.{method}\(\).* self.items"),
        Rehearsal(Odd, seed=1) as world,
    ):
        world.at("n1").put("set", set("abcdefghijklmnop"))
        for _ in range(8):
            getattr(world.at("n1"), method)()


def test_a_rehearsal_says_when_it_cannot_try_hash_seeds():
    class Local(Stock):
        pass

    with pytest.warns(UserWarning, match="hash seeds"):
        Rehearsal(Local, seed=1).check()


@pytest.mark.nightly
@pytest.mark.parametrize("is_busy", [False, True])
def test_fingerprints_fence_the_replica_that_differs(is_busy):
    world = Production(Odd)
    world.at("n1").put("large", list(range(3000)))
    world.at("n3").peek()
    body = world.machines["n1"].calls.encode("add", ("tea",), {})

    def is_fenced():
        for _ in range(20 * is_busy):
            world.replicas["n1"].propose(body)
        return world.replicas["n3"].fenced

    assert world.run_until(is_fenced)
    assert world.at("n1").add("a") == world.at("n2").add("b") == 1


@pytest.mark.parametrize(("cls", "method"), [(Odd, "share"), (Seats, "take")])
def test_a_restored_replica_stays_equal_with_a_stored_constant_or_a_frozen_class(cls, method):
    world = Production(cls)
    for _ in range(2):
        getattr(world.at("n3"), method)()
        world.finish(world.replicas["n3"].take_snapshot())
        world.restart("n3")
    world.check()
    assert vars(world.machines["n3"].state) == vars(world.machines["n1"].state)


@pytest.mark.nightly
def test_a_rehearsal_finds_a_first_state_that_depends_on_the_hash_seed(monkeypatch):
    monkeypatch.setenv("FORCE_COLOR", "1")  # as many CI systems do, and Python then colours its tracebacks
    with pytest.raises(NotDeterministic, match=r"__init__.*self\.free"):
        Rehearsal(Seats, seed=1).check()


def test_three_different_states_are_reported(caplog):
    world = Production(Odd)
    world.at("n1").draw()
    with pytest.raises(NotDeterministic, match=r"differs from the leader's.*the clock"):
        world.check()
    assert "event=divergence" in caplog.text


def test_a_state_that_cannot_be_stored_is_named_and_can_be_mended():
    world = Production(Odd)
    for attempt in (world.at("n1").spoil, lambda: world.finish(world.replicas["n1"].take_snapshot())):
        with pytest.raises(Unstorable, match=r"self.items\['bad'\]"):
            attempt()
    world.run(2)
    world.at("n2").put("bad", 1)
    assert world.finish(world.replicas["n1"].take_snapshot())
    world.restart("n1")
    assert world.at("n1").get("bad") == 1


@pytest.mark.parametrize("news", [lambda stock: stock.clear(), lambda stock: stock.add("new", times=1)])
def test_old_replicas_serve_until_a_new_call_and_again_after_their_upgrade(news):
    world = Production(Stock)
    world.at("n1").add("tea")
    first, *others = sorted(NAMES, key=lambda name: world.replicas[name].is_leader)
    world.finish(world.replicas[first].take_snapshot())
    world.cls = Later
    world.restart(first)
    assert [world.at(name).add("tea") for name in NAMES] == [2, 3, 4]
    world.check()
    assert news(world.at(first)) == 1
    world.run(1)
    assert world.at(first).add("tea") == 5
    for name in others:
        with pytest.raises(Fenced):
            world.at(name).get("tea")
        assert "Restart it" in world.replicas[name].fenced.reason
        world.restart(name)
        assert world.at(name).get("tea") == 5
    world.check()


def test_an_exception_that_cannot_be_copied_keeps_its_message():
    with pytest.raises(ValidationError) as raised:
        TypeAdapter(int).validate_python("tea")
    calls = ObjectMachine(Stock()).calls
    with pytest.raises(RuntimeError, match=r"(?s)ValidationError: .*valid integer"):
        calls.outcome(calls.failure(raised.value))
