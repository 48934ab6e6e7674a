"""An operator ends runs, and restores a cluster that has jobs, with the real commands."""

import json

import pytest

from kvstore.client import Client
from kvstore.recipes import Jobs, Schedule
from tests.harness.process_cluster import ProcessCluster
from tests.harness.waiting import wait_for
from tests.unit.kvstore.cli.started_commands import WAIT_SECONDS, is_running, line_of, started


@pytest.fixture(scope="module")
def endpoints(tmp_path_factory):
    with ProcessCluster(tmp_path_factory.mktemp("node"), size=1) as cluster:
        yield cluster.endpoints


@pytest.fixture
def client(endpoints):
    with Client(endpoints, timeout_seconds=WAIT_SECONDS) as client:
        yield client
        client.delete_tree("/jobs")


def assent(endpoints, *arguments):
    with started(endpoints, *map(str, arguments)) as process:
        shown, said = process.communicate(timeout=WAIT_SECONDS)
    return process.returncode, shown, said


def test_the_command_of_an_ended_run_is_gone_and_is_not_repeated(endpoints, client):
    jobs, command = Jobs(client), ("sh", "-c", "echo $$; exec sleep 600")
    with started(endpoints, "cron", "report", "@yearly", "--died", "retry", "--", *command) as cron:
        wait_for(jobs.list)
        code, _, said = assent(endpoints, "jobs", "end", "report")
        assert code == 1 and "has no run" in said
        jobs.run_now("report")
        process_id = int(line_of(cron))
        code, _, said = assent(endpoints, "jobs", "end", "report")
        assert code == 0 and "is ended" in said
        wait_for(lambda: not is_running(process_id))
        assert "failed: ended by an operator" in assent(endpoints, "jobs")[1]
        assert jobs.get("report").counts == {"ok": 0, "failed": 1, "died": 0}


def test_one_of_several_runs_has_to_be_named(endpoints, client):
    schedule, runs = Schedule(client, "often", 0.1, overlap="allow"), []
    wait_for(lambda: runs.extend(filter(None, [schedule.claim()])) or len(runs) == 2)
    code, _, said = assent(endpoints, "jobs", "end", "often")
    assert code == 2 and runs[0].due.isoformat() in said
    assert assent(endpoints, "jobs", "end", "often", "--due", runs[0].due.isoformat())[0] == 0
    assert [run.due for run in Jobs(client).get("often").running] == [runs[1].due]


def test_a_restore_names_the_jobs_that_are_due_and_pauses_them_alike_for_all_members(
    endpoints, client, tmp_path
):
    for name in ("asked", "idle", "paused"):
        Schedule(client, name, 10**9).claim()
    Jobs(client).run_now("asked")
    Jobs(client).pause("paused")
    client.put("/jobs/foreign/schedule", "of another program")
    client.put("/jobs/broken/schedule", '{"assent_schedule": 7}')
    backup, archive = tmp_path / "backup", tmp_path / "archive"
    archive.mkdir()
    assert assent(endpoints, "snapshot", "save", backup)[0] == 0
    assert assent(endpoints, "snapshot", "schedule", archive, "--continuous", "--once")[0] == 0

    def restore(name, source, *options):
        directory = tmp_path / f"data-{len(list(tmp_path.iterdir()))}"
        place = (
            "--name",
            name,
            "--data-dir",
            directory,
            "--cluster",
            "a=tcp://127.0.0.1:1,b=tcp://127.0.0.1:2",
        )
        code, shown, said = assent(endpoints, "snapshot", "restore", source, *place, *options, "-w", "json")
        assert code == 0 and "/jobs/broken is left as it is" in said, said
        return json.loads(shown), said

    plain, said = restore("a", backup)
    assert (plain["jobs_owed"], plain["jobs_paused"]) == (["/jobs/asked"], []) and "--pause-jobs" in said
    for source in ([backup], [archive, "--rev", plain["revision"]]):
        first, second = (restore(name, *source, "--pause-jobs")[0] for name in "ab")
        assert first["cluster_id"] == second["cluster_id"] != plain["cluster_id"]
        assert (first["jobs_paused"], first["revision"]) == (["/jobs/asked", "/jobs/idle"], plain["revision"])


def test_a_job_that_a_restore_has_paused_goes_on_with_its_next_due_time(endpoints, client, tmp_path):
    old = Schedule(client, "report", 10**9, died="retry", ttl_seconds=600)
    old.claim()
    Jobs(client).run_now("report")
    assert old.claim().is_manual
    state = json.loads(client.get("/jobs/report/schedule").value)
    client.put("/jobs/report/schedule", json.dumps(state | {"next_ms": 10**12}))  # long ago
    assert assent(endpoints, "history", "keep", "/jobs", "1d")[0] == 0
    assert assent(endpoints, "snapshot", "save", tmp_path / "backup")[0] == 0
    new = ProcessCluster(tmp_path, 1)
    place = (
        "--name",
        "n1",
        "--data-dir",
        new.data_directory("n1"),
        "--cluster",
        f"n1={new.peer_endpoints['n1']}",
    )
    code, _, said = assent(endpoints, "snapshot", "restore", tmp_path / "backup", *place, "--pause-jobs")
    assert code == 0 and said.count("/jobs/report") == 2
    with new, Client(new.endpoints, timeout_seconds=WAIT_SECONDS) as restored:
        schedule = Schedule(restored, "report", 10**9, died="retry")
        assert schedule.claim() is None and Jobs(restored).get("report").is_paused
        assert Jobs(restored).get("report").running == []
        Jobs(restored).resume("report")
        assert schedule.claim() is None and Jobs(restored).get("report").next_due is not None


def test_a_restore_repeats_only_the_due_times_of_jobs_that_may_be_repeated(endpoints, client, tmp_path):
    plans = {"once": {}, "each-once": {"missed": "all"}, "again": {"died": "retry"}}
    for name, plan in plans.items():
        Schedule(client, name, 10**9, **plan).claim()
        state = json.loads(client.get(f"/jobs/{name}/schedule").value)
        client.put(f"/jobs/{name}/schedule", json.dumps(state | {"next_ms": 10**12}))  # long ago
    Schedule(client, "often", 0.2).claim()
    assert assent(endpoints, "snapshot", "save", tmp_path / "backup")[0] == 0
    assert all(Schedule(client, name, 10**9, **plan).claim() for name, plan in plans.items())
    new = ProcessCluster(tmp_path, 1)
    place = "--name=n1", f"--data-dir={new.data_directory('n1')}", f"--cluster=n1={new.peer_endpoints['n1']}"
    code, shown, _ = assent(endpoints, "snapshot", "restore", tmp_path / "backup", *place, "-w", "json")
    assert code == 0
    with new, Client(new.endpoints, timeout_seconds=WAIT_SECONDS) as restored:
        ran = [name for name, plan in plans.items() if Schedule(restored, name, 10**9, **plan).claim()]
        assert ran == ["again"]
        assert set(json.loads(shown)["jobs_owed"]) >= {f"/jobs/{name}" for name in plans}
        wait_for(Schedule(restored, "often", 0.2).claim)
