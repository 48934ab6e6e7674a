"""Every route, tried without a login, without the right, after the session's end, and from another site.

The routes come from the application, so one that is missing from the tables here fails the test.
"""

import json
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest
from starlette.routing import Route

from kvstore.client import Client
from kvstore.recipes import Schedule
from kvstore.system.key_files import ClientKeys, new_pair
from tests.system.kvstore.http.conftest import World
from tests.system.kvstore.http.served_site import PASSWORD, WAIT_SECONDS, Browser, Site

SECRET = "hush"  # is in each value, job and lock that only the admin may see
PUBLIC = {"/metrics", "/metrics/jobs", "/livez", "/readyz", "/healthz", "/api/cluster"}
OF_SESSION = {"/api/session", "/api/login", "/api/logout"}
# These answer any user, with only the parts that it may see.
FOR_ANY_USER = {"watches", "clients", "space", "users", "keys/check", "users/check", "action"}
OTHER_SITES = [
    {"origin": "https://evil.example", "sec-fetch-site": "cross-site"},
    {"origin": "http://127.0.0.1:1", "sec-fetch-site": "same-site"},
    {"sec-fetch-site": "cross-site"},
    {"origin": "http://127.0.0.1:1"},
    {"origin": "null"},
]
Requests = dict[str, tuple[str, Any]]  # by route: the query, and the body of a POST


@pytest.fixture(scope="module")
def requests(world: World, site: Site) -> Iterator[Requests]:
    """Each of them would succeed for an admin."""
    root = world.root
    root.put(f"/top/{SECRET}", SECRET)
    root.put(f"pathless-{SECRET}", SECRET)
    old = root.put("/top/old", SECRET).revision
    revision = root.put("/top/key", SECRET).revision
    keys = ClientKeys("boss", new_pair(), world.cluster.keys.known)
    root.users.add_key("boss", "test", keys.pair.public)
    with Client(world.cluster.endpoints, keys=keys, timeout_seconds=WAIT_SECONDS) as owner:
        lease, holder = owner.grant_lease(600).id, owner.grant_lease(600).id
    token = root.put(f"/locks/a/{holder:x}", SECRET, lease=holder).revision
    for name in ("job", SECRET):
        Schedule(root, name, 3600).claim()
    plan = {"action": "delete", "path": "/top/old"}
    digest = site.browser("boss").ok("plan", plan)["digest"]
    shown = [site.browser("boss").ok(f"leases/keys?id={each}")["lease"]["digest"] for each in (lease, holder)]
    dead = root.put("/top/queue/dead/jobs/100-1-a", SECRET).revision
    site.browser("boss").ask("plan", {"action": "delete", "path": "/top"}, {"x-action-id": "1"})
    queries = {
        **dict.fromkeys(("keys", "changes", "space", "queues"), "path=/top"),
        **dict.fromkeys(("keys/value", "keys/history", "keys/download"), "key=/top/key"),
        **dict.fromkeys(("keys/pathless", "leases", "watches", "clients", "users"), ""),
        "jobs": "path=/jobs",
        "keys/search": "prefix=/top",
        "leases/keys": f"id={holder}",
        "queues/dead": "name=/top/queue",
        "locks": "name=/locks/a",
        "action": "id=1",
    }
    bodies = {
        "keys/check": {"key": "/top/key", "value": "{"},
        "keys/put": {"key": "/top/new", "value": "v", "revision": 0},
        "keys/delete": {"key": "/top/key", "revision": revision},
        "plan": {"action": "revert", "path": "/top", "to": old},
        "plan/apply": {**plan, "digest": digest},
        "leases/end": {"id": str(lease), "digest": shown[0]},
        "locks/free": {"name": "/locks/a", "token": token, "digest": shown[1]},
        **{f"jobs/{verb}": {"name": "job"} for verb in ("pause", "resume", "run")},
        "queues/plan": {"name": "/top/queue"},
        "queues/retry": {"name": "/top/queue", "revision": dead},
        "users/check": {"leases": "7"},
        "users/limits": {"user": "ann", "leases": 7},
    }
    found: Requests = {path: (f"{path}?{query}", None) for path, query in queries.items()}
    found |= {path: (path, body) for path, body in bodies.items()}
    yield found
    boss = site.browser("boss")
    for request in found.values():
        boss.ok(*request)


def state_of(world: World) -> object:
    users = world.root.users.list()
    return users.revision, users.users_revision, world.root.leases().ids


def assert_refused(world: World, browser: Browser, requests: Requests, refusal: tuple[int, str]) -> None:
    before = state_of(world)
    replies = {path: browser.ask(*request) for path, request in requests.items()}
    assert {path: reply.refusal for path, reply in replies.items()} == dict.fromkeys(requests, refusal)
    assert SECRET not in repr(replies)
    assert state_of(world) == before


def posts(requests: Requests) -> Requests:
    return {path: request for path, request in requests.items() if request[1] is not None}


def test_the_tables_have_every_route(site: Site, requests: Requests) -> None:
    *routes, files = site.app.routes
    assert all(isinstance(each, Route) for each in routes) and files.path == ""
    assert {each.path for each in routes} == PUBLIC | OF_SESSION | {f"/api/{path}" for path in requests}
    changing = {each.path for each in routes if each.methods != {"GET", "HEAD"}}
    assert changing == {"/api/login", "/api/logout", *(f"/api/{path}" for path in posts(requests))}


def test_without_a_login(world: World, site: Site, requests: Requests) -> None:
    for path in ("jobs", "locks"):  # nothing that is cached for one user may reach another
        assert SECRET in json.dumps(site.browser("boss").ok(path))
    assert_refused(world, site.browser(), requests, (401, "login"))
    for path in (*PUBLIC, "/api/session"):
        assert SECRET not in repr(site.browser().ask(path))


def test_without_the_right(world: World, site: Site, requests: Requests) -> None:
    boss, ann = site.browser("boss"), site.browser("ann")
    for path in ("jobs", "locks", "clients"):
        boss.ok(path)
    needing = {path: request for path, request in requests.items() if path not in FOR_ANY_USER}
    assert_refused(world, ann, needing, (403, "denied"))
    seen = {path: ann.ok(*requests[path]) for path in FOR_ANY_USER}
    seen |= {path: ann.ok(path) for path in ("locks", "jobs", "queues")}
    assert seen["jobs"]["jobs"] == seen["queues"]["queues"] == []
    assert SECRET not in repr(seen) and "boss" not in repr(seen)
    for path in ("clients", "space", "users", "locks", "jobs", "queues"):
        assert {gap["kind"] for gap in seen[path]["gaps"]} == {"rights"}, path


def test_a_search_within_names_finds_what_its_user_may_read(
    world: World, site: Site, requests: Requests
) -> None:
    world.root.put(f"/app/{SECRET.upper()}", "")
    search = f"keys/search?name={SECRET}"
    assert site.browser("ann").ok(search)["keys"] == [f"/app/{SECRET.upper()}"]
    assert {f"/top/{SECRET}", f"pathless-{SECRET}"} < set(site.browser("boss").ok(search)["keys"])


def test_a_download_is_never_a_page(world: World, site: Site) -> None:
    value = b"<!doctype html><script>alert(1)</script>\xff\r\n"
    world.root.put('/app/a"\r\n\u202e.html', value)
    ann = site.browser("ann")
    with closing(ann.connect()) as connection:
        connection.request("GET", "/api/keys/download?key=/app/a%22%0d%0a%e2%80%ae.html", headers=ann.headers)
        response = connection.getresponse()
        assert response.read() == value
    told = [*map(response.getheader, ("content-type", "content-disposition", "x-content-type-options"))]
    assert told == ["application/octet-stream", "attachment; filename*=UTF-8''a%22___.html", "nosniff"]
    assert ann.ask("keys/download?key=/app/none").refusal == (404, "gone")


def test_with_the_right_to_read_alone(world: World, site: Site, requests: Requests) -> None:
    world.add_user("reader", read_prefix="")
    writes = {
        path: each
        for path, each in posts(requests).items()
        if path not in ("plan", "queues/plan", "keys/check", "users/check")
    }
    assert_refused(world, site.browser("reader"), writes, (403, "denied"))


@pytest.mark.parametrize("end", ["logout", "removed", "added again", "password", "idle", "old"])
def test_after_the_end_of_the_session(
    world: World, site: Site, requests: Requests, end: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    name = f"admin {end}"
    world.add_user(name, admin=True)
    password = world.root.users.show(name).password
    browser = site.browser(name)
    browser.ok("keys")
    if end == "logout":
        browser.ok("logout", {})
    elif end == "password":
        world.set_password(name)
    elif end in ("idle", "old"):
        monkeypatch.setattr(f"kvstore.http.ui.sessions.{'IDLE' if end == 'idle' else 'SESSION'}_SECONDS", 0)
    else:
        world.root.users.remove(name)
    if end == "added again":
        world.root.users.add(name, admin=True)
        world.root.users.set_password(name, password)
    assert_refused(world, browser, requests, (401, "login"))
    assert browser.ok("session")["user"] is None


@pytest.mark.parametrize("headers", OTHER_SITES, ids=str)
def test_from_another_site(world: World, site: Site, requests: Requests, headers: dict[str, str]) -> None:
    boss = site.browser("boss")
    login = {"user": "boss", "password": PASSWORD}
    of_session: Requests = {"session": ("session", None), "in": ("login", login), "out": ("logout", {})}
    assert_refused(
        world, site.browser(headers=boss.headers | headers), requests | of_session, (403, "cross_site")
    )
    assert boss.ask("keys", headers={"origin": f"http://127.0.0.1:{site.port}"}).status == 200


def test_without_the_token_of_the_session(world: World, site: Site, requests: Requests) -> None:
    boss = site.browser("boss")
    for token in ("", "é", site.browser("boss").headers["x-csrf-token"]):
        boss.headers["x-csrf-token"] = token
        assert_refused(world, boss, posts(requests) | {"logout": ("logout", {})}, (403, "csrf"))


def test_while_editing_is_off(world: World, requests: Requests) -> None:
    with world.site(may_edit=False) as site:
        assert_refused(world, site.browser("boss"), posts(requests), (403, "read_only"))
    with world.site(may_edit=False, has_login=False) as site:
        assert_refused(world, site.browser(), posts(requests), (403, "read_only"))


def test_editing_without_a_login_is_for_the_own_page_alone(world: World, requests: Requests) -> None:
    with world.site(has_login=False) as site:
        browser = site.browser()
        assert_refused(world, browser, posts(requests), (403, "csrf"))
        browser.headers["x-csrf-token"] = browser.ok("session")["csrf"]
        for headers in OTHER_SITES:
            other = site.browser(headers=browser.headers | headers)
            assert_refused(world, other, requests | {"session": ("session", None)}, (403, "cross_site"))
        rebound = {"host": "evil.example", "origin": "http://evil.example", "sec-fetch-site": "same-origin"}
        for request in (*requests.values(), ("session", None)):
            assert browser.ask(*request, rebound).status == 421
        browser.ok("keys/put", {"key": "/own", "value": "v", "revision": 0})
