"""Many keys are read and checked by their range, unless that costs more or is forbidden."""

import asyncio
import json
import random

import pytest
from click.testing import CliRunner

from kvstore.cli import cli
from kvstore.cli.transfer import paced
from kvstore.cli.transfer.paced import Paced
from kvstore.client import AsyncClient, Client, Operation
from kvstore.client.aio.acting_for_user import ActingClient
from kvstore.errors import PermissionDenied
from tests.harness.draws import draws
from tests.unit.kvstore.client.fake_server import FakeCluster


@pytest.fixture
def cluster():
    with FakeCluster(1) as cluster:
        cluster.tell_time(1_900_000_000)
        yield cluster


@pytest.fixture
def client(cluster):
    with Client(cluster.endpoints, timeout_seconds=30) as client:
        yield client


def put_all(client, keys, value="v"):
    for start in range(0, len(keys), 100):
        client.txn().then(*(Operation.put(key, value) for key in keys[start : start + 100])).commit()


def names(count):
    return [b"/p/k%04d" % number for number in range(count)]


def test_an_import_that_changes_nothing_does_not_ask_for_each_key(cluster, client):
    put_all(client, names(1000))
    words = ["--endpoints", cluster.endpoints[0], "import", "-", "--format", "json", "--prefix", "/p"]
    [node] = cluster.nodes.values()
    node.seen.clear()
    tree = {f"k{number:04}": "v" for number in range(1000)}
    assert CliRunner().invoke(cli, [*words, "--dry-run"], input=json.dumps(tree)).exit_code == 0
    assert sum(body.count(b"/p/k") for request in node.seen for body in request.bodies) < 30


def test_an_import_lists_the_stored_names_once(cluster, client):
    put_all(client, keys := [key + end for key in names(500) for end in (b"/a", b"/b")])
    [node] = cluster.nodes.values()
    before = node.answered_bytes
    client.prefix("/p/")
    once = node.answered_bytes - before
    words = ["--endpoints", cluster.endpoints[0], "import", "-", "--format", "json", "--slashes", "path"]
    tree = json.dumps({key.decode(): "v" for key in keys})
    assert CliRunner().invoke(cli, [*words, "--dry-run"], input=tree).exit_code == 0
    assert node.answered_bytes - before - once < 2.2 * once  # the names, and then the values


def test_the_plan_to_undo_a_delete_and_its_check_do_not_ask_for_each_key(cluster, client):
    put_all(client, names(1000))
    revision = client.delete_tree("/p").revision
    [node] = cluster.nodes.values()
    node.seen.clear()
    assert len(client.history.check(client.history.plan_undo(revision)).changes) == 1000
    assert sum(body.count(b"/p/k") for request in node.seen for body in request.bodies) < 30


@pytest.mark.parametrize("step", [2, 10])
def test_the_values_between_the_keys_are_not_read(cluster, client, step):
    put_all(client, names(700), "x" * 1000)
    put_all(client, keys := names(700)[::step])
    [node] = cluster.nodes.values()
    before = node.answered_bytes
    assert [item.key for item in Paced(client, 30).read(keys)] == keys
    assert node.answered_bytes - before < 150 * len(keys)


@pytest.mark.parametrize("seed", draws(range(4)))
def test_a_read_finds_the_keys_and_those_below_them(client, monkeypatch, seed):
    chance = random.Random(seed)
    monkeypatch.setattr(paced, "SURVEYED_KEYS", 70)
    keys = [key + end for key in names(100) for end in (b"", b"-x", b"/0", b"/0/0")]
    put_all(client, chance.sample(keys, 300))
    stored, store = [*client.walk("/p")], Paced(client, 30)
    for below in chance.sample([b"", b"/", b"/0"] * 2, 6):  # each may use the listings of those before it
        paths = [b"/p", *chance.sample(keys[: chance.choice((350, 400))], chance.choice((160, 350)))]
        if below:
            assert sorted(store.names(paths, below)) == sorted(
                (path, each.key) for path in paths for each in stored if each.key.startswith(path + below)
            )
        else:
            assert store.read(paths) == [each for each in stored if each.key in paths]


def test_a_key_that_comes_after_the_survey_hides_no_other(client, monkeypatch):
    def overtaken(*arguments):
        records = yield from survey_steps(*arguments)
        client.put("/p/k0003-new", "v")
        return records

    survey_steps = paced.survey_steps
    monkeypatch.setattr(paced, "survey_steps", overtaken)
    put_all(client, names(100))
    assert [item.key for item in Paced(client, 30).read(names(100))] == names(100)


def test_a_user_needs_no_right_to_the_keys_between_its_own(cluster, client):
    async def main():
        async with AsyncClient(cluster.endpoints) as root, asyncio.timeout(10):
            both = await root.users.add("both", write=["/a", "/c"])
            half = await root.users.add("half", write="/a", read="/")
            with pytest.raises(PermissionDenied, match="/c/p/k0000"):
                history = ActingClient(root, half.number).history
                await history.check(await history.plan_undo(revision))
            history = ActingClient(root, both.number).history
            return await history.check(await history.plan_undo(revision))

    put_all(client, [path + key for path in (b"/a", b"/c") for key in names(50)])
    revision = client.delete_prefix("/").revision
    assert len(asyncio.run(main()).changes) == 100
