"""What a user that is logged in changes, and what the server keeps it from overwriting."""

from base64 import b64encode

import pytest

from kvstore.client import DeadlineExceeded, Operation
from kvstore.client.history import undo
from kvstore.http.ui import access, plans
from kvstore.recipes import Jobs, Queue, Schedule
from tests.system.kvstore.http.conftest import World
from tests.system.kvstore.http.served_site import Browser, Site


@pytest.fixture
def ann(site: Site) -> Browser:
    return site.browser("ann")


def carry_out(browser: Browser, **what: object) -> dict:
    return browser.ok("plan/apply", {**what, "digest": browser.ok("plan", what)["digest"]})


def test_a_change_has_its_author_and_overwrites_nothing_unseen(world: World, ann: Browser) -> None:
    first = ann.ok("keys/put", {"key": "/app/a", "value": "1", "revision": 0, "message": "why"})["revision"]
    [entry] = world.root.history.log("/app/a").entries
    assert (entry.stamp.user, entry.stamp.message) == ("ann", "why")
    second = world.root.put("/app/a", "theirs", message="first").revision
    for path, revision, yours in (
        ("keys/put", first, "2"),
        ("keys/put", 0, "2"),
        ("keys/delete", first, None),
    ):
        reply = ann.ask(path, {"key": "/app/a", "value": "2", "revision": revision})
        assert reply.refusal == (409, "conflict") and reply.body["yours"] == yours
        assert [reply.body["theirs"][each] for each in ("value", "revision", "message")] == [
            "theirs",
            second,
            "first",
        ]
    ann.ok("keys/delete", {"key": "/app/a", "revision": second})
    assert ann.ask("keys/put", {"key": "/app/a", "value": "2", "revision": second}).body["theirs"] is None
    assert world.root.get("/app/a") is None


def test_all_bytes_survive(world: World, ann: Browser) -> None:
    key, value = b"/app/\xff", bytes(range(256)) + "é😀\r\n".encode()
    revision = world.root.put(key, value).revision
    text = ann.ok("keys/value?key=/app/%FF")["record"]["value"]
    for form in ({"value": text}, {"base64": b64encode(value).decode()}):
        revision = ann.ok("keys/put", {"key": "/app/\udcff", "revision": revision, **form})["revision"]
        assert (world.root.get(key).value, world.root.get(key).mod_revision) == (value, revision)


def test_an_undo_offers_the_older_value_of_a_result_and_not_of_a_claim(world: World, ann: Browser) -> None:
    queue = Queue(world.root, "/app/films")
    queue.put("intro")
    world.root.put("/app/result", "50 %", ttl_seconds=600)
    queue.take().done(Operation.put("/app/result", "ready", ttl_seconds=600))
    plan = ann.ok("plan", {"action": "undo", "revision": world.root.get("/app/result").mod_revision})
    assert plan["older"]["keys"] == ["/app/result"]


def test_keys_of_leases_and_locks_are_protected(world: World, ann: Browser) -> None:
    lease = world.root.grant_lease(600).id
    place = f"/app/held/lock/{lease:x}"
    for key, reason in (("/app/held/web", "leased"), (place, "lock")):
        change = {"key": key, "value": "new", "revision": world.root.put(key, "v", lease=lease).revision}
        assert {ann.ask(path, change).refusal for path in ("keys/put", "keys/delete")} == {(409, reason)}
        assert ann.ask("keys/put", change | {"force": True}).status == (200 if reason == "leased" else 409)
    assert len(carry_out(ann, action="delete", path="/app/held")["skipped"]) == 2
    left = [(each.value, each.lease) for each in world.root.prefix("/app/held/").items]
    assert left == [(b"v", lease), (b"new", lease)]


def test_only_the_plan_that_was_shown_is_written(world: World, ann: Browser) -> None:
    def values() -> list[bytes]:
        return [each.value for each in world.root.prefix("/app/p").items]

    world.root.put("/app/p-neighbour", "n")
    start = world.root.put("/app/p/a", "1").revision
    what = {"action": "delete", "path": "/app/p"}
    for key in ("/app/p/b", "/app/p/a"):  # a new key, and a changed one
        digest = ann.ok("plan", what)["digest"]
        world.root.put(key, "2")
        reply = ann.ask("plan/apply", what | {"digest": digest})
        assert reply.refusal == (409, "plan_changed") and values()[1:] in ([b"1", b"2"], [b"2", b"2"])
    shown = [(each["key"], each["kind"], each["before"]) for each in reply.body["plan"]["changes"]]
    assert shown == [("/app/p/a", "deleted", "2"), ("/app/p/b", "deleted", "2")]
    [deleted] = carry_out(ann, **what)["revisions"]
    stamp = world.root.history.log("/app/p").entries[0].stamp
    assert (values(), stamp.user, stamp.message) == ([b"n"], "ann", "delete /app/p")
    assert carry_out(ann, action="undo", revision=deleted)["done"] == 2 and values() == [b"n", b"2", b"2"]
    carry_out(ann, action="revert", path="/app/p", to=start)
    assert values() == [b"n", b"1"]


def test_an_undo_shows_and_writes_only_what_its_user_may(world: World, ann: Browser) -> None:
    both = world.root.txn().then(Operation.put("/app/mine", "m"), Operation.put("/other", "o")).commit()
    plan = ann.ok("plan", {"action": "undo", "revision": both.revision})
    assert ([each["key"] for each in plan["changes"]], plan["unseen"]) == (["/app/mine"], 1)


def test_a_plan_names_a_lease_that_goes_and_the_ways_around_a_list(world: World, ann: Browser) -> None:
    world.root.put("/app/ban", "eve")
    limited = world.root.put("/app/ban", "eve", ttl_seconds=600).revision
    [change] = ann.ok("plan", {"action": "undo", "revision": limited})["changes"]
    assert "loses its lease" in change["lease_note"]
    for names in "ab", "ba", "bc":
        puts = (Operation.put(f"/app/list/{at}", name) for at, name in enumerate(names))
        last = world.root.txn().then(*puts).commit().revision
    plan = ann.ok("plan", {"action": "undo", "revision": last - 1})
    assert not plan["changes"] and "--per-key" in plan["hint"] and "revert" in plan["hint"]


@pytest.mark.parametrize("bound", ["MAX_KEYS", "MAX_READ_KEYS", "MAX_READ_BYTES"])
def test_plans_are_bounded(world: World, ann: Browser, bound: str, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in "ab":
        world.root.put(f"/app/big/{name}", "v")
    deleted = world.root.delete_tree("/app/big").revision
    monkeypatch.setattr(plans, bound, 1)
    for what in (
        {"action": "undo", "revision": deleted},
        {"action": "revert", "path": "/app/big", "to": deleted - 1},
    ):
        assert "too much" in ann.ask("plan", what).body["error"]


def test_a_large_plan_is_shown_in_part_and_carried_out_whole(
    world: World, ann: Browser, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in "abc":
        world.root.put(f"/app/many/{name}", "v")
    monkeypatch.setattr(plans, "SHOWN_KEYS", 1)
    monkeypatch.setattr(undo, "KEYS_AT_ONCE", 1)
    asked: dict[str, object] = {"action": "delete", "path": "/app/many"}
    deleted = ann.ok("plan/apply", asked | {"digest": ann.ok("plan", asked)["digest"]})
    asked = {"action": "undo", "revision": deleted["revisions"][1]}
    plan = ann.ok("plan", asked)
    assert (len(plan["changes"]), plan["counts"], plan["pieces"]) == (1, {"created": 3}, 3)
    assert ann.ok("plan/apply", asked | {"digest": plan["digest"]})["done"] == 3


def test_a_revision_that_is_gone_or_not_there_yet_is_explained(world: World, ann: Browser) -> None:
    gone = world.root.put("/app/gone", "1").revision
    world.root.compact(newest := world.root.put("/app/gone", "2").revision)
    for revision, words in ((10**9, f"the newest is {newest}"), (gone, f"revision left is {newest}")):
        assert words in ann.ask("plan", {"action": "revert", "path": "/app", "to": revision}).body["error"]
        for read in ("keys?path=/app", "keys/value?key=/app/gone"):
            assert words in ann.ask(f"{read}&at={revision}").body["error"]


def test_an_admin_operates(world: World, site: Site) -> None:
    root, boss = world.root, site.browser("boss")
    leases = [root.grant_lease(600).id for _ in range(2)]
    tokens = [root.put(f"/locks/b/{lease:x}", "", lease=lease).revision for lease in leases]
    first, second = (boss.ok(f"leases/keys?id={each}")["lease"]["digest"] for each in leases)
    free = {"name": "/locks/b", "token": tokens[0], "digest": first}
    assert boss.ask("locks/free", free | {"digest": second}).refusal == (409, "keys_changed")
    boss.ok("locks/free", free)
    assert boss.ask("locks/free", free).refusal == (409, "conflict")
    assert [each in root.leases().ids for each in leases] == [False, True]
    end = {"id": str(leases[1]), "digest": second}
    assert boss.ask("leases/end", end | {"digest": first}).refusal == (409, "keys_changed")
    boss.ok("leases/end", end)
    assert boss.ask("leases/end", end).refusal == (404, "gone")
    Schedule(root, "report", 3600).claim()
    for verb, state in (("pause", (True, False)), ("run", (True, True)), ("resume", (False, True))):
        boss.ok(f"jobs/{verb}", {"name": "report"})
        job = Jobs(root).get("report")
        assert (job.is_paused, job.is_requested) == state
    boss.ok("users/limits", {"user": "ann", "leases": 3})
    listed = boss.ok("users")
    [ann] = [each for each in listed["users"] if each["name"] == "ann"]
    assert (ann["rights"], ann["limits"]["leases"]) == (["write /app"], 3) and "scrypt" not in repr(listed)


def test_an_interrupted_undo_is_finished_by_the_same_button(
    world: World, site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    def only_one(batch, *more):
        if written:
            raise DeadlineExceeded("the connection is lost")
        written.append(batch)
        return write(batch, *more)

    root, ann, write, written = world.root, site.browser("ann"), undo._write_steps, []
    for name in "abc":
        root.put(f"/app/large/{name}", name * 900_000)
    root.history.keep("/app/large", 3600, max_bytes=1)
    asked = {"action": "undo", "revision": root.delete_tree("/app/large").revision}
    with monkeypatch.context() as patch:
        patch.setattr(undo, "_write_steps", only_one)
        failed = ann.ask("plan/apply", asked | {"digest": ann.ok("plan", asked)["digest"]})
    assert failed.status == 503 and "1 of 3 keys" in failed.body["error"]
    root.compact(root.put("/app/elsewhere", "").revision)
    rest = ann.ok("plan/apply", asked | {"digest": ann.ok("plan", asked)["digest"]})
    assert (rest["done"], rest["skipped"], root.usage("/app/large").keys) == (2, [], 3)
    root.history.release("/app/large")
    root.delete_tree("/app/large")


def test_bad_input_is_refused(world: World, site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    boss, revision = site.browser("boss"), world.root.users.list().revision
    fields = [
        "key",
        "value",
        "base64",
        "revision",
        "message",
        "action",
        "path",
        "digest",
        "id",
        "name",
        "token",
    ]
    wrong = [
        dict.fromkeys([*fields, "user", "leases"], each)
        for each in ("", -1, 1.5, True, [], "\ud800", 1 << 70)
    ]
    for route in site.app.routes:
        if "POST" in getattr(route, "methods", ()) and not route.path.endswith(("login", "logout", "check")):
            for body in (b"{", b"[]", b"[" * 100_000, b"\xff", {}, *wrong):
                assert boss.ask(route.path, body).refusal == (400, "bad"), (route.path, body)
    change = {"key": "/app/bad", "value": "v" * 200, "revision": 0}
    assert boss.ask("keys/put", change | {"message": "\ud800"}).status == 400
    assert boss.ask("keys/put", change, {"content-type": "text/plain"}).status == 415
    monkeypatch.setattr(access, "BODY_BYTES", 200)
    assert boss.ask("keys/put", change).status == 413
    assert world.root.users.list().revision == revision
