"""Undo, revert and restore: their plans, what they leave alone, and that they end where they should."""

from __future__ import annotations

import asyncio
import random

import pytest

from kvstore import errors, protocol
from kvstore.client import AsyncClient, Client, KeyValue, Operation
from kvstore.client.aio.acting_for_user import ActingClient
from kvstore.client.history import log, undo
from tests.kvstore.client.fake_server import FakeCluster

SECONDS = 1_900_000_000
KEYS = ("/app", "/app/a", "/app/a/b", "/app/b", "/app/c/d", "/app-x", "/app0", "/other", "/other/a")


@pytest.fixture
def cluster():
    with FakeCluster(1) as cluster:
        cluster.tell_time(SECONDS)
        yield cluster


@pytest.fixture
def client(cluster):
    with Client(cluster.endpoints, timeout_seconds=30) as client:
        yield client


def state(client, path="/"):
    return {item.key: item.value for item in client.walk(path)}


def fill(client, count, value="v"):
    for start in range(0, count, 100):
        numbers = range(start, min(start + 100, count))
        client.txn().then(*(Operation.put(f"/app/{number:05}", value) for number in numbers)).commit()
    return state(client)


def write_at_random(client, chance):
    key, value = chance.choice(KEYS), str(chance.randrange(4))
    kind = chance.choices(("put", "delete", "tree", "txn"), (5, 2, 1, 2))[0]
    if kind == "txn":
        some = chance.sample(KEYS, 4)
        writes = [*map(Operation.delete, some[:1]), *(Operation.put(each, value) for each in some[1:])]
        return client.txn().then(*writes).commit().revision
    if kind == "put":
        return client.put(key, value).revision
    return (client.delete if kind == "delete" else client.delete_tree)(key).revision


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
def test_a_revert_equals_the_read_at_that_revision_and_an_undo_can_be_undone(client, seed, monkeypatch):
    chance, history = random.Random(seed), client.history
    monkeypatch.setattr(log, "_KEYS_FOR_A_PAGE", chance.choice((1, 32)))
    states = {1: {}}  # as they were read at the time

    def note(revision):
        states[revision] = state(client)
        return revision

    for _ in range(5):
        now = note(write_at_random(client, chance))
    history.keep("/app", 3600)
    kept_from, floor, reverts = now, 1, 0
    for _ in range(100):
        before, now = now, note(write_at_random(client, chance))
        roll = chance.random()
        if roll < 0.1 and now > floor:
            client.compact(floor := chance.randint(floor + 1, now))
        elif roll < 0.3 and now > before:
            for revision in history.undo(now).revisions:
                assert state(client) == states[before]
                [again] = history.undo(note(revision)).revisions
                assert states[note(again)] == states[now]
                now = again
            assert states[now] == state(client)
        elif roll < 0.6:
            path, target = chance.choice(("/", "/app", "/app/a", "/other")), chance.randint(1, now)
            if target < (min(floor, kept_from) if path.startswith("/app") else floor):
                with pytest.raises(errors.Compacted):
                    history.revert(path, target)
                continue
            read = {item.key: item.value for item in history.as_of(target).walk(path)}
            inside = {
                key
                for key in map(str.encode, KEYS)
                if (key + b"/").startswith(path.rstrip("/").encode() + b"/")
            }
            assert read == {key: value for key, value in states[target].items() if key in inside}
            applied = history.revert(path, target)
            assert applied.skipped == [] and len(applied.revisions) <= 1
            assert state(client) == read | {key: it for key, it in states[now].items() if key not in inside}
            now, reverts = note(max([now, *applied.revisions])), reverts + bool(applied.done)
    assert reverts > 3 and floor > kept_from


@pytest.mark.parametrize("count", [4, 100])
def test_an_undo_brings_back_all_but_what_was_changed_since_and_names_that(client, count):
    client.history.keep("/app", 3600)
    before = fill(client, count)
    deleted = client.delete_tree("/app", message="oops").revision
    client.put("/app/00001", "newer", message="mine")
    client.put("/app/00002", "for a moment")
    client.compact(client.delete("/app/00002", message="not wanted").revision)
    plan = client.history.plan_undo(deleted)
    assert plan.skipped == [(b"/app/00001", "changed since"), (b"/app/00002", "changed since")]
    assert [plan.last_changes[b"/app/%05d" % each].message for each in range(3)] == [
        "oops",
        "mine",
        "not wanted",
    ]
    assert (plan.stamp.message, plan.unseen, len(plan.changes)) == ("oops", 0, count - 2)
    applied = client.history.apply(plan)
    assert (len(applied.revisions), applied.skipped) == (1, plan.skipped)
    assert state(client) == {key: it for key, it in before.items() if key != b"/app/00002"} | {
        b"/app/00001": b"newer"
    }
    assert client.history.log(limit=1).entries[0].stamp.message == f"undo {deleted}"
    assert client.history.undo(deleted)[:3] == ([], [], plan.skipped)
    assert client.history.undo(deleted, force=True).done == [b"/app/00001", b"/app/00002"]
    assert state(client) == before


def test_nothing_that_changes_after_the_plan_is_overwritten(client):
    fill(client, 4)
    client.delete("/app/00000")
    client.put("/app/00001", "changed")
    client.put("/app/00002", "changed")
    client.put("/app/new", "")
    plan = client.history.plan_revert("/app", 2)
    assert [each.kind for each in plan.changes] == ["created", "changed", "changed", "deleted"]
    assert [plan.last_changes[each.key].revision for each in plan.changes] == [3, 4, 5, 6]
    late = [b"/app/00000", b"/app/00001", b"/app/new"]
    for key in late:
        client.put(key, "late")
    applied = client.history.apply(plan, message="")
    assert (applied.done, applied.skipped) == ([b"/app/00002"], [(key, "changed since") for key in late])
    assert [key for key, value in state(client).items() if value == b"late"] == late


def test_keys_of_leases_and_purged_values_are_named_and_left_alone(client):
    client.history.keep("/app", 3600)
    lease = client.grant_lease(600)
    client.put("/app/held", "1", lease=lease)
    client.put("/app/secret", "hunter2")
    then = client.put("/app/plain", "1").revision
    client.delete_tree("/app")
    client.put("/app/new", "1", lease=lease)
    assert client.history.purge("/app/secret").values == 1
    applied = client.history.revert("/app", then)
    assert applied.done == [b"/app/plain"]
    assert dict(applied.skipped) == {
        b"/app/held": undo.LEASED,
        b"/app/new": undo.LEASED,
        b"/app/secret": undo.PURGED,
    }
    assert state(client).keys() == {b"/app/new", b"/app/plain"}
    assert client.history.log("/app/secret").entries[0].changes[0].is_purged


def test_a_restore_leaves_exactly_the_records_of_the_path(client):
    fill(client, 2)
    client.put("/other", "stays")
    records = [KeyValue(key, b"old", 2, 2, 1, 0) for key in (b"/app/00000", b"/app/x", b"/app-x", b"/other")]
    client.history.apply(client.history.plan_restore("/app", records))
    assert state(client) == {b"/app/00000": b"old", b"/app/x": b"old", b"/other": b"stays"}


@pytest.mark.slow
def test_as_many_keys_as_a_transaction_allows_come_back_in_one_revision(client):
    before = fill(client, undo.KEYS_AT_ONCE)
    assert len(client.history.undo(client.delete_tree("/app").revision).revisions) == 1
    assert state(client) == before


@pytest.mark.slow
def test_large_values_take_several_revisions_and_the_largest_is_named(client):
    for name in "abcdef":
        client.put(f"/app/{name}", name * 900_000)
    before = state(client)
    client.put("/app/z", "z" * (protocol.MAX_PUT_BYTES - 6))
    deleted = client.delete_tree("/app").revision
    applied = client.history.undo(deleted)
    assert (len(applied.revisions), applied.skipped) == (6, [(b"/app/z", undo.TOO_LARGE)])
    assert state(client) == before
    assert [each.key for each in client.history.plan_undo(deleted).changes] == [b"/app/z"]


@pytest.mark.parametrize("method", ["undo", "revert"])
def test_running_it_again_finishes_what_was_interrupted(cluster, client, monkeypatch, method):
    monkeypatch.setattr(undo, "KEYS_AT_ONCE", 4)
    before = fill(client, 10)
    deleted = client.delete_tree("/app").revision
    arguments = (deleted,) if method == "undo" else ("/app", deleted - 1)
    cluster.nodes["n1"].plan.extend([None, protocol.BAD_FRAME])
    with pytest.raises(errors.AssentError) as raised:
        getattr(client.history, method)(*arguments)
    assert "4 of 10 keys" in raised.value.__notes__[0]
    assert len(state(client)) == 4
    applied = getattr(client.history, method)(*arguments)
    assert (len(applied.revisions), len(applied.done), applied.skipped) == (2, 6, [])
    assert state(client) == before


def test_a_user_takes_back_only_what_it_may_read_and_write_and_is_told_of_the_rest(cluster):
    async def main():
        async with AsyncClient(cluster.endpoints) as root, asyncio.timeout(10):
            writer = ActingClient(root, (await root.users.add("writer", read="/app", write="/app")).number)
            reader = ActingClient(root, (await root.users.add("reader", read="/app")).number)
            hidden = (await root.put("/secret", "1")).revision
            await root.put("/app/a", "1")
            deleted = (await root.delete_prefix("/")).revision
            with pytest.raises(errors.PermissionDenied):
                await writer.history.plan_undo(hidden)
            plan = await reader.history.plan_undo(deleted)
            assert ([each.key for each in plan.changes], plan.unseen) == ([b"/app/a"], 1)
            with pytest.raises(errors.PermissionDenied):
                await reader.history.apply(plan)
            assert await writer.history.undo(deleted) == ([deleted + 1], [b"/app/a"], [], 1)
            assert (await root.history.log(limit=1)).entries[0].stamp.user == "writer"

    asyncio.run(main())
