"""Every part of the page, opened when something is wrong. None may say what it does not know.

The parts come from the page's own links, so one that is missing from the table here fails the test.
"""

import re
from collections.abc import Iterator
from typing import NamedTuple

import pytest

from kvstore.client import Client, Operation
from kvstore.recipes import Queue, Schedule
from kvstore.testing.ports import free_ports
from tests.harness.encrypted_cluster import KeyedCluster
from tests.system.web.login_site import Person, Site, add_users, is_listening
from tests.system.web.looking import rows_of

USERS = {
    "boss": {"admin": True},
    "keeper": {"operate": True, "read": "/own"},
    "guest": {"read": "/own"},
    "greedy": {"admin": True},
}
# By part: what it shows an admin. So each statement that there is nothing is false.
TRUTHS = {
    "keys": "app",
    "changes": "/app/config",
    "leases": "/app/lock/",
    "locks": "/app/lock",
    "jobs": "/jobs/report",
    "queues": "/app/mail",
    "watches": "n3",
    "clients": "greedy",
    "space": "of 1\u202f000",
    "users": "keeper",
}
NOTHING = re.compile(
    r"Nobody |There (is|are) no|No (path|user|queue) |has no |Nothing is known|may have been"
)


class World(NamedTuple):
    cluster: KeyedCluster
    site: Site


@pytest.fixture(scope="module")
def world(tmp_path_factory) -> Iterator[World]:
    """The node n1 serves the page."""
    [port] = free_ports(1)
    with (
        KeyedCluster(tmp_path_factory.mktemp("situations"), 3) as cluster,
        Client(cluster.endpoints, keys=cluster.client_keys(), timeout_seconds=60) as root,
    ):
        add_users(root, USERS)
        root.users.limit("greedy", bytes_per_second=1)
        root.quotas.set("/app", keys=1000)
        root.put("/app/config", "1")
        lease = root.grant_lease(3600).id
        root.put(f"/app/lock/{lease:x}", "", lease=lease)
        Queue(root, "/app/mail").put("a")
        Schedule(root, "report", "30 3 1 1 *").claim()
        cluster.kill("n1")
        yield World(cluster, Site(f"http://127.0.0.1:{port}/", root))


@pytest.fixture
def cluster(world) -> KeyedCluster:
    """Starts the nodes that do not run."""
    cluster, port = world.cluster, int(world.site.address[:-1].rpartition(":")[2])
    usual = cluster.arguments
    for name in (name for name in cluster.names if not cluster.is_running(name)):
        cluster.arguments = [*usual, f"--http=127.0.0.1:{port}", "--http-edit"] if name == "n1" else usual
        cluster.start(name)
    cluster.arguments = usual
    cluster.wait_for_leader()
    cluster.wait_for("the web UI", lambda: is_listening(port))
    return cluster


def every_part(person: Person, words: dict[str, str], *, is_complete: bool = False) -> dict[str, str]:
    """Opens each part, waits for its words, and returns all that it says then."""
    parts = person.run("[...document.querySelectorAll('nav a')].map((it) => it.dataset.part)")
    assert {*parts} - {"cluster", "login"} == {*TRUTHS} == {*words}
    said = {}
    for part, expected in words.items():
        person.go(part)
        person.wait_for(f"document.body.dataset.part == '{part}'")
        said[part] = person.sees(expected, "main")
        assert not NOTHING.search(said[part]), said[part]
        assert not (is_complete and person.labels(".gaps, main .refusal")), said[part]
    return said


def arrive(person: Person, world: World, user: str) -> None:
    person.arrive(world.site, user)
    person.sees("3 of 3 nodes answer", "#summary")


def test_when_all_is_well(world, cluster, person):
    arrive(person, world, "boss")
    every_part(person, TRUTHS, is_complete=True)


def test_a_gap_of_one_list_casts_no_doubt_on_another(world, cluster, person):
    root = world.site.root
    root.txn().then(*(Operation.put(f"/many/{number}", "") for number in range(101))).commit()
    root.quotas.remove("/app")
    try:
        arrive(person, world, "boss")
        person.go("space/many")
        assert "assent quota set" in person.sees("100 largest of 101", "main")
        arrive(person, world, "guest")
        person.go("space/own")
        said = person.sees("“operate” shows all", "main")
        assert "There are no keys" in said and "No path has a quota" not in said
    finally:
        root.quotas.set("/app", keys=1000)


def test_when_a_majority_is_down(world, cluster, person):
    arrive(person, world, "boss")
    cluster.kill("n2")
    cluster.kill("n3")
    person.sees("No leader answers. 1 of 3", "#summary")
    stale = dict.fromkeys(TRUTHS, "what one node knows")
    said = every_part(person, stale | {"watches": "missing: n2, n3", "jobs": "leader", "queues": "leader"})
    assert all(TRUTHS[part] in said[part] for part in ("leases", "locks", "clients", "space", "users"))
    person.go("leases")
    assert [row[2] for row in rows_of(person, "Leases")] == ["–"]
    person.go("watches")
    person.wait_for("/\\d/.test(document.querySelector('[data-key=n1] td:nth-child(4)')?.innerText)")
    assert rows_of(person, "Watches")[1] == ["n2", "–", "–", "–", "–"]
    person.go("cluster")
    assert [row[2] for row in rows_of(person, "Nodes")] == ["–", "–", "–"]


def test_when_the_node_of_the_page_is_down(world, cluster, person):
    arrive(person, world, "boss")
    every_part(person, TRUTHS)  # so that the browser has all scripts
    cluster.kill("n1")
    assert "does not answer" in person.sees("part of the node n1", "#summary")
    assert person.labels("#state a") == ["n2", "n3"]
    said = every_part(person, dict.fromkeys(TRUTHS, "does not answer"))
    assert not [part for part in TRUTHS if TRUTHS[part] in said[part] or "operate" in said[part]]


def test_when_the_user_lacks_rights(world, cluster, person):
    own = {
        "keys": "may read only these",
        "changes": "may read only these",
        "users": "“admin”",
        "watches": "n3",
    }
    own |= dict.fromkeys(("jobs", "queues"), "you may read were searched") | {"space": "may not read"}
    arrive(person, world, "keeper")
    every_part(
        person, own | {"leases": "right to read", "locks": "right to read", "clients": "may not admin"}
    )
    arrive(person, world, "guest")
    refused = {"leases": "may not operate", "clients": "needs the right to operate"}
    every_part(person, own | refused | {"locks": "“operate” finds", "space": "“operate” shows all"})


def test_when_the_user_is_over_a_limit(world, cluster, person):
    arrive(person, world, "greedy")
    person.go("keys")
    person.sees("Limit exceeded", "main")  # the first answer has used it up
    said = every_part(person, dict.fromkeys(TRUTHS, "bytes a second") | {"watches": "n3"})
    assert not [part for part in TRUTHS if "leader" in said[part]]
