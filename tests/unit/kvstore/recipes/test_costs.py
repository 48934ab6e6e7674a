"""What a program does all day with caches does not grow with their size. These tests count calls."""

import cProfile
import pstats

import pydantic
from pydantic_settings import BaseSettings

from kvstore.client import Client, Operation
from kvstore.recipes import Cache, Registry
from kvstore.recipes.settings_fields import ModelInput
from tests.harness.waiting import WAIT_SECONDS


def calls(work):
    work()
    with cProfile.Profile() as profile:
        work()
    return pstats.Stats(profile).total_calls


def test_foreign_keys_cost_settings_the_same_beside_any_number_of_fields():
    def cost(count):
        fields = {f"setting_{number}": (int, 0) for number in range(count)}
        model = pydantic.create_model("Model", __base__=BaseSettings, **fields)
        keys = {b"other_%d" % number: b"1" for number in range(count)}
        return calls(lambda: ModelInput(model, keys).fields())

    assert cost(100) < 6 * cost(20)


def test_a_choice_looks_at_no_other_instance_and_avoids_the_failed_ones(cluster, monkeypatch):
    with Client(cluster.endpoints) as client, client.lease(600) as lease:
        client.txn().then(*(Operation.put(f"/r/web/{each}", "", lease=lease) for each in range(100))).commit()
        with Registry(client, "/r").find("web") as instances:
            names = {*instances}
            assert {instances.choose(*names - {b"7"}) for _ in range(20)} == {b"7"}
            assert instances.choose(*names) in names
            monkeypatch.delattr(Cache, "__iter__")
            assert {instances.choose(), instances.choose("gone")} <= names


def test_a_change_of_several_keys_copies_no_cache(cluster):
    with Client(cluster.endpoints) as client:
        client.put("/a/gone", "")
        with Cache(client, "/a") as cache:
            before = cache._copy
            client.txn().then(Operation.put("/a/new", "1"), Operation.delete("/a/gone")).commit()
            cache.catch_up(timeout_seconds=WAIT_SECONDS)
            assert cache._copy is before and cache.copy() == {b"new": b"1"}
