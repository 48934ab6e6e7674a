"""Django's contract for a backend of tasks, and what becomes of a task in trouble."""

import asyncio
import json
import sys
from datetime import UTC, datetime, timedelta
from queue import SimpleQueue

import pytest
from django.core import checks
from django.tasks import signals, task
from django.tasks.exceptions import InvalidTask, TaskResultDoesNotExist, TaskResultMismatch
from django.test import override_settings
from hypothesis import given
from hypothesis import strategies as st

from assentd.django import TaskInterrupted, runner
from assentd.django.records import FORMAT, Record
from kvstore.errors import TooLarge
from kvstore.recipes import Queue, queue_keys
from tests.harness.waiting import WAIT_SECONDS, wait_for
from tests.promises.golden.catalog import HERE
from tests.unit.assentd.django_tasks import tasks
from tests.unit.assentd.django_tasks.tasks import echo, held

QUEUE = "/django/default/queues/default"


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch):
    monkeypatch.setattr(runner, "_PAUSE_SECONDS", 0.01)
    monkeypatch.setattr(runner, "_LOOK_SECONDS", 0.01)


@pytest.fixture(autouse=True)
def own_runs(monkeypatch):
    monkeypatch.setattr(tasks, "runs", SimpleQueue())


@pytest.fixture
def heard():
    heard = []

    def hear(signal, task_result, **_):
        heard.append((task_result.status, sys.exc_info()[0]))

    for each in (names := (signals.task_enqueued, signals.task_started, signals.task_finished)):
        each.connect(hear)
    yield heard
    for each in names:
        each.disconnect(hear)


def status(result):
    result.refresh()
    return result.status


def finished(result):
    wait_for(lambda: status(result) in ("SUCCESSFUL", "FAILED"))
    return result


def next_run():
    return tasks.runs.get(timeout=WAIT_SECONDS)


def kinds(result):
    return [each.exception_class for each in result.errors]


def keys(site):
    return [each.key.decode() for each in site.client.prefix("/django/").items if b"/takers/" not in each.key]


def take_away(site):
    """To the cluster, that is a worker's death."""
    for each in site.client.prefix(f"{QUEUE}/jobs/").items:
        if each.key.endswith(b"/claim"):
            site.client.delete(each.key)


def rename(site, path, queue="default"):
    [job] = site.client.prefix(f"{site.backend.queue_path(queue)}/jobs/").items
    site.client.put(job.key, json.dumps(json.loads(job.value) | {"task": path}))


def test_a_task_goes_from_ready_to_its_result_which_alone_stays_for_a_week(site, heard):
    result = held.enqueue("ä\udc80", (1, 2))
    assert (status(result), result.attempts, result.started_at) == ("READY", 0, None)
    site.work()
    context, orders = next_run()
    assert (context.attempt, context.task_result.id, status(result)) == (1, result.id, "RUNNING")
    orders.put({"sum": (3,)})
    assert finished(result).return_value == {"sum": [3]}
    assert held.get_result(result.id).args == ["ä\udc80", [1, 2]]
    assert result.enqueued_at <= result.started_at == result.last_attempted_at <= result.finished_at
    assert (result.worker_ids, result.errors, len(result.id) < 64) == ([site.runner.worker_id], [], True)
    wait_for(lambda: heard == [("READY", None), ("RUNNING", None), ("SUCCESSFUL", None)])
    assert keys(site) == [key := f"/django/default/results/{result.id}"]
    assert site.client.lease_info(site.client.get(key).lease).ttl_seconds == 7 * 86_400


def test_a_task_that_waits_has_no_key_that_expires_with_results(site):
    site.configure(result_seconds=2)
    result = echo.using(run_after=datetime.now(UTC) + timedelta(days=30)).enqueue()
    leases = {each.lease for each in site.client.prefix("/django/").items} - {0}
    assert all(site.client.lease_info(each).ttl_seconds >= 10**9 for each in leases)
    assert (status(result), Queue(site.client, QUEUE).counts().delayed) == ("READY", 1)
    assert echo.get_result(result.id).task == result.task


def test_a_task_that_waits_for_a_retry_outlasts_its_record(site):
    site.configure(retries=1, retry_seconds=600)
    result, _ = held.enqueue(), site.work()
    next_run()[1].put(OSError())
    wait_for(lambda: Queue(site.client, QUEUE).counts().delayed)
    site.client.delete(site.backend.result_key(result.id))
    assert status(result) == "READY"


def test_higher_priorities_come_first_and_each_queue_has_its_workers(site):
    mail = echo.using(queue_name="mail").enqueue()
    results = [echo.using(priority=each).enqueue() for each in (-100, 100, 0)]
    site.work()
    assert [each.task.priority for each in sorted(results, key=lambda r: finished(r).started_at)] == [
        100,
        0,
        -100,
    ]
    assert status(mail) == "READY"
    site.configure(queues=["default"])
    site.work(queue="mail")
    assert finished(echo.get_result(mail.id)).task.queue_name == "mail"


def test_times_are_local_without_time_zones(site):
    with override_settings(USE_TZ=False, TIME_ZONE="Asia/Tokyo"):
        result = echo.using(run_after=(at := datetime(2020, 1, 1, 9))).enqueue()
        assert echo.get_result(result.id).task.run_after == at
    assert echo.get_result(result.id).task.run_after == datetime(2020, 1, 1, tzinfo=UTC)


def test_async_tasks_and_methods(site):
    async def main():
        result = await tasks.sleep.aenqueue(0)
        while not result.is_finished:
            await result.arefresh()
        return (await tasks.sleep.aget_result(result.id)).return_value

    site.work()
    assert asyncio.run(asyncio.wait_for(main(), WAIT_SECONDS)) == 1


@pytest.mark.parametrize(
    ("order", "kind"),
    [
        (KeyError("x" * 2_000_000), KeyError),
        (SystemExit(3), SystemExit),
        (object(), TypeError),
        (float("nan"), ValueError),
        ("x" * 2_000_000, TooLarge),
    ],
    ids=["raises", "exits", "no JSON", "NaN", "too large"],
)
def test_a_task_fails_at_once(site, heard, order, kind):
    result, _ = held.enqueue(), site.work()
    next_run()[1].put(order)
    assert (finished(result).status, kinds(result), result.attempts) == ("FAILED", [kind], 1)
    wait_for(lambda: heard[2:] == [("FAILED", None if kind is TooLarge else kind)])


def test_the_settings_ask_for_retries(site):
    site.configure(retries=2, retry_seconds=0)
    result, _ = held.enqueue(), site.work()
    for attempt, error in enumerate([KeyError, OSError, EOFError], 1):
        context, orders = next_run()
        assert context.attempt == attempt
        orders.put(error())
    assert (finished(result).status, kinds(result)) == ("FAILED", [KeyError, OSError, EOFError])


def test_a_worker_that_has_lost_its_task_changes_no_result(site):
    result, worker = held.enqueue(), site.work()
    _, late = next_run()
    take_away(site)
    assert status(result) == "READY"
    site.work()
    next_run()[1].put("newer")
    finished(result)
    late.put("older")
    worker.stop()
    assert (finished(result).return_value, kinds(result), result.attempts) == ("newer", [TaskInterrupted], 2)


def test_a_task_whose_workers_die_fails_with_the_reason(site):
    site.configure(max_attempts=2)
    result, _ = held.enqueue(), site.work()
    for _ in range(2):
        _, orders = next_run()
        take_away(site)
        orders.put(None)
    assert (finished(result).status, kinds(result)) == ("FAILED", [TaskInterrupted] * 2)
    assert site.runner.worker_id in result.errors[0].traceback


def test_last_attempts_take_turns_since_one_may_kill_the_process(site):
    site.configure(max_attempts=2)
    results, _ = [held.enqueue(), held.enqueue()], site.work(2)
    first = [next_run(), next_run()]
    take_away(site)
    for _, orders in first:
        orders.put(None)
    for left in (2, 1):
        _, orders = next_run()
        revision = site.client.status().revision
        wait_for(lambda: left == 1 or site.client.status().revision > revision + 6)  # noqa: B023
        assert tasks.runs.empty()
        orders.put("done")
    assert [finished(each).status for each in results] == ["SUCCESSFUL"] * 2


def test_deploys_use_up_no_attempt_and_cancel_an_async_task(site):
    site.configure(max_attempts=1)
    result = tasks.sleep.enqueue(600)
    for attempt in (1, 2):
        worker = site.work()
        wait_for(lambda: (status(result), result.attempts) == ("RUNNING", attempt))  # noqa: B023
        worker.stop(wait_seconds=0)
        assert (next_run(), status(result), result.errors) == ("cancelled", "READY", [])


def test_a_refused_result_is_retried_without_another_run(site, caplog):
    result = held.enqueue()
    site.client.quotas.set("/django/default/results", size_bytes=1)
    site.work()
    next_run()[1].put("kept")
    wait_for(lambda: "event=result_refused" in caplog.text)
    site.client.quotas.remove("/django/default/results")
    assert (finished(result).return_value, result.attempts) == ("kept", 1)


def test_a_refused_result_outlasts_the_limit_of_time(site, caplog):
    site.configure(max_seconds=600)
    result = held.enqueue()
    site.client.quotas.set("/django/default/results", size_bytes=1)
    worker = site.work()
    next_run()[1].put("kept")
    wait_for(lambda: "event=result_refused" in caplog.text)
    [job] = worker._slots.running
    assert job._limit.left() > 600
    site.client.quotas.remove("/django/default/results")
    assert finished(result).return_value == "kept"


def test_a_retry_keeps_no_slot_in_a_full_quota(site):
    site.configure(retries=1, retry_seconds=600)  # or the retry may come before the healthy task
    _, healthy = held.enqueue(), echo.enqueue()
    site.client.quotas.set("/django/default", keys=1)
    site.work()
    next_run()[1].put(OSError())
    assert finished(healthy).status == "SUCCESSFUL"


def test_a_retry_that_a_full_quota_left_unrecorded_is_not_counted(site, caplog):
    site.configure(retries=1, retry_seconds=0)
    failing = held.enqueue()
    site.client.quotas.set("/django/default", keys=1)
    site.work()
    next_run()[1].put(OSError())
    wait_for(lambda: "event=retry_unrecorded" in caplog.text)
    site.client.quotas.remove("/django/default")
    for _ in range(2):
        next_run()[1].put(OSError())
    assert kinds(finished(failing)) == [OSError] * 2


def test_retries_end_in_a_quota_that_stays_full(site, monkeypatch):
    monkeypatch.setattr(runner, "_MAX_SILENT_ATTEMPTS", 2)
    site.configure(retries=1, retry_seconds=0)
    result = held.enqueue()
    site.client.quotas.set("/django/default", keys=1)
    site.work()
    for _ in range(2):
        next_run()[1].put(OSError())
    assert finished(result).status == "FAILED"


def test_the_limit_of_time_does_not_count_an_outage_after_the_run(site):
    site.configure(max_seconds=600)
    result, worker = held.enqueue(), site.work()
    _, orders = next_run()
    [job] = worker._slots.running
    site.cluster.lead(None)
    orders.put("kept")
    wait_for(lambda: job._limit.left() > 600)
    site.cluster.lead("n1")
    assert finished(result).return_value == "kept"


def test_a_task_without_a_record_is_found_while_its_job_moves(site, monkeypatch):
    result, read = echo.enqueue(), queue_keys.read
    job = Queue(site.client, QUEUE).take()
    monkeypatch.setattr(queue_keys, "read", lambda key: job.give_back(delay_seconds=600) or read(key))
    assert status(result) == "READY"


def test_an_attempt_that_never_began_uses_no_retry(site):
    site.configure(retries=1, retry_seconds=0)
    result = held.enqueue()
    Queue(site.client, QUEUE).take().give_back()
    site.work()
    for order in (OSError(), "done"):
        next_run()[1].put(order)
    assert finished(result).return_value == "done"


def test_the_limit_of_time_also_holds_for_the_receivers_of_the_last_signal(site):
    def hear(**_):
        left.extend(job._limit.left() for job in worker._slots.running)

    site.configure(max_seconds=600)
    left, worker = [], site.work()
    signals.task_finished.connect(hear)
    echo.enqueue()
    wait_for(lambda: left)
    signals.task_finished.disconnect(hear)
    assert left[0] < 600


def test_a_last_attempt_that_hangs_holds_up_no_other(site):
    site.configure(max_attempts=2)
    site.work(2)
    for is_hanging in (True, False):
        result = held.enqueue()
        _, first = next_run()
        take_away(site)
        first.put(None)
        _, last = next_run()
        if is_hanging:
            take_away(site)
            hanging = last
        else:
            last.put(None)
        assert finished(result).status == ("FAILED" if is_hanging else "SUCCESSFUL")
    hanging.put(None)


def test_no_task_runs_before_its_module_is_imported(site, tmp_path, monkeypatch):
    (tmp_path / "slow_tasks.py").write_text(
        f"from {tasks.__name__} import task, runs, SimpleQueue\n"
        "@task\ndef late(): return helper\n"
        "runs.put(gate := SimpleQueue()); gate.get(timeout=60); helper = 7\n"
    )
    monkeypatch.syspath_prepend(tmp_path)
    site.configure(packages=["slow_tasks"])
    results = []
    for name in ("default", "mail"):
        results.append(echo.using(queue_name=name).enqueue())
        rename(site, "slow_tasks.late", name)
    site.work()
    gate, second = next_run(), site.work(queue="mail")
    wait_for(
        lambda: any(second._slots.running.values()) or site.client.prefix("/django/default/results/").count
    )
    for _ in range(20):  # time for the second one to go wrong
        site.client.put("/elsewhere", "")
    gate.put(None)
    assert [finished(each).return_value for each in results] == [7, 7]
    del sys.modules["slow_tasks"]


def test_an_unknown_task_waits_for_a_deploy(site, monkeypatch, caplog):
    result = echo.enqueue(7)
    rename(site, f"{tasks.__name__}.newer")
    site.work()
    wait_for(lambda: caplog.text.count("event=task_unknown") > 4)
    assert (status(result), result.attempts) == ("READY", 0)
    monkeypatch.setattr(tasks, "newer", echo, raising=False)
    assert (finished(result).return_value, result.errors) == (7, [])


@pytest.mark.parametrize(
    "path", ["this.s", "os.getpid", f"{tasks.__name__}.plain", "json.__main__.x", "", ".."]
)
def test_what_is_no_task_of_the_project_is_neither_imported_nor_called(site, monkeypatch, path):
    monkeypatch.setattr(runner, "_UNKNOWN_SECONDS", 0)
    site.configure(packages=["json"])
    result = echo.enqueue()
    rename(site, path)
    site.work()
    assert (finished(result).status, kinds(result), result.attempts) == ("FAILED", [ImportError], 0)
    assert not {"this", "json.__main__"} & sys.modules.keys()


def test_a_foreign_job_is_dead_and_stops_no_task(site):
    (queue := Queue(site.client, QUEUE)).put("no JSON", '{"format": 2}')
    result, _ = echo.enqueue(), site.work()
    assert (finished(result).status, queue.counts().dead) == ("SUCCESSFUL", 2)


def test_a_result_that_is_not_there(site):
    result = echo.enqueue()
    with pytest.raises(TaskResultMismatch):
        held.get_result(result.id)
    [job] = site.client.prefix(f"{QUEUE}/jobs/").items
    assert Queue(site.client, QUEUE).cancel(job.key.decode().rpartition("/")[2])
    assert keys(site) == []
    for result_id in (result.id, "", "../x", "x" * 5000, None, 7):
        with pytest.raises(TaskResultDoesNotExist):
            echo.get_result(result_id)


def test_what_no_worker_could_run_is_refused_at_once(site):
    site.configure(queues=[])
    for refused, kind in [
        (lambda: task(tasks.plain).enqueue(), InvalidTask),
        (lambda: echo.using(queue_name="a/b"), InvalidTask),
        (lambda: echo.using(queue_name="dead"), InvalidTask),
        (lambda: echo.enqueue("x" * 1_000_000), TooLarge),
        (lambda: echo.enqueue(datetime.now(UTC)), TypeError),
    ]:
        with pytest.raises(kind):
            refused()
    assert keys(site) == []


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"result_second": 5}, "'result_second' is none of"),
        ({"result_seconds": 0}, "result_seconds: expected"),
        ({"retries": True}, "retries: expected"),
        ({"packages": "shop"}, "packages: expected"),
        ({"path": "/"}, "path: expected"),
        ({"queues": ["a b"]}, "'a b'"),
    ],
)
def test_the_system_checks_name_a_wrong_setting(site, options, text):
    assert checks.run_checks() == []
    site.configure(**options)
    [found] = checks.run_checks()
    assert found.is_serious() and text in found.msg


@given(st.recursive(st.none() | st.integers() | st.text(st.characters(exclude_categories=["Cs"])), st.lists))
def test_a_record_reads_back(value):
    record = Record.decode((HERE / "django-task-1.json").read_bytes())
    record.return_value = value
    assert Record.decode(record.encode()) == record


def test_the_stored_format(site):
    stored = (HERE / f"django-task-{FORMAT}.json").read_bytes().strip()
    assert Record.decode(stored).encode() == stored
    result_id = json.loads(stored)["id"]
    site.client.put(f"/django/default/results/{result_id}", stored)
    result = site.backend.get_result(result_id)
    assert (result.task.module_path, result.return_value, kinds(result)) == ("shop.tasks.add", 5, [OSError])


def test_a_task_that_changes_its_arguments_changes_no_record(site):
    result = held.enqueue([1])
    site.work()
    context, orders = next_run()
    context.task_result.args[0].append(2)
    orders.put(None)
    assert finished(result).args == [[1]]
