"""The store as the page gets it: JSON over HTTP, of a cluster of real sockets in one thread."""

import asyncio
import json
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AsyncExitStack
from functools import partial

import pytest
from starlette.applications import Starlette

from kvstore.client import AsyncClient
from kvstore.client.aio.acting_for_user import ActingClient
from kvstore.http.monitor.observation_types import SeenNode
from kvstore.http.ui import key_history, locks, read_routes, store_as_json
from kvstore.http.ui.store_as_json import closed_store_routes
from kvstore.recipes import ReadLock
from tests.system.kvstore.http.ui.asking_page import Page, get
from tests.unit.kvstore.client.fake_server import FakeCluster


@pytest.fixture(autouse=True)
def search_each_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(locks, "PACE", float("inf"))


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with FakeCluster(1) as cluster:
        yield cluster


@pytest.fixture
def run(cluster: FakeCluster) -> Callable[[Callable[[Page], Awaitable[None]]], None]:
    def carry_out(scenario: Callable[[Page], Awaitable[None]]) -> None:
        async def main() -> None:
            async with AsyncClient(cluster.endpoints) as client, asyncio.timeout(10.0):
                await scenario(Page(client))

        asyncio.run(main())

    return carry_out


async def put(client: AsyncClient, *keys: str | bytes) -> None:
    await asyncio.gather(*(client.put(key, "x") for key in keys))


# -- the tree


def test_a_folder_has_names_with_a_value_or_with_more_below(run):
    async def scenario(page: Page) -> None:
        await put(page.client, "/a", "/a/b", "/c/d/e", "/f")
        root = await page.ask("keys")
        assert root == {
            "items": [["a", True, True], ["c", False, True], ["f", True, False]],
            "more": False,
            "pathless": 0,
        }
        assert (await page.ask("keys", path="/c"))["items"] == [["d", False, True]]

    run(scenario)


def test_a_large_folder_comes_in_pages_and_can_begin_at_any_name(run, monkeypatch):
    monkeypatch.setattr(store_as_json, "PAGE", 3)

    async def scenario(page: Page) -> None:
        await put(page.client, *(f"/many/{number:02}" for number in range(10)))
        names = partial(page.ask, "keys", path="/many")
        first = await names()
        assert ([name for name, *_ in first["items"]], first["more"]) == (["00", "01", "02"], True)
        assert [name for name, *_ in (await names(after="02"))["items"]] == ["03", "04", "05"]
        assert [name for name, *_ in (await names(from_="07"))["items"]] == ["07", "08", "09"]
        assert [name for name, *_ in (await names(from_="00"))["items"]] == ["00", "01", "02"]

    run(scenario)


def test_keys_that_no_path_leads_to_are_found_all_the_same(run, monkeypatch):
    monkeypatch.setattr(store_as_json, "PAGE", 2)

    async def scenario(page: Page) -> None:
        await put(page.client, "!", "/", "/a", "a", "b/c", b"\xff", "//x", "/a//y", "/b/")
        root = await page.ask("keys")
        assert root["items"] == [["", True, True], ["a", True, True], ["b", False, True]]
        assert root["pathless"] == 4
        assert (await page.ask("keys", path="/a"))["items"] == [["", False, True]]
        assert (await page.ask("keys", path="/b"))["items"] == [["", True, False]]
        keys: list[str] = []
        more = True
        while more:
            answer = await page.ask(
                "keys/pathless", after=keys[-1].encode(errors="surrogateescape") if keys else b""
            )
            keys, more = keys + answer["keys"], answer["more"]
        assert keys == ["!", "a", "b/c", "\udcff"]

    run(scenario)


def test_keys_are_searched_by_their_beginning(run, monkeypatch):
    monkeypatch.setattr(store_as_json, "PAGE", 2)

    async def scenario(page: Page) -> None:
        await put(page.client, "/app-x", "/app/1", "/app/2", "/b")
        assert await page.ask("keys/search", prefix="/app") == {
            "keys": ["/app-x", "/app/1"],
            "more": True,
            "count": 3,
        }
        rest = await page.ask("keys/search", prefix="/app", after="/app/1")
        assert rest == {"keys": ["/app/2"], "more": False, "count": 1}

    run(scenario)


# -- one key


def test_keys_and_values_come_whole_whatever_bytes_they_have(run):
    odd = b"/\x00\xff\xe2\x80\xae<b>&=%2F +"

    async def scenario(page: Page) -> None:
        await page.client.put(odd, bytes(range(256)))
        [name] = (await page.ask("keys"))["items"]
        assert f"/{name[0]}".encode(errors="surrogateescape") == odd
        record = (await page.ask("keys/value", key=odd))["record"]
        assert record["value"].encode(errors="surrogateescape") == bytes(range(256))
        assert record["size"] == 256

    run(scenario)


def test_a_long_value_is_cut_between_two_characters_unless_all_of_it_is_wanted(run, monkeypatch):
    monkeypatch.setattr(store_as_json, "VALUE_BYTES", 5)

    async def scenario(page: Page) -> None:
        for value, shown in (
            ("aaéé", "aaé"),
            ("a€€", "a€"),
            ("ab𝄞", "ab"),
            ("abcde", "abcde"),
            ("aéé", "aéé"),
        ):
            await page.client.put("/a", value)
            record = (await page.ask("keys/value", key="/a"))["record"]
            assert (record["value"], record["is_cut"]) == (shown, shown != value)
            assert (await page.ask("keys/value", key="/a", whole=1))["record"]["value"] == value

    run(scenario)


def test_a_key_says_what_it_is_when_it_changed_and_what_is_below_it(run, cluster):
    async def scenario(page: Page) -> None:
        lease = await page.client.grant_lease(60, id=2**62 + 1)
        await page.client.put("/a", "1")
        cluster.tell_time(100)  # the first revision has no time
        cluster.tell_time(200)
        await page.client.put("/a", "22", lease=lease, message="why")
        await put(page.client, "/a/b", "/a-b")
        answer = await page.ask("keys/value", key="/a")
        assert 0 < answer.pop("remaining") <= 60
        assert answer == {
            "record": {
                "value": "22",
                "is_cut": False,
                "lock": "",
                "size": 2,
                "revision": 3,
                "changed": [200.0, True],
                "author": "unknown",
                "message": "why",
                "is_purged": False,
                "create_revision": 2,
                "created": [100.0, False],
                "version": 2,
                "lease": str(2**62 + 1),
            },
            "below": 1,
        }
        assert (await page.ask("keys/value", key="/a", revision=2))["record"]["value"] == "1"
        assert await page.ask("keys/value", key="/b") == {"record": None, "below": 0}

    run(scenario)


def test_the_history_of_a_key_goes_back_over_its_deletion_to_the_compaction(run, monkeypatch):
    monkeypatch.setattr(key_history, "PAGE", 2)

    async def scenario(page: Page) -> None:
        history = partial(page.ask, "keys/history", key="/a")
        for value in ("old", "older"):
            await page.client.put("/a", value)  # revisions 2 and 3
        await page.client.delete("/a")
        for number in range(10):
            await page.client.put("/others", str(number))
        for value in ("1", "22", "333"):
            await page.client.put("/a", value)  # revisions 15 to 17
        newest = await history()
        assert [version["revision"] for version in newest["versions"]] == [17, 16]
        assert [version["size"] for version in newest["versions"]] == [3, 2]
        assert (newest["then"], newest["go_on_at"]) == ("more", 15)
        first = await history(revision=15)
        assert [version["version"] for version in first["versions"]] == [1]
        assert (first["then"], first["go_on_at"]) == ("absent", 14)
        former = await history(revision=14, search=1)
        found = [(version["revision"], version.get("is_delete", False)) for version in former["versions"]]
        assert found == [(4, True), (3, False), (2, False)]
        await page.client.compact(8)
        assert await history(revision=14, search=1) == {"versions": [], "then": "compacted", "go_on_at": 0}
        assert await history(revision=7) == {"versions": [], "then": "compacted", "go_on_at": 0}
        refusal = await page.ask("keys/value", key="/a", revision=3, status=400)
        assert refusal["error"] == "that revision is no longer in the history: the oldest revision left is 8"

    run(scenario)


def test_a_deleted_key_has_a_history(run):
    async def scenario(page: Page) -> None:
        await page.client.put("/a", "1")
        await page.client.delete("/a")
        assert await page.ask("keys/history", key="/a") == {"versions": [], "then": "absent", "go_on_at": 3}
        former = await page.ask("keys/history", key="/a", revision=3, search=1)
        assert [version["revision"] for version in former["versions"]] == [3, 2]

    run(scenario)


# -- leases and locks


def test_leases_come_in_pages_with_some_of_their_keys(run, monkeypatch):
    monkeypatch.setattr(store_as_json, "PAGE_LEASES", 2)
    monkeypatch.setattr(store_as_json, "FEW_KEYS", 5)
    monkeypatch.setattr(store_as_json, "FURTHER_KEYS", 5)

    async def scenario(page: Page) -> None:
        for lease, count in ((1, 0), (2, 4), (3, 6)):
            await page.client.grant_lease(60, id=lease)
            for number in range(count):
                await page.client.put(f"/{lease}/{number}", "", lease=lease)
        first = await page.ask("leases")
        assert (first["count"], first["more_after"]) == (3, "2")
        assert [(lease["id"], lease["count"], lease["keys"]) for lease in first["leases"]] == [
            ("1", 0, []),
            ("2", 4, ["/2/0", "/2/1", "/2/2"]),
        ]
        assert 0 < first["leases"][0]["remaining"] <= first["leases"][0]["ttl"] == 60
        second = await page.ask("leases", after=2)
        assert [(lease["id"], lease["keys"]) for lease in second["leases"]] == [("3", None)]
        assert second["more_after"] == ""
        assert len((await page.ask("leases/keys", id=3))["lease"]["keys"]) == 6
        assert await page.ask("leases/keys", id=9) == {"lease": None}

    run(scenario)


def test_a_lock_shows_who_holds_it_since_when_and_who_waits(run, cluster):
    async def scenario(page: Page) -> None:
        client = page.client
        cluster.tell_time(100)
        await put(client, "/x/1")  # neither this nor the next one is a contender
        await client.put("/services/web", "", lease=await client.grant_lease(60))
        async with AsyncExitStack() as stack:
            first = await client.election("/leader").campaign("host-1")
            waiting = asyncio.create_task(client.election("/leader").campaign("host-2"))
            lone = await stack.enter_async_context(client.lock("/alone"))
            while (await client.prefix("/leader/", count_only=True)).count < 2:
                await asyncio.sleep(0.01)
            [alone, leader] = (await page.ask("locks"))["locks"]
            assert (alone["name"], alone["since_revision"], alone["count"]) == ("/alone", lone.token, 1)
            assert (leader["name"], leader["since_revision"]) == ("/leader", first.token)
            assert [each["says"] for each in leader["contenders"]] == ["host-1", "host-2"]
            await put(client, "/y")
            cluster.tell_time(200)
            await first.resign()
            second = await waiting
            resigned_at = (await client.prefix("/")).revision
            cluster.tell_time(300)
            [leader] = (await page.ask("locks", name="/leader/"))["locks"]
            assert [each["says"] for each in leader["contenders"]] == ["host-2"]
            assert leader["contenders"][0]["token"] == second.token < resigned_at == leader["since_revision"]
            assert leader["since"] == [200.0, True]
            await second.resign()
        assert await page.ask("locks") == {"locks": []}

    run(scenario)


def test_an_open_page_does_not_search_all_leases_each_second(run, monkeypatch):
    monkeypatch.setattr(locks, "PACE", 1e-9)

    async def scenario(page: Page) -> None:
        async with page.client.lock("/a"):
            assert len((await page.ask("locks"))["locks"]) == 1
            async with page.client.lock("/b"):
                assert [lock["name"] for lock in (await page.ask("locks"))["locks"]] == ["/a"]
                assert len((await page.ask("locks", name="/b"))["locks"]) == 1

    run(scenario)


def test_a_holder_from_before_the_compaction_has_had_the_lock_for_longer(run, cluster):
    async def scenario(page: Page) -> None:
        cluster.tell_time(100)
        async with page.client.lock("/alone"):
            cluster.tell_time(200)
            await put(page.client, "/a", "/b")
            await page.client.compact(4)
            [lock] = (await page.ask("locks"))["locks"]
            assert (lock["since_revision"], lock["since"]) == (4, [200.0, False])

    run(scenario)


def test_a_lock_is_shown_with_its_contenders_and_no_other_keys(run):
    async def scenario(page: Page) -> None:
        await put(page.client, "/a/b", "/a/c")
        async with page.client.lock("/a/inner"), ReadLock(page.client, "/a") as held:
            outer, inner = (await page.ask("locks"))["locks"]
            assert (outer["name"], outer["count"], outer["since_revision"]) == ("/a", 1, held.token)
            assert (inner["name"], inner["count"]) == ("/a/inner", 1)

    run(scenario)


@pytest.mark.parametrize(
    ("name", "value", "is_lock"),
    [
        ("/mail/takers", "delays", False),
        ("/slots", "size=3", True),
        ("/shards/members", "size=8", False),
        ("/services//web%2Fhost:80", "", False),
        ("/job/schedule", "", False),
        ("/locks/schedule", "", True),
        ("/locks/takers", "", True),
        ("/locks/members", "host-1", True),
    ],
)
def test_the_place_of_a_recipe_is_no_lock(run, monkeypatch, name, value, is_lock):
    async def scenario(page: Page) -> None:
        await page.client.put("/job/schedule", '{"assent_schedule": 1}')
        lease = await page.client.grant_lease(60)
        await page.client.put(f"{name}/{lease.id:x}", value, lease=lease)
        async with page.client.lock("/z"):
            found = await page.ask("locks")
        assert [each["name"] for each in found["locks"]] == [name if is_lock else "/z"]
        assert ("gaps" in found) == is_lock
        shown = await page.ask("keys/value", key=f"{name}/{lease.id:x}")
        assert shown["record"]["lock"] == (name if is_lock else "")

    monkeypatch.setattr(store_as_json, "PAGE", 1)  # the places of recipes take no room from locks
    run(scenario)


# -- what this page may read


def test_a_key_sees_what_it_may_read_and_is_told_the_rest_in_words(cluster):
    async def main() -> None:
        async with AsyncClient(cluster.endpoints) as root, asyncio.timeout(10.0):
            added = await root.users.add("viewer", read="/app", write_prefix="/tmp-")
            await put(root, "/app/a", "/secret", "b")
            page = Page(ActingClient(root, added.number), "viewer")
            start = await page.ask("keys")
            assert start["places"] == [["/app", True], ["/tmp-", False]]
            assert start["items"] == []
            assert "may read /app" in start["refusal"]
            assert (await page.ask("keys", path="/app"))["items"] == [["a", True, False]]
            for path, parameters in (
                ("keys", {"path": "/secret"}),
                ("keys/value", {"key": "/secret"}),
                ("keys/history", {"key": "/secret"}),
                ("keys/history", {"key": "/secret", "revision": 2, "search": 1}),
                ("keys/search", {"prefix": "/"}),
                ("keys/pathless", {}),
                ("locks", {"name": "/secret"}),
                ("leases", {}),
                ("locks", {"name": "/secret"}),
            ):
                refusal = await page.ask(path, status=403, **parameters)
                assert refusal["error"].startswith("viewer may not "), path

    asyncio.run(main())


def test_a_reader_of_all_paths_sees_no_keys_beside_them(cluster):
    async def main() -> None:
        async with AsyncClient(cluster.endpoints) as root, asyncio.timeout(10.0):
            added = await root.users.add("viewer", read="/")
            await put(root, "/a", "b")
            page = Page(ActingClient(root, added.number), "viewer")
            assert await page.ask("keys") == {"items": [["a", True, False]], "more": False, "pathless": 0}

    asyncio.run(main())


def test_a_closed_store_says_why():
    async def main() -> None:
        app = Starlette(routes=closed_store_routes("start it with --keys"))
        for path in (
            "/api/keys",
            "/api/keys/value",
            "/api/changes",
            "/api/leases",
            "/api/locks",
            "/api/watches",
        ):
            assert await get(app, path) == (403, b'{"error": "start it with --keys"}')

    asyncio.run(main())


# -- without a leader, and with wrong questions


def test_without_a_leader_any_node_answers_and_the_answer_says_so(run, cluster, monkeypatch):
    monkeypatch.setitem(read_routes.FROM_LEADER, "timeout_seconds", 0.1)

    async def scenario(page: Page) -> None:
        await put(page.client, "/a")
        cluster.lead(None)
        answer = await page.ask("keys/value", key="/a")
        assert (answer["record"]["value"], answer["gaps"][0]["kind"]) == ("x", "stale")
        cluster.kill("n1")
        monkeypatch.setitem(read_routes.FROM_ANY_NODE, "timeout_seconds", 0.1)
        assert "no node answered" in (await page.ask("keys/value", key="/a", status=503))["error"]

    run(scenario)


@pytest.mark.parametrize(
    "path", ["keys/value?revision=-1", "keys/value?key=", "leases?after=x", "leases/keys?id=" + "9" * 20]
)
def test_a_wrong_question_gets_a_sentence(run, path):
    async def scenario(page: Page) -> None:
        status, body = await get(page.app, "/api/" + path.partition("?")[0], path.partition("?")[2])
        assert status == 400
        assert json.loads(body)["error"]

    run(scenario)


def test_each_node_that_answers_tells_of_its_watchers(run):
    async def scenario(page: Page) -> None:
        status = await page.client.status()
        metrics = {"watch_streams": 2, "watch_dropped_total": 1}
        page.observer.nodes = [
            SeenNode("n2", "tcp://b"),
            SeenNode("n1", "tcp://a", status._replace(watchers=3), metrics, answered_at=time.time() + 3600),
            SeenNode("n3", "tcp://c", status._replace(watchers=3), metrics, answered_at=time.time() - 60),
        ]
        answer = await page.ask("watches")
        assert time.time() - answer["at"] < 60
        assert answer["nodes"] == [
            {"name": "n1", "watchers": 3, "streams": 2, "messages_total": None, "dropped_total": 1},
            {"name": "n2", "watchers": None, "streams": None, "messages_total": None, "dropped_total": None},
            {"name": "n3", "watchers": None, "streams": None, "messages_total": None, "dropped_total": None},
        ]

    run(scenario)
