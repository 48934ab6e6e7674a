"""Scheduled jobs as the page and Prometheus get them."""

import asyncio
import json
import time
from types import SimpleNamespace

import pytest

from kvstore.client import AsyncClient, Client
from kvstore.client.aio.acting_for_user import ActingClient
from kvstore.http.app import App
from kvstore.http.ui import jobs, shared_readings
from kvstore.http.ui.shared_readings import SharedReading
from kvstore.recipes import Jobs, Schedule
from tests.system.kvstore.http.ui.asking_page import get
from tests.unit.kvstore.recipes.timed_cluster import TimedCluster


@pytest.fixture
def cluster(monkeypatch):
    """Two hours have passed since the last worker was there."""
    with TimedCluster() as cluster:
        with Client(cluster.endpoints) as client:
            for name in ("late", "paused", "/app/other"):
                Schedule(client, name, 3600).claim()
            Jobs(client).pause("paused")
            Jobs(client).run_now("paused")
            Schedule(client, "paused", 3600).claim().finish("exit code 3")
        monkeypatch.setattr(
            "kvstore.recipes.schedules.jobs.time", SimpleNamespace(time=lambda: time.time() + 7300)
        )
        monkeypatch.setattr(shared_readings, "WAIT_SECONDS", 20.0)
        monkeypatch.setattr("kvstore.http.app.SCRAPE_SECONDS", 0.01)  # these nodes send no metrics
        yield cluster


def answers(cluster, *targets, **options):
    async def main():
        async with AsyncClient(cluster.endpoints, timeout_seconds=options.pop("timeout", 5)) as client:
            if "user" in options:
                client = ActingClient(client, (await client.users.add("viewer")).number)
            app = App(client, cluster.endpoints, **options).routes()
            return [await get(app, *target.split("?")) for target in targets]

    return [(code, body.decode()) for code, body in asyncio.run(main())]


def test_the_page_gets_the_jobs_of_a_path(cluster, monkeypatch):
    usual, other = (json.loads(text) for _, text in answers(cluster, "/api/jobs", "/api/jobs?path=/app"))
    _, late, paused = usual["jobs"]
    assert late["name"] == "/jobs/late" and late["overdue_seconds"] > 3600
    assert (paused["next_due"], paused["last"]["error"]) == (None, "exit code 3")
    assert [job["name"] for job in other["jobs"]] == ["/app/other"]
    monkeypatch.setattr(jobs, "MAX_JOBS", 1)
    cut = json.loads(answers(cluster, "/api/jobs")[0][1])
    assert [job["name"] for job in cut["jobs"]] == ["/app/other"] and "1 of 3 jobs" in cut["gaps"][0]["text"]


def test_prometheus_gets_names_only_where_the_store_is_shown(cluster):
    *shown, (code, _) = answers(cluster, "/metrics", "/metrics/jobs", "/api/jobs")
    *closed, (closed_code, _) = answers(
        cluster, "/metrics", "/metrics/jobs", "/api/jobs", closed_because="no"
    )
    for _, text in shown + closed:
        assert {"assent_jobs 3.0", "assent_jobs_overdue 2.0", "assent_jobs_failed 1.0"} < set(
            text.split("\n")
        )
    assert all('assent_job_overdue_seconds{name="/jobs/paused"} 0.0' in text for _, text in shown)
    assert not any("/jobs/" in text for _, text in closed) and (code, closed_code) == (200, 403)
    assert "assent_up" in shown[0][1] and "assent_up" not in shown[1][1]


def test_jobs_that_cannot_be_read_are_not_reported_as_well(cluster):
    targets = "/metrics", "/metrics/jobs", "/api/jobs"
    refused = answers(cluster, *targets, user="viewer")
    cluster.lead(None)
    leaderless = answers(cluster, *targets, timeout=0.1)
    assert [code for code, _ in refused + leaderless] == [200, 503, 403, 200, 503, 503]
    assert not any("assent_jobs" in text for _, text in refused + leaderless)


def test_requests_share_a_reading(cluster, monkeypatch):
    readings, read = [], SharedReading._renew
    monkeypatch.setattr("kvstore.http.ui.job_series.COUNT_PACE", 1e-6)
    monkeypatch.setattr("kvstore.http.ui.job_series._SCHEDULES_PACE", 1e-6)
    monkeypatch.setattr(SharedReading, "_renew", lambda self: readings.append(self) or read(self))
    answers(cluster, "/metrics", "/metrics/jobs", "/metrics")
    assert len(readings) == len(set(readings)) == 2  # of the schedules, and of the queues
