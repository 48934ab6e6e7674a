"""The series of queues and schedules: where they are found, how many there are, and what that costs."""

import asyncio
from types import SimpleNamespace

import pytest

from kvstore.client import AsyncClient, Client, Operation, PermissionDenied
from kvstore.client.aio.acting_for_user import ActingClient
from kvstore.http.app import App
from kvstore.http.ui import job_finder, job_series, shared_readings
from kvstore.recipes import Queue, Schedule, job_search
from tests.system.kvstore.http.ui.asking_page import get
from tests.unit.kvstore.recipes.timed_cluster import TimedCluster


class Scraper:
    """One server, whose monotonic clock only the test moves, together with the cluster's."""

    def __init__(self, runner, cluster, clock, user="", **options):
        self._runner, self._clock = runner, clock
        self.client = runner.run(AsyncClient(cluster.endpoints, timeout_seconds=30).__aenter__())
        client = self.client
        if user:
            client = ActingClient(client, runner.run(client.users.show(user)).number)
        self._app = App(client, cluster.endpoints, user=user, **options).routes()

    def text(self, target, after=0):
        self._clock.now += after
        code, body = self._runner.run(get(self._app, target))
        assert code == 200, body
        return body.decode()

    def __call__(self, after=15):
        lines = [line for line in self.text("/metrics/jobs", after).splitlines() if not line.startswith("#")]
        return {name.removeprefix("assent_"): float(value) for name, value in map(str.split, lines)}


@pytest.fixture
def world(monkeypatch):
    clock, servers = SimpleNamespace(now=1_500_000_000.0), []
    for module in (job_finder, job_series, shared_readings):
        monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: clock.now))
    monkeypatch.setattr(shared_readings, "WAIT_SECONDS", 60.0)
    with (
        TimedCluster(lambda: clock.now) as cluster,
        Client(cluster.endpoints, timeout_seconds=30) as client,
        asyncio.Runner() as runner,
    ):

        def serve(**options):
            servers.append(Scraper(runner, cluster, clock, **options))
            return servers[-1]

        yield SimpleNamespace(client=client, clock=clock, serve=serve)
        for server in servers:
            runner.run(server.client.close())


def of_queues(series):
    return {name: value for name, value in series.items() if name.startswith("queue_") and value}


def fill(client, folder, count):
    for first in range(0, count, 100):
        client.txn().then(*(Operation.put(f"{folder}/{first + at}", "") for at in range(100))).commit()


def test_a_queue_has_its_series_without_a_worker_and_names_only_where_keys_are_shown(world):
    mails = Queue(world.client, "/shop/mails", max_attempts=1, ttl_seconds=600)
    mails.put(*"abcd")
    mails.put("later", delay_seconds=3600)
    mails.take().fail()
    world.clock.now += 40
    Queue(world.client, b'bare"\xff').put("a")
    with mails.take():
        assert of_queues(world.serve()(after=2)) == {
            'queue_jobs{name="/shop/mails",state="waiting"}': 2,
            'queue_jobs{name="/shop/mails",state="delayed"}': 1,
            'queue_jobs{name="/shop/mails",state="claimed"}': 1,
            'queue_jobs{name="/shop/mails",state="dead"}': 1,
            'queue_oldest_seconds{name="/shop/mails"}': 42,
            r'queue_jobs{name="bare\"\\xff",state="waiting"}': 1,
            r'queue_oldest_seconds{name="bare\"\\xff"}': 2,
        }
        for options in ({"closed_because": "no"}, {"has_login": True}):
            series = world.serve(**options)(after=0)
            assert series['queue_jobs{name="",state="waiting"}'] == 3
            assert series['queue_oldest_seconds{name=""}'] == 42
            assert not any("shop" in name or "bare" in name for name in series)


def test_queues_beyond_the_bounds_share_a_series_or_are_reported_as_left_out(world, monkeypatch):
    monkeypatch.setattr(job_series, "MAX_NAMED", 1)
    for name in ("/c", "/a", "/b"):
        Queue(world.client, name).put("x")
        world.clock.now += 10
    scrape = world.serve()
    assert of_queues(series := scrape(after=0)) == {
        'queue_jobs{name="/c",state="waiting"}': 1,
        'queue_oldest_seconds{name="/c"}': 30,
        'queue_jobs{name="",state="waiting"}': 2,
        'queue_oldest_seconds{name=""}': 20,
    }
    monkeypatch.setattr(job_finder, "MAX_FOUND", 1)
    assert (series["jobs_incomplete"], scrape()["jobs_incomplete"]) == (0, 1)
    assert "too many queues" in scrape.text("/api/queues")


def test_an_empty_queue_shows_zeros_while_a_worker_waits_and_for_a_day_after_its_last_job(world):
    scrape, lease = world.serve(), world.client.lease(10**6)
    world.client.put(f"/idle/takers/{lease.id:x}", "delays", lease=lease)
    world.client.put("/exam/takers/17", "")
    Queue(world.client, "/done").put("x")
    scrape()
    Queue(world.client, "/done").take().done()
    ages = [{name: age for name, age in scrape(at).items() if "oldest" in name} for at in (80_000, 8000)]
    done, idle = ({f'queue_oldest_seconds{{name="{name}"}}': 0} for name in ("/done", "/idle"))
    assert ages == [done | idle, idle]
    assert '"workers": 1' in (listed := scrape.text("/api/queues")) and "/done" not in listed


def test_a_large_store_is_searched_at_a_pace_while_known_queues_stay_fresh(world, monkeypatch):
    monkeypatch.setattr(job_search, "PAGE_NAMES", 100)
    monkeypatch.setattr(job_finder, "SEARCH_PACE", 25)  # a page, with its request, each 10 s
    fill(world.client, "/results", 2000)
    Queue(world.client, "/z/known").put("x")
    scrape, pages, step = world.serve(), [], job_search.Search.step
    assert scrape()['queue_jobs{name="/z/known",state="waiting"}'] == 1

    def counted(search):
        if search._scope == job_search.EVERYWHERE:
            pages.append(search._skims)
        return step(search)

    monkeypatch.setattr(job_search.Search, "step", counted)
    Queue(world.client, "/z/known").put("x")
    Schedule(world.client, "/results/999/deep", 3600).claim()
    Queue(world.client, "/z/new").put("x")
    series = scrape(after=30)
    assert series['queue_jobs{name="/z/new",state="waiting"}'] == 1 and pages.count(True) == 2
    assert series['queue_jobs{name="/z/known",state="waiting"}'] == 2 and series["jobs"] == 0
    assert (series['jobs_age_seconds{of="search"}'], series['jobs_age_seconds{of="counts"}']) == (30, 0)
    for _ in range(30):
        scrape(after=1)
    assert pages.count(False) <= 10  # of 30 s, and 60 s that it had saved
    scrape(after=86_400)
    assert pages.count(False) <= 17
    assert scrape(after=60)["jobs"] == 1


def test_costly_counts_and_a_slow_search_delay_no_schedule_below_jobs(world, monkeypatch):
    for pace in ("job_series.COUNT_PACE", "job_finder.SEARCH_PACE", "job_finder.SKIM_PACE"):
        monkeypatch.setattr(f"kvstore.http.ui.{pace}", 0.01)
    Queue(world.client, "/mails").put("x")
    scrape = world.serve()
    assert [scrape()["jobs"] for _ in range(3)] == [0] * 3
    Schedule(world.client, "report", 3600).claim()
    assert scrape()["jobs"] == 1


def test_empty_queues_hide_no_full_one_from_the_page(world, monkeypatch):
    monkeypatch.setattr("kvstore.http.ui.queues.MAX_QUEUES", 1)
    lease = world.client.lease(10**6)
    world.client.put(f"/idle/takers/{lease.id:x}", "delays", lease=lease)
    Queue(world.client, "/mails").put("x")
    assert "/mails" in (text := world.serve().text("/api/queues")) and "only 1" not in text


def test_skimming_leaps_over_no_queue_beside_crowded_ones(world, monkeypatch):
    monkeypatch.setattr(job_search, "SKIM_NAMES", 10)
    names = {b"/app/queues/%d" % number for number in range(12)}
    for name in names:
        Queue(world.client, name).put(*"x" * (1 + name[-1] % 4))
    fill(world.client, "/app/profiles", 100)
    search = job_search.Search(job_search.EVERYWHERE, skims=True)
    for _ in range(5):
        world.client.lowlevel.run(search.step())
        if search.is_done:
            break
    assert search.queues == names


def test_large_values_of_other_keys_called_schedule_hide_no_schedule(world):
    for number in range(5):
        world.client.put(f"/tv/{number}/schedule", bytes(1_000_000))
    Schedule(world.client, "/tv/3/import", 3600).claim()
    assert world.serve()()["jobs"] == 1


@pytest.mark.parametrize("tail", ["/jobs/100-a-", "/schedule"])
def test_a_key_that_is_too_long_for_its_recipe_hides_no_other(world, tail):
    Schedule(world.client, "report", 3600).claim()
    world.client.put(tail.rjust(4096, "/"), world.client.get("/jobs/report/schedule").value)
    assert world.serve()()["jobs"] == 1


def test_a_foreign_key_among_the_jobs_stops_no_count(world, monkeypatch):
    monkeypatch.setattr("kvstore.recipes.queue_counts.LEAP_NAMES", 1)
    revision = world.client.put("/other", "").revision
    world.client.put(f"/q/jobs/100-{revision:016x}-".ljust(4096, "x"), "")
    Queue(world.client, "/q").put("x")
    assert world.serve()()['queue_jobs{name="/q",state="waiting"}'] == 2


def test_a_schedule_that_is_too_large_to_be_read_hides_no_other(world):
    for name in ("/crowded", "/plain"):
        Schedule(world.client, name, 3600).claim()
    fill(world.client, "/crowded/schedule/" + "x" * 4000, 1100)
    assert world.serve()()["jobs"] == 1


def test_a_user_gets_the_series_of_its_paths_without_a_refusal_and_loses_them_with_the_right(
    world, monkeypatch
):
    for path in ("/bank", "/bank-x", "/shop"):
        Queue(world.client, f"{path}/mails").put("x")
        Schedule(world.client, f"{path}/jobs/report", 3600).claim()
    world.client.users.add("viewer", read=["/bank", "/bank/jobs", "/shop"])
    scrape = world.serve(user="viewer")
    monkeypatch.setattr(PermissionDenied, "__init__", lambda *_, **__: pytest.fail("it was refused"))
    series = scrape()
    assert (series["jobs"], len(of_queues(series)), series["jobs_incomplete"]) == (2, 4, 0)
    world.client.users.revoke("viewer", read="/shop")
    series = scrape()
    assert series["jobs"] == 1 and not any("shop" in name or "bank-x" in name for name in series)


def test_a_user_with_inherited_paths_gets_the_usual_one_and_is_told_of_the_gap(world):
    Schedule(world.client, "report", 3600).claim()
    world.client.users.add("role", read=["/jobs", "/shop"])
    world.client.users.add("heir")
    world.client.users.include("heir", "role")
    scrape = world.serve(user="heir")
    assert (scrape()["jobs"], scrape()["jobs_incomplete"]) == (1, 1)
    world.client.users.grant("role", read="/")
    assert scrape()["jobs_incomplete"] == 0
