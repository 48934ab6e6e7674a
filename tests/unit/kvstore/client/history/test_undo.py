"""Undo, revert and restore: their plans, what they leave alone, and that they end where they should."""

import asyncio
import random
from datetime import UTC, datetime

import pytest

from kvstore import errors, protocol
from kvstore.cli.history import saved_plans
from kvstore.client import AsyncClient, KeyValue, Operation, Stamp
from kvstore.client.aio.acting_for_user import ActingClient
from kvstore.client.history import log, undo
from kvstore.client.ops.call import each_call
from kvstore.recipes import Jobs, Queue, Schedule
from tests.harness.draws import draws
from tests.unit.kvstore.client.fake_server import FakeCluster

SECONDS = 1_900_000_000
KEYS = ("/app", "/app/a", "/app/a/b", "/app/b", "/app/c/d", "/app-x", "/app0", "/other", "/other/a")


@pytest.fixture
def cluster():
    with FakeCluster(1) as cluster:
        cluster.tell_time(SECONDS)
        yield cluster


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


@pytest.mark.parametrize("seed", draws(range(6)))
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


@pytest.mark.parametrize("is_undo", [True, False])
def test_a_key_that_has_only_lost_its_lease_gets_it_back_or_the_plan_fails(client, is_undo):
    lease = client.grant_lease(600)
    client.put("/app/debug", "on", lease=lease)

    def take_back(mistake):
        return client.history.undo(mistake) if is_undo else client.history.revert("/app", mistake - 1)

    assert take_back(client.put("/app/debug", "on").revision).done == [b"/app/debug"]
    assert client.get("/app/debug").lease == lease.id
    mistake = client.put("/app/debug", "on").revision
    client.revoke_lease(lease)
    with pytest.raises(errors.LeaseNotFound, match=r"stays permanent.*--ttl"):
        take_back(mistake)
    client.put("/app/port", "1")
    assert client.history.revert("/app", mistake - 1).skipped == [(b"/app/debug", undo.PERMANENT)]


def test_a_lease_that_ends_after_the_plan_holds_no_other_key_up(client):
    lease = client.grant_lease(600)
    client.put("/app/debug", "on", lease=lease)
    good = client.put("/app/port", "1").revision
    client.txn().then(Operation.put("/app/debug", "on"), Operation.put("/app/port", "2")).commit()
    plan = client.history.plan_revert("/app", good)
    client.revoke_lease(lease)
    assert client.history.plan_rest(plan).skipped == [(b"/app/debug", undo.PERMANENT)]
    assert client.history.apply(plan)[1:3] == ([b"/app/port"], [(b"/app/debug", undo.PERMANENT)])


def test_the_rest_of_a_plan_still_gives_a_lease_back(client):
    client.put("/app/debug", "on", lease=client.grant_lease(600))
    plan = client.history.plan_undo(client.put("/app/debug", "on").revision)
    assert client.history.plan_rest(plan).changes == plan.changes != []
    assert saved_plans.decode(saved_plans.encode(saved_plans.Saved(plan, ""))).plan[:2] == (
        [],
        [(b"/app/debug", undo.LEASED)],
    )


def test_a_restore_leaves_exactly_the_records_of_the_path(client):
    fill(client, 2)
    client.put("/other", "stays")
    records = [KeyValue(key, b"old", 2, 2, 1, 0) for key in (b"/app/00000", b"/app/x", b"/app-x", b"/other")]
    client.history.apply(client.history.plan_restore("/app", records))
    assert state(client) == {b"/app/00000": b"old", b"/app/x": b"old", b"/other": b"stays"}


def test_as_many_keys_as_a_transaction_allows_come_back_in_one_revision(client):
    before = fill(client, undo.KEYS_AT_ONCE)
    assert len(client.history.undo(client.delete_tree("/app").revision).revisions) == 1
    assert state(client) == before


def test_large_values_take_several_revisions_and_the_largest_come_back_too(client):
    for name in "ab":
        client.put(f"/app/{name}", name * 900_000)
    for key, short_bytes in (("/app/z", 0), ("/app/y", 200), ("/app/" + "x" * 4000, 2000)):
        client.put(key, "z" * (protocol.MAX_PUT_BYTES - len(key) - short_bytes))
    before = state(client)
    applied = client.history.undo(client.delete_tree("/app").revision)
    assert (len(applied.revisions), applied.skipped) == (5, [])
    assert state(client) == before


@pytest.mark.parametrize("is_between_look_and_put", [False, True])
def test_the_largest_value_replaces_nothing_that_was_written_after_the_plan(client, is_between_look_and_put):
    def meddling(call):
        if call.key == b"/a" and len(call.argument) > 100:
            client.put("/a", "theirs")
        return (yield call)

    client.put("/a", "z" * (protocol.MAX_PUT_BYTES - 2))
    plan = client.history.plan_undo(client.delete("/a").revision)
    if not is_between_look_and_put:
        client.put("/a", "theirs")
    applied = client.lowlevel.run(each_call(undo.apply_steps(plan, None), meddling))
    assert [each.code for each in applied.skipped] == ["changed_since"]
    assert state(client) == {b"/a": b"theirs"}


def interrupt(client, plan, revisions):
    """Applies a plan, whose connection is lost after this many revisions."""
    last = client.status().revision + revisions

    def failing(call):
        if client.status().revision >= last:
            raise errors.DeadlineExceeded("the connection is lost")
        return (yield call)

    with pytest.raises(errors.DeadlineExceeded) as raised:
        client.lowlevel.run(each_call(undo.apply_steps(plan, None), failing))
    return raised.value


@pytest.mark.parametrize("method", ["undo", "revert", "apply"])
def test_running_it_again_finishes_what_was_interrupted(client, monkeypatch, method):
    monkeypatch.setattr(undo, "KEYS_AT_ONCE", 4)
    before = fill(client, 10)
    client.quotas.set("/app", keys=10)
    deleted = client.delete_tree("/app").revision
    plan = client.history.plan_undo(deleted)
    assert "4 of 10 keys" in interrupt(client, plan, 1).__notes__[0]
    assert len(state(client)) == 4 and len(client.history.plan_rest(plan).changes) == 6
    arguments = {"undo": [deleted], "revert": ["/app", deleted - 1], "apply": [plan]}[method]
    applied = getattr(client.history, method)(*arguments)
    assert (len(applied.revisions), len(applied.done), applied.skipped) == (2, 6, [])
    assert state(client) == before


@pytest.mark.parametrize("method", ["undo", "revert"])
@pytest.mark.parametrize("revisions", [1, 2])
def test_the_source_of_an_interrupted_plan_is_held_until_it_is_done(
    cluster, client, monkeypatch, method, revisions
):
    monkeypatch.setattr(undo, "KEYS_AT_ONCE", 4)
    before = fill(client, 10)
    client.history.keep("/app", 3600, max_bytes=6000)  # has room for the deletion alone
    deleted = client.delete_tree("/app").revision
    arguments = [deleted] if method == "undo" else ["/app", deleted - 1]
    interrupt(client, getattr(client.history, f"plan_{method}")(*arguments), revisions)
    client.compact(client.put("/other", "").revision)
    getattr(client.history, method)(*arguments)
    assert state(client, "/app") == before
    client.put("/app/next", "")
    assert client.history.kept()[0].floor >= deleted


def test_a_client_under_a_path_finishes_its_interrupted_revert(client, monkeypatch):
    monkeypatch.setattr(undo, "KEYS_AT_ONCE", 4)
    before, part = fill(client, 10), client.under("/app")
    client.history.keep("/app", 3600, max_bytes=6000)
    then = client.delete_tree("/app").revision - 1
    interrupt(part, part.history.plan_revert("/", then), 1)
    client.compact(client.put("/other", "").revision)
    part.history.revert("/", then)
    assert state(client, "/app") == before


def test_a_purge_that_would_miss_all_values_of_a_path_is_refused_unless_it_is_recursive(client):
    client.history.keep("/app", 3600)
    fill(client, 3, "secret")
    client.compact(client.delete_tree("/app").revision)
    with pytest.raises(errors.BadRequest, match="recursive"):
        client.history.purge("/app")
    assert [client.history.purge("/app", recursive=True).values for _ in range(2)] == [3, 0]
    assert "secret" not in repr(client.history.log("/app"))


@pytest.mark.parametrize("seed", range(8))
def test_a_revert_reaches_any_state_that_fits_the_quotas_and_begins_no_other(client, monkeypatch, seed):
    def scramble():
        client.delete_tree("/app")
        for key in chance.sample([f"/app/{part}/{number}" for part in "ab" for number in range(6)], 8):
            revision = client.put(key, "v" * chance.choice((0, 5, 300))).revision
        return revision

    chance = random.Random(seed)
    monkeypatch.setattr(undo, "KEYS_AT_ONCE", 2)
    then, wanted = scramble(), state(client)
    needs = {path: client.usage(path) for path in ("/app", "/app/a", "/app/b")}
    scramble()
    now, has = state(client), {path: client.usage(path) for path in needs}
    path = chance.choice([*needs])
    client.quotas.set(path, size_bytes=needs[path].size_bytes - 1)
    if needs[path].size_bytes > has[path].size_bytes:
        with pytest.raises(errors.QuotaExceeded):
            client.history.revert("/app", then)
        assert state(client) == now
    for path, need in needs.items():
        client.quotas.set(path, size_bytes=need.size_bytes, keys=need.keys)
    assert len(client.history.revert("/app", then).revisions) > 1
    assert state(client) == wanted


def test_a_plan_with_a_key_that_its_user_may_not_write_is_not_begun(cluster, client, monkeypatch):
    async def main():
        async with AsyncClient(cluster.endpoints) as root, asyncio.timeout(10):
            added = await root.users.add("half", read="/app", write_prefix="/app/0000")
            with pytest.raises(errors.PermissionDenied, match="00010"):
                await ActingClient(root, added.number).history.undo(deleted)

    monkeypatch.setattr(undo, "KEYS_AT_ONCE", 4)
    fill(client, 11)
    deleted = client.delete_tree("/app").revision
    asyncio.run(main())
    assert state(client) == {}


def test_plans_leave_the_state_of_a_schedule_alone_but_not_a_setting_of_that_name(client):
    job = Schedule(client, "bill", "30 3 1 1 *")
    job.claim()
    client.put("/app/schedule", '{"plan": "daily"}')
    then = client.put("/app/clock", "").revision
    Jobs(client).run_now("bill")
    job.claim().finish()
    ran = client.get("/jobs/bill/schedule")
    client.delete_tree("/app")
    for applied in client.history.undo(ran.mod_revision, force=True), client.history.revert("/", then):
        assert [(each.key, each.code) for each in applied.skipped] == [(ran.key, "job")]
    assert applied.done == [b"/app/clock", b"/app/schedule"] and client.get(ran.key) == ran
    assert client.history.revert("/", then, jobs=True).done == [ran.key]


def test_no_plan_repeats_or_loses_a_queued_job_but_a_deleted_queue_comes_back(client):
    queue = Queue(client, "/mail")
    queue.put("done")
    then = client.put("/setting", "good").revision
    with queue.take():
        pass
    finished = client.history.log("/mail/jobs").entries
    queue.put("dead")
    with Queue(client, "/mail", max_attempts=1).take() as job:
        job.fail("no such address")
    queue.put("new")
    queue.put("later", delay_seconds=3600)
    waiting = state(client, "/mail")
    client.put("/setting", "bad")
    assert client.history.revert("/", then).done == [b"/setting"]
    assert not any(client.history.undo(each.revision, force=True).done for each in finished[:-1])
    assert state(client, "/mail") == waiting
    assert client.history.undo(client.delete_tree("/mail").revision).skipped == []
    assert state(client, "/mail") == waiting


@pytest.mark.parametrize("name", ["lease expired", "'x' (unverified)"])
def test_a_user_does_not_pass_for_another_kind_of_author(name):
    assert Stamp(2, datetime.fromtimestamp(SECONDS, UTC), name).author == f"user {name!r}"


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


@pytest.mark.parametrize(("value", "is_skipped"), [("size=2", True), ("2", False)])
def test_plans_leave_the_round_of_a_barrier_alone_but_not_a_setting_of_that_name(client, value, is_skipped):
    key = b"/app/step/round"
    then = client.put(key, value).revision
    undone = client.history.undo(client.delete(key).revision)
    client.delete(key)
    for applied in undone, client.history.revert("/app", then):
        assert [each.code for each in applied.skipped] == (["job"] if is_skipped else [])
        assert applied.done == ([] if is_skipped else [key])
    client.history.revert("/app", then, jobs=True)
    assert client.get(key).value == value.encode()
