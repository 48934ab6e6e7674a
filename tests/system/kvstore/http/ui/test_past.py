"""The past as the page gets it: authors, the changes of a path, and keys as they were."""

import asyncio
from datetime import UTC, datetime

import pytest

from kvstore.client import AsyncClient, Stamp
from kvstore.client.aio.acting_for_user import ActingClient
from kvstore.http.ui import changes_as_json, key_search, read_routes, store_as_json
from kvstore.recipes import Jobs, Queue, Schedule
from kvstore.state_machine.history import reads
from tests.system.kvstore.http.ui.asking_page import Page
from tests.unit.kvstore.client.fake_server import FakeCluster

BETWEEN = "1970-01-01T01:02:30+01:00"  # 150 s


@pytest.fixture
def run():
    """deploy deletes the kept path /app in revision 6, at 200 s. Revision 7 is compacted."""

    async def main(cluster, scenario):
        async with AsyncClient(cluster.endpoints) as root, asyncio.timeout(10):
            deploy = ActingClient(root, (await root.users.add("deploy", read="/app", write="/app")).number)
            await root.history.keep("/app", 3600)
            for key in ("/app/a", "/app/a", "/app/b/c", "/other"):
                await root.put(key, "1")
            cluster.tell_time(200)
            await deploy.delete_tree("/app", message="oops")
            await root.compact((await root.put("/other", "2")).revision)
            await scenario(Page(root), Page(deploy, "deploy"), cluster)

    with FakeCluster(1) as cluster:
        cluster.tell_time(100)
        yield lambda scenario: asyncio.run(main(cluster, scenario))


def test_changes_come_in_pages_with_authors_and_say_how_far_they_reach(run, monkeypatch):
    monkeypatch.setattr(changes_as_json, "PAGE_REVISIONS", 2)
    monkeypatch.setattr(changes_as_json, "SHOWN_KEYS", 1)

    async def scenario(page, limited, _):
        first = await page.ask("changes", path="/app")
        deletion = {"revision": 6, "changed": [200.0, True], "author": "deploy", "message": "oops"}
        deletion |= {"keys": [["/app/a", "deleted"]], "count": 2, "is_whole": True, "can_undo": True}
        assert (first["entries"][0], first["go_on_at"], first["floor"]) == (deletion, 3, 1)
        second = await page.ask("changes", path="/app", until=3)
        assert ([each["revision"] for each in second["entries"]], second["go_on_at"]) == ([3, 2], 0)
        assert (await limited.ask("changes", path="/app", deleted=1))["entries"] == [deletion]
        assert (await page.ask("changes"))["floor"] == 7
        assert ["/app", True] in (await limited.ask("changes"))["places"]
        await limited.ask("changes", path="/other", status=403)

    run(scenario)


def test_changes_hide_the_routine_of_jobs_and_leases_and_select_an_author(run, monkeypatch):
    monkeypatch.setattr(changes_as_json, "PAGE_REVISIONS", 2)

    async def scenario(page, limited, _):
        client = page.client
        setting = (await client.put("/w/app/schedule", "daily")).revision
        job, queue = Schedule(client, "/w/bill", "30 3 1 1 *"), Queue(client, "/w/mail")
        await job.claim()
        await Jobs(client).run_now("/w/bill")
        await (await job.claim()).finish()
        await queue.put("done")
        async with await queue.take(), client.lock("/w/lock"):
            await queue.put("waits")
        by_hand = (await client.delete_tree("/w/mail")).revision
        shown = await page.ask("changes", path="/w", hide=1)
        assert [each["revision"] for each in shown["entries"]] == [by_hand, setting]
        assert (shown["hidden"], shown["go_on_at"]) == (by_hand - setting - 1, 0)
        assert (await page.ask("changes", path="/w"))["hidden"] == 0
        found = await limited.ask("changes", path="/app", user="deploy")
        assert [each["revision"] for each in found["entries"]] == [6]

    run(scenario)


def test_the_compacted_revisions_of_a_wide_path_are_searched_only_on_demand(run, monkeypatch):
    """A node sorts all keys of the path for each page of them."""
    monkeypatch.setattr(changes_as_json, "WIDE_KEYS", 2)
    searched, by_keys = [], reads.Log._by_keys
    monkeypatch.setattr(reads, "NARROW_KEYS", 2)
    monkeypatch.setattr(reads.Log, "_by_keys", lambda *given: searched.append(given) or by_keys(*given))

    async def scenario(page, *_):
        old = [(await page.client.put(f"/w/{number}", "")).revision for number in range(4)]
        await page.client.compact(old[-1])
        new = (await page.client.put("/w/new", "")).revision
        first = await page.ask("changes", path="/w", hide=1)
        assert ([each["revision"] for each in first["entries"]], searched) == ([new], [])
        second = await page.ask("changes", path="/w", hide=1, until=first["go_on_at"])
        assert ([each["revision"] for each in second["entries"]], second["go_on_at"]) == (old[::-1], 0)

    run(scenario)


@pytest.mark.parametrize("seconds", [0, 60])
def test_a_search_within_names_comes_in_pages_and_misses_nothing(run, monkeypatch, seconds):
    monkeypatch.setattr(store_as_json, "PAGE", 2)
    monkeypatch.setattr(key_search, "PAGE_NAMES", 3)
    monkeypatch.setattr(key_search, "SEARCH_SECONDS", seconds)
    wanted = ["/a/Db.json", "/a/b/db.json", "/a/db.json.old", "/z/DB.JSON", "db.json"]

    async def scenario(page, *_):
        for key in (*wanted, *(f"/m/{number}" for number in range(9))):
            await page.client.put(key, "")
        found, answer = [], {"more": True, "go_on_after": ""}
        while answer["more"]:
            answer = await page.ask("keys/search", name="db.json", after=answer["go_on_after"])
            found += answer["keys"]
        assert found == wanted

    run(scenario)


def test_the_tree_of_a_kept_path_is_shown_as_it_was(run):
    async def scenario(page, *_):
        for at in (BETWEEN, 5):
            assert (await page.ask("keys", at=at))["places"] == [["/app", True]]
            assert (await page.ask("keys", path="/app", at=at))["items"] == [
                ["a", True, False],
                ["b", False, True],
            ]
            assert (await page.ask("keys/search", prefix="/app/", at=at))["keys"] == ["/app/a", "/app/b/c"]
            assert (await page.ask("keys/value", key="/app/a", at=at))["record"]["changed"] == [100.0, True]
            assert await page.ask("keys/value", key="/app", at=at) == {"record": None, "below": 2}
            await page.ask("keys/value", key="/other", at=at, status=400)
        for at in ("14:05", "2030-01-31T14:05", b"\xff", "9" * 30):
            assert "expected a revision" in (await page.ask("keys", at=at, status=400))["error"]

    run(scenario)


def test_versions_of_a_kept_key_have_their_authors_also_without_a_leader(run, monkeypatch):
    monkeypatch.setitem(read_routes.FROM_LEADER, "timeout_seconds", 0.1)

    async def scenario(page, _, cluster):
        await page.client.history.purge("/app/a")
        cluster.lead(None)
        past = await page.ask("keys/history", key="/app/a", revision=7, search=1)
        assert [each["revision"] for each in past["versions"]] == [6, 3, 2]
        assert (past["versions"][0]["author"], past["versions"][1]["is_purged"]) == ("deploy", True)
        assert past["gaps"][0]["kind"] == "stale"

    run(scenario)


@pytest.mark.parametrize(
    ("fields", "author"),
    [
        ({"client": "billing.py", "host": "web1"}, "'billing.py' (unverified) on web1"),
        ({"user": "deploy", "key": "ci"}, "deploy (key ci)"),
        ({"user": "'billing.py' (unverified)"}, "user \"'billing.py' (unverified)\""),
    ],
)
def test_an_author_is_worded_as_on_a_terminal(fields, author):
    assert store_as_json.told(Stamp(1, datetime.now(UTC), **fields))["author"] == author
