"""An answer names the true reason of what it lacks, and doubts nothing else."""

from typing import Any

import pytest

from kvstore.errors import PermissionDenied
from kvstore.http.ui import locks
from kvstore.protocol.leases import page_body
from kvstore.recipes import Queue, RateLimit
from kvstore.system.key_files import ClientKeys, new_pair
from tests.system.kvstore.http.conftest import World
from tests.system.kvstore.http.served_site import Site


@pytest.fixture(autouse=True)
def read_each_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(locks, "PACE", float("inf"))
    monkeypatch.setattr("kvstore.http.ui.shared_readings.PACE", float("inf"))


def site_of_heir(world: World, name: str, **rights: Any) -> Site:
    """Serves with the key file of a user who has these rights only through another user."""
    keys = ClientKeys(name, new_pair(), world.cluster.keys.known)
    world.root.users.add(f"{name}-role", **rights)
    world.root.users.add(name)
    world.root.users.include(name, f"{name}-role")
    world.root.users.add_key(name, "test", keys.pair.public)
    return world.site(keys=keys, has_login=False)


def test_a_search_for_queues_that_is_narrowed_says_so_and_causes_no_refusal(world, site, monkeypatch):
    def names(answer):
        return [each["name"] for each in answer["queues"]]

    for name in ("mails", "/mails"):
        Queue(world.root, name).put("x")
    world.add_user("paths", read="/")
    world.add_user("all", read_prefix="")
    with site_of_heir(world, "heir-of-all", read_prefix="") as inherited:
        for browser in (inherited.browser(), site.browser("all"), site.browser("boss")):
            whole = browser.ok("queues")
            assert names(whole) == ["/mails", "mails"] and "gaps" not in whole
    with site_of_heir(world, "heir-of-paths", read="/") as inherited:
        browsers = site.browser("paths"), inherited.browser()
        browsers[1].ok("queues")  # it has to try once what it has inherited
        refusals, make = [], PermissionDenied.__init__
        monkeypatch.setattr(
            PermissionDenied, "__init__", lambda *all, **named: refusals.append(all) or make(*all, **named)
        )
        for browser in browsers:
            narrowed = browser.ok("queues")
            assert names(narrowed) == ["/mails"] and refusals == []
            assert [(gap["kind"], gap["fields"]) for gap in narrowed["gaps"]] == [("rights", ["queues"])]
            assert "gaps" not in browser.ok("queues?path=/mails")


def test_the_shared_lease_of_rate_limits_casts_no_doubt_on_the_locks(world, site, monkeypatch):
    monkeypatch.setattr(locks, "MAX_KEYS", 0)
    RateLimit(world.root, "/limit", 5, 600).acquire()
    assert site.browser("boss").ok("locks") == {"locks": []}


def test_keys_with_a_ttl_hide_no_lock(world, site, monkeypatch):
    monkeypatch.setattr(locks, "MAX_LEASES", 2)
    for number in range(3):
        world.root.put(f"/results/{number}", "", ttl_seconds=600)
    shared = world.root.get("/results/2").lease
    world.root.put(f"/results/lock/{shared:x}", "", lease=shared)
    with world.root.lock("/results/other"):
        found = site.browser("boss").ok("locks")
    world.root.delete_all("/results/")
    assert [each["name"] for each in found["locks"]] == ["/results/lock", "/results/other"]
    assert "gaps" not in found


def test_leases_are_listed_by_a_node_that_knows_no_pages(world, site, monkeypatch):
    with world.root.lease(600) as first, world.root.lease(600) as second:
        paged = site.browser("boss").ok(f"leases?after={first.id}")
        monkeypatch.setattr("kvstore.protocol.leases.page_body", lambda *_: page_body(0, 1, 64))
        whole = site.browser("boss").ok(f"leases?after={first.id}")
        assert whole["leases"][0]["id"] == paged["leases"][0]["id"] == str(second.id)
        assert whole["count"] == paged["count"] >= 2


def test_inherited_paths_that_were_not_searched_are_named_as_the_reason(world):
    with world.root.lock("/shop/lock", ttl_seconds=600):
        with site_of_heir(world, "heir-of-shop", read="/shop") as site:
            world.root.users.grant("heir-of-shop", read="/own")
            for path in ("locks", "keys/search?name=lock"):
                [gap] = site.browser().ok(path)["gaps"]
                assert "from other users were not searched" in gap["text"]
        with site_of_heir(world, "heir-of-keys", read_prefix="") as site:
            found = site.browser().ok("locks")
            assert [each["name"] for each in found["locks"]] == ["/shop/lock"]
            assert "not searched" not in repr(found)
