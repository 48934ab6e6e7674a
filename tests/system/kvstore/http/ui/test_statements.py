"""The routes state what is so, and leave out nothing that matters."""

import asyncio
from contextlib import ExitStack
from urllib.parse import quote

from kvstore.client import Client, Operation
from kvstore.http.ui import queues, shared_readings
from kvstore.http.ui.shared_readings import SharedReadings
from kvstore.recipes import Queue, ReadLock, Schedule, Semaphore
from kvstore.system.key_files import ClientKeys, new_pair


def test_a_wait_for_a_leader_causes_no_rest(monkeypatch):
    now, readings = [0.0], []

    async def read(*_):
        now[0] += 12
        readings.append(now[0])

    async def ask_twice():
        shared = SharedReadings(None, read)
        for _ in range(2):
            await shared.result(b"")

    monkeypatch.setattr(shared_readings, "time", type("Clock", (), {"monotonic": lambda: now[0]}))
    asyncio.run(ask_twice())
    assert readings == [12, 24]


def test_an_own_action_shows_at_once_while_a_reading_rests(world, site, monkeypatch):
    monkeypatch.setattr(shared_readings, "PACE", 1e-6)
    Schedule(world.root, "/app/rest/job", 3600).claim()
    Queue(world.root, "/app/rest/mail").put("a")
    ann = site.browser("ann")
    assert ann.ok("jobs?path=/app/rest")["jobs"][0]["next_due"]
    ann.ok("jobs/pause", {"name": "/app/rest/job"})
    assert not ann.ok("jobs?path=/app/rest")["jobs"][0]["next_due"]
    assert ann.ok("queues?path=/app/rest")["queues"]
    asked = {"action": "delete", "path": "/app/rest/mail"}
    ann.ok("plan/apply", asked | {"digest": ann.ok("plan", asked)["digest"]})
    assert not ann.ok("queues?path=/app/rest")["queues"]


def test_a_reader_holds_its_lock_since_it_came_also_when_an_earlier_one_leaves(world, site):
    with ExitStack() as first:
        first.enter_context(ReadLock(world.root, "/app/read", reentrant=False))
        lease = world.root.grant_lease(600).id
        token = world.root.put(f"/app/read/read/{lease:x}", "", lease=lease).revision
    assert site.browser("ann").ok("locks?name=/app/read")["locks"][0]["since_revision"] == token


def test_any_holder_of_a_semaphore_can_be_freed_and_no_waiter(world, site):
    root, boss = world.root, site.browser("boss")
    with Semaphore(root, "/app/slots", 2):
        requests = []
        for lease in (root.grant_lease(600).id for _ in range(2)):
            token = root.put(f"/app/slots/{lease:x}", "size=2", lease=lease).revision
            digest = boss.ok(f"leases/keys?id={lease}")["lease"]["digest"]
            requests.append({"name": "/app/slots", "token": token, "digest": digest})
        assert [boss.ask("locks/free", each).status for each in reversed(requests)] == [409, 200]


def test_a_lease_whose_hidden_key_was_swapped_is_not_ended(world, site):
    root = world.root
    world.add_user("keeper", operate=True)
    keys = ClientKeys("keeper", new_pair(), world.cluster.keys.known)
    root.users.add_key("keeper", "test", keys.pair.public)
    with world.site(keys=keys, has_login=False) as without_login:
        anybody = without_login.browser()
        anybody.headers["x-csrf-token"] = anybody.ok("session")["csrf"]
        for keeper in (site.browser("keeper"), anybody):
            lease = root.grant_lease(600).id
            root.put("/hidden/old", "", lease=lease)
            shown = keeper.ok(f"leases/keys?id={lease}")["lease"]
            root.txn().then(
                Operation.delete("/hidden/old"), Operation.put("/hidden/new", "", lease=lease)
            ).commit()
            assert shown["keys"] is None and keeper.ask("leases/end", shown).refusal == (409, "keys_changed")
            shown = keeper.ok(f"leases/keys?id={lease}")["lease"]
            if keeper is not anybody:  # with a login, other writes do not matter
                root.put("/elsewhere", "")
            keeper.ok("leases/end", shown)


def test_a_list_of_leases_names_keys_of_a_large_one(world, site):
    lease = world.root.grant_lease(600).id
    world.root.txn().then(*(Operation.put(f"/large/{at:03}", "", lease=lease) for at in range(101))).commit()
    [shown] = [each for each in site.browser("boss").ok("leases")["leases"] if each["id"] == str(lease)]
    assert shown["keys"] == ["/large/000", "/large/001", "/large/002"]


def test_a_ttl_over_a_permanent_key_is_no_routine(world, site):
    permanent = world.root.put("/app/ttl", "1").revision
    for value in "23":
        world.root.put("/app/ttl", value, ttl_seconds=600)
    found = site.browser("ann").ok("changes?path=/app/ttl&hide=1")
    assert ([each["revision"] for each in found["entries"]], found["hidden"]) == (
        [permanent + 1, permanent],
        1,
    )


def test_an_author_is_found_with_a_capital_and_as_the_table_shows_it(world, site):
    ann = site.browser("ann")
    ann.ok("keys/put", {"key": "/app/by/a", "value": "", "revision": 0})
    with Client(world.cluster.endpoints, keys=world.cluster.client_keys(), name="put by alice") as named:
        named.put("/app/by/b", "")
    world.add_user("bot", write="/app")
    keys = ClientKeys("bot", new_pair(), world.cluster.keys.known)
    world.root.users.add_key("bot", "ci", keys.pair.public)
    with Client(world.cluster.endpoints, keys=keys) as bot:
        bot.put("/app/by/c", "")
    entries = ann.ok("changes?path=/app/by")["entries"]
    for typed, entry in [
        *((each["author"], each) for each in entries),
        ("Alice", entries[1]),
        ("ANN", entries[2]),
    ]:
        assert ann.ok(f"changes?path=/app/by&user={quote(typed)}")["entries"] == [entry], typed


def test_a_refusal_names_the_queue_or_job_and_none_of_its_keys(world, site):
    Schedule(world.root, "/top/job", 3600).claim()
    ann = site.browser("ann")
    for path, body, subject in (
        ("queues/dead?name=/top/q", None, "the queue /top/q"),
        ("queues/plan", {"name": "/top/q"}, "the queue /top/q"),
        ("queues/retry", {"name": "/top/q", "revision": 1}, "the queue /top/q"),
        ("jobs/pause", {"name": "/top/job"}, "the job /top/job"),
    ):
        assert ann.ask(path, body).body["error"].endswith(f" {subject}: it may write /app")


def test_the_workers_of_a_queue_are_those_that_hold_a_job_or_wait(world, site):
    busy, lease = Queue(world.root, "/app/mail/busy"), world.root.grant_lease(600).id
    busy.put("a", "b")
    for name in ("busy", "idle"):
        world.root.put(f"/app/mail/{name}/takers/{lease:x}", "delays", lease=lease)
    with busy.take():
        rows = site.browser("ann").ok("queues?path=/app/mail")["queues"]
    assert [(row["name"], row["workers"]) for row in rows] == [("/app/mail/busy", 2), ("/app/mail/idle", 1)]


def test_large_dead_jobs_get_their_beginnings_over_several_answers(world, site, monkeypatch):
    monkeypatch.setattr(queues, "READ_BYTES", 1)
    Queue(world.root, "/app/big/dead").put("a" * 1000, "b" * 1000)
    ann = site.browser("ann")
    for expected in (["a" * 200, None], ["a" * 200, "b" * 200]):
        assert [job.get("value") for job in ann.ok("queues/dead?name=/app/big")["jobs"]] == expected
