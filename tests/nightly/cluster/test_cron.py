"""`assent cron` and `assent jobs` as real processes, and schedules of users and beside old nodes."""

import json
import signal
import threading

import pytest

from kvstore.cli import exit_codes
from kvstore.client import Client, PermissionDenied
from kvstore.recipes import Jobs, Schedule
from kvstore.system.key_files import ClientKeys, new_pair
from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.process_cluster import ProcessCluster
from tests.harness.waiting import wait_for
from tests.unit.kvstore.cli.started_commands import WAIT_SECONDS, is_running, line_of, started


@pytest.fixture(scope="module")
def endpoints(tmp_path_factory):
    with ProcessCluster(tmp_path_factory.mktemp("node"), size=1) as cluster:
        yield cluster.endpoints


@pytest.fixture
def jobs(endpoints):
    with Client(endpoints, timeout_seconds=WAIT_SECONDS) as client:
        yield Jobs(client)
        client.delete_tree("/jobs")


def assent(endpoints, *arguments):
    with started(endpoints, *arguments) as process:
        shown, said = process.communicate(timeout=WAIT_SECONDS)
    return process.returncode, shown, said


def test_a_failing_command_is_shown_and_an_operator_controls_its_job(endpoints, jobs):
    script = "echo $ASSENT_JOB $ASSENT_JOB_ATTEMPT $ASSENT_LOCK_TOKEN $ASSENT_JOB_DUE; exit 3"
    with started(endpoints, "cron", "report", "@yearly", "--", "sh", "-c", script) as cron:
        wait_for(jobs.list)
        assert assent(endpoints, "jobs", "pause", "report")[0] == 0
        assert assent(endpoints, "jobs", "run", "report")[0] == 0
        name, attempt, token, due = line_of(cron).split()
        assert (name, attempt) == ("/jobs/report", "1") and int(token) > 0
        wait_for(lambda: jobs.get("report").last)
        row = assent(endpoints, "jobs")[1].splitlines()[1]
        assert all(each in row for each in (name, "paused", "failed: exit code 3", f"process {cron.pid}"))
        assert assent(endpoints, "jobs", "resume", "report")[0] == 0
        [job] = json.loads(assent(endpoints, "jobs", "/jobs", "-w", "json")[1])["jobs"]
        assert (job["is_paused"], job["last"]["due"]) == (False, due)
        cron.terminate()
        assert cron.wait(WAIT_SECONDS) == exit_codes.TERMINATED
    assert assent(endpoints, "jobs", "remove", "report")[0] == 0
    assert assent(endpoints, "jobs", "run", "report")[0] == exit_codes.KEY_NOT_FOUND


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGSTOP, signal.SIGKILL])
def test_the_command_of_a_lost_worker_has_ended_when_its_run_is_repeated(endpoints, jobs, number):
    script = """sh -c 'trap "" TERM; echo $$; exec sleep 60' & wait"""  # a child that does not end when asked
    options = ("--died", "retry", "--ttl", "2", "--", "sh", "-c", script)
    with started(endpoints, "cron", "job", "@every 0.2s", *options) as cron, Client(endpoints) as client:
        command, seen = int(line_of(cron)), []
        schedule = Schedule(client, "job", 0.2, died="retry")
        schedule.start(lambda run: seen.append((run.attempt, is_running(command))))
        cron.send_signal(number)
        wait_for(lambda: seen)
        schedule.stop()
        assert seen[0] == (2, False)


@pytest.mark.parametrize(
    ("arguments", "code"),
    [
        (("61 * * * *", "--", "true"), exit_codes.USAGE),
        (("@daily",), exit_codes.USAGE),
        (("@daily", "--", "no-such-program"), exit_codes.COMMAND_UNUSABLE),
    ],
)
def test_a_wrong_line_is_refused_and_stores_nothing(endpoints, jobs, arguments, code):
    assert assent(endpoints, "cron", "job", *arguments)[0] == code and jobs.list() == []


def test_a_user_needs_only_the_path_of_its_job_and_gets_the_time_of_the_leader(tmp_path, caplog, monkeypatch):
    monkeypatch.setattr("kvstore.recipes.schedules.watches.MAX_OWN_WATCHES", 0)  # it tries the folder first
    with KeyedCluster(tmp_path, 1) as cluster, Client(cluster.endpoints, keys=cluster.client_keys()) as root:
        keys = ClientKeys("web", new_pair(), cluster.client_keys().cluster_keys)
        root.users.add("web", write=["/shop/jobs/report"])
        root.users.add_key("web", "host", keys.pair.public)
        with Client(cluster.endpoints, keys=keys) as web:
            ran, schedule = threading.Event(), Schedule(web.under("/shop"), "report", "@yearly")
            schedule.start(ran.set)
            Jobs(web).run_now("/shop/jobs/report")
            assert ran.wait(WAIT_SECONDS) and schedule.stop()
            assert [job.last.outcome for job in Jobs(web, "/shop/jobs/report").list()] == ["ok"]
            with pytest.raises(PermissionDenied):
                Schedule(web, "other", 1).start(ran.set)
    assert caplog.text == ""


def test_a_worker_that_is_ending_leaves_the_next_due_time_to_others(endpoints, jobs):
    script = 'trap "exit 0" TERM; sleep 0.2; echo begun; sleep 60 & wait'  # further times are due by then
    with started(
        endpoints, "cron", "job", "@every 0.1s", "--missed", "all", "--", "sh", "-c", script
    ) as cron:
        line_of(cron)
        cron.terminate()
        assert cron.wait(WAIT_SECONDS) == exit_codes.TERMINATED
    assert jobs.get("job").counts == {"ok": 1, "failed": 0, "died": 0}
