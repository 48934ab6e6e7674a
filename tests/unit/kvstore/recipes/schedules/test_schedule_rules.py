"""The rules of schedules, with a clock that the test moves. Workers call claim(), so nothing waits."""

import json
import random
from contextlib import ExitStack, suppress
from dataclasses import replace
from unittest.mock import Mock

import pytest

from kvstore.client import Client, NoLeader, NotHeld
from kvstore.recipes import Jobs, NoSuchJob, Schedule
from kvstore.recipes.schedules import cluster_clock
from kvstore.recipes.schedules.state import MAX_FORMER, Entry, JobState, Plan
from tests.unit.kvstore.client.fake_server import FakeCluster
from tests.unit.kvstore.recipes.timed_cluster import MovedClock, TimedCluster

START = 1_800_000_000


@pytest.fixture
def clock(monkeypatch):
    return MovedClock(monkeypatch, START + 0.3)


@pytest.fixture
def cluster(clock):
    with TimedCluster(lambda: clock.now) as cluster:
        yield cluster


@pytest.fixture
def connect(cluster):
    with ExitStack() as clients:
        yield lambda: clients.enter_context(Client(cluster.endpoints, timeout_seconds=20))


@pytest.fixture
def worker(connect):
    """Returns a schedule that has a client of its own, and has stored its plan."""

    def worker(when=10, **options):
        schedule = Schedule(connect(), "job", when, **options)
        assert schedule.claim() is None
        return schedule

    return worker


def second(run):
    return int(run.due.timestamp()) - START


def run_all(schedule):
    """Returns the due times of all that there is to run now."""
    found = []
    while (run := schedule.claim()) is not None:
        with run:
            found.append(second(run))
    return found


def expire(client, run):
    client.revoke_lease(client.get(run.key).lease)


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({}, [30]),
        ({"missed": "all"}, [10, 20, 30]),
        ({"missed": "skip", "grace_seconds": 6}, [30]),
        ({"missed": "skip", "grace_seconds": 4}, []),
    ],
)
def test_missed_runs(worker, clock, options, expected):
    schedule = worker(**options)
    clock.now += 35
    assert run_all(schedule) == expected
    assert schedule.seconds_to_next() == pytest.approx(4.7, abs=0.01)
    clock.now += 5
    assert run_all(schedule) == [40]


@pytest.mark.parametrize(
    ("overlap", "during", "after"), [("wait", [], [20]), ("skip", [], []), ("allow", [20], [])]
)
def test_a_run_that_overlaps_the_next(worker, clock, overlap, during, after):
    slow, other = worker(overlap=overlap), worker(overlap=overlap)
    clock.now += 10
    with slow.claim():
        clock.now += 12
        assert run_all(other) == during
    assert run_all(other) == after
    clock.now += 8
    assert run_all(other) == [30]


@pytest.mark.parametrize("died", ["skip", "retry"])
def test_a_run_whose_worker_died(worker, connect, clock, died):
    late, other, client = worker(died=died, worker="late"), worker(died=died), connect()
    clock.now += 10
    first = late.claim()
    fence = first.is_held()
    expire(client, first)
    last = Jobs(client).get("job").last  # before any worker has noticed
    assert (last.outcome, last.worker, last.duration_seconds) == ("died", "late", None)
    again = other.claim()
    if died == "retry":
        assert (again.due, again.attempt) == (first.due, 2) and again.token > first.token
        again.finish()
    else:
        assert again is None
    assert not client.txn().when(fence).commit()
    with pytest.raises(NotHeld):
        first.finish()
    assert Jobs(client).get("job").counts == {"ok": died == "retry", "failed": 0, "died": 1}


def test_a_lost_run_is_repeated_even_if_it_ends_before_another_worker_notices(worker, connect, clock):
    schedule = worker(died="retry")
    clock.now += 10
    with pytest.raises(NotHeld), schedule.claim() as run:
        expire(connect(), run)
        assert run.lost.wait(20)
    assert schedule.claim().attempt == 2


def test_a_run_that_is_over_cannot_begin(worker, clock):
    schedule = worker()
    clock.now += 10
    run = schedule.claim()
    run.give_up()
    with pytest.raises(NotHeld), run:
        pytest.fail("the block has begun")


def test_a_failure_is_shown_and_not_repeated(worker, connect, clock):
    schedule = worker(died="retry")
    clock.now += 10
    with pytest.raises(OSError, match="full"), schedule.claim():
        clock.now += 2
        raise OSError("full" * 1000)
    last = Jobs(connect()).get("job").last
    assert (last.outcome, last.duration_seconds, last.error[:13]) == ("failed", 2.0, "OSError: full")
    assert len(last.error) == 200 and schedule.claim() is None


@pytest.mark.parametrize("error", [60, -60, 10**8])
def test_the_only_worker_has_a_wrong_clock_that_also_jumps(worker, clock, caplog, error):
    clock.error = error
    schedule = worker()
    for due in range(10, 150, 10):
        clock.now = START + due - 1
        assert run_all(schedule) == []
        clock.now = START + due + 0.3
        assert run_all(schedule) == [due]
        clock.error = -clock.error
    assert caplog.text.count("clock_differs") == 1


def test_an_idle_worker_notices_that_all_clocks_were_set_forward(worker, cluster, clock):
    schedule = worker(3600)
    clock.error = 3600
    cluster.clock = clock.time
    assert schedule.seconds_to_next() == 0
    assert run_all(schedule) == [3600]


@pytest.mark.parametrize("error", [3600, -3600])
def test_a_step_of_only_the_workers_date_runs_nothing_and_the_worker_sleeps_again(worker, clock, error):
    schedule = worker(3600)
    clock.error = error
    assert run_all(schedule) == []
    assert schedule.seconds_to_next() == pytest.approx(3600, abs=1)


def test_a_worker_whose_date_jumps_in_an_outage_pauses_and_asks_again_later(
    worker, cluster, clock, monkeypatch
):
    schedule = worker(3600)
    clock.error = 3600
    cluster.clock = clock.time
    with monkeypatch.context() as patch, pytest.raises(NoLeader):
        patch.setattr(cluster_clock.ClusterClock, "_stamp", Mock(side_effect=NoLeader("no leader")))
        schedule.claim()
    assert schedule.seconds_to_next() > 0
    assert run_all(schedule) == [3600]


def test_a_time_that_stands_still_in_the_future_is_not_followed(worker, cluster, clock, caplog):
    cluster.tell_time(START + 10**7)
    schedule = worker()
    clock.now = START + 10.3
    assert run_all(schedule) == [10] and "no_cluster_time" in caplog.text


def test_without_a_time_of_the_cluster_a_wrong_clock_repeats_nothing(clock):
    with FakeCluster() as cluster, Client(cluster.endpoints) as client:
        schedule, found = Schedule(client, "job", 10, missed="all"), []
        for clock.error in (0, 60, -60, 0, 60, 0):
            found += run_all(schedule)
            clock.now += 10
    assert found == list(range(10, 110, 10))


def test_old_workers_follow_the_schedule_of_a_new_one(worker, clock):
    old, new, found = worker(10), worker(7), []
    for _ in range(60):
        clock.now += 1
        found += run_all(old) + run_all(new)
    assert found == [due for due in range(1, 61) if (START + due) % 7 == 0]


def test_the_schedule_of_a_worker_that_is_gone_gives_way(worker, connect, clock):
    new, jobs = worker(5), Jobs(connect())
    worker("@yearly")  # an old one that was started last, and ends
    for _ in range(2):
        assert run_all(new) == [] and jobs.get("job").when == "@yearly"
        clock.now += new.seconds_to_next() + 0.01
    assert run_all(new) == [] and jobs.get("job").when == "@every 5s"
    clock.now += 5
    assert run_all(new) == [25]


def test_a_new_schedule_keeps_the_run_that_is_owed(worker, connect, clock):
    worker(10)
    clock.now += 15
    assert run_all(Schedule(connect(), "job", "@yearly")) == [10]


@pytest.mark.parametrize(("missed", "expected"), [("all", [10, 20, 30]), ("latest", [30])])
def test_a_new_schedule_has_no_due_times_before_the_change(worker, connect, clock, missed, expected):
    worker(10, missed=missed)
    clock.now += 35
    new = Schedule(connect(), "job", 1, missed=missed)
    assert run_all(new) == expected
    clock.now += 1
    assert run_all(new) == [36]


@pytest.mark.parametrize("seed", range(20))
def test_each_owed_due_time_is_of_the_schedule_that_was_stored_then(seed):
    chance, now_ms, every, expected, found = random.Random(seed), 0, 7, [], []
    state = JobState(Plan("@every 7s", "UTC", "all", "wait", "skip", 1), 7000)
    for _ in range(MAX_FORMER):
        before_ms, now_ms = now_ms, now_ms + 1000 * chance.randrange(20)
        expected += [due for due in range(before_ms + 1000, now_ms + 1, 1000) if due % (1000 * every) == 0]
        every = chance.randrange(1, 12)
        state.adopt(replace(state.plan, when=f"@every {every}s"), now_ms)
        state = JobState.decode(state.encode())
        found += [run.due_ms for _ in range(chance.randrange(3)) if (run := state.take((), now_ms))]
    while run := state.take((), now_ms):
        found.append(run.due_ms)
    assert found == expected and state.former == []


def test_former_schedules_are_bounded_and_a_broken_one_blocks_nothing():
    state = JobState(Plan("@every 1s", "Nowhere/Known", "all", "wait", "skip", 1), 1000)
    state.adopt(replace(state.plan, zone="UTC"), 5000)
    assert [state.take((), 6000).due_ms for _ in range(2)] == [1000, 6000]
    for number in range(1, 100):
        state.adopt(replace(state.plan, when=f"@every {1 + number % 2}s"), 10_000 * number)
    assert len(state.former) == MAX_FORMER and state.next_ms > 10_000 * (99 - MAX_FORMER)


def test_pause_run_now_resume_and_remove(worker, connect, clock):
    schedule, client = worker(missed="all"), connect()
    jobs = Jobs(client)
    clock.now += 100
    assert jobs.get("job").overdue_seconds == pytest.approx(90.3)
    jobs.pause("job")
    assert run_all(schedule) == [] and jobs.get("job").overdue_seconds == 0
    clock.now += 3
    jobs.run_now("/jobs/job")
    assert run_all(schedule) == [103] and jobs.get("job").last.is_manual
    jobs.resume("job")
    clock.now += 7
    jobs.resume("job")  # of a job that is not paused: it drops nothing
    assert run_all(schedule) == [110]
    jobs.remove("job")
    assert client.prefix("/").items == []
    for method in (jobs.get, jobs.pause, jobs.resume, jobs.run_now, jobs.remove):
        with pytest.raises(NoSuchJob):
            method("job")


def test_a_listing_has_the_jobs_below_its_path_and_no_other_keys(connect):
    client = connect()
    names = [f"{number:02}" for number in range(70)]
    for name in [*names, "00/inner"]:
        Schedule(client.under("/shop"), name, "@daily").claim()
    client.put("/shop/config/schedule", "weekly")
    client.put("/shop/broken/schedule", '{"assent_schedule": 1}')
    found = Jobs(client, "/").list()
    assert [job.name for job in found] == sorted(f"/shop/jobs/{name}" for name in [*names, "00/inner"])
    assert json.loads(json.dumps(found[0].as_json()))["next_due"] == "2027-01-16T00:00:00+00:00"
    assert len(Jobs(client.under("/shop")).list()) == 71 and Jobs(client).list() == []
    with pytest.raises(ValueError, match="not the state of a job"):
        Schedule(client, "/shop/config", 10).claim()
    with pytest.raises(NoSuchJob):
        Jobs(client).remove("/shop/config")
    assert client.get("/shop/config/schedule").value == b"weekly"


def test_a_damaged_state_is_read_or_refused():
    state = JobState(
        Plan("@daily", "UTC", "all", "wait", "skip", 1), 5, running=[Entry(1, 2)], last=Entry(3, 4)
    )
    assert JobState.decode(state.encode()) == state
    chance, refused = random.Random(1), 0
    for _ in range(500):
        whole = json.loads(state.encode())
        part = chance.choice([whole, whole["plan"], whole["last"], whole["running"][0]])
        part[chance.choice(list(part))] = chance.choice([None, -1, 10**30, 1.5, "x", [], [1], {}, True, 7])
        try:
            read = JobState.decode(json.dumps(whole).encode())
        except ValueError:
            refused += 1
        else:
            assert JobState.decode(read.encode()) == read
    assert 250 < refused < 500


@pytest.mark.parametrize("write", [1, 2], ids=["claim", "end"])
def test_a_lost_answer_loses_no_run(worker, connect, clock, unanswered, write):
    schedule = worker()
    clock.now += 10
    with unanswered(write):
        assert run_all(schedule) == [10]
    assert Jobs(connect()).get("job").counts == {"ok": 1, "failed": 0, "died": 0}


@pytest.mark.nightly
@pytest.mark.parametrize("died", ["skip", "retry"])
def test_five_workers_share_a_job_of_each_second_for_five_minutes(cluster, connect, clock, died):
    """The short form of the campaign `schedules`. Worker 0 is a minute ahead, and worker 1 one behind."""
    chance, operator = random.Random(died), connect()
    clients = [connect() for _ in range(5)]
    workers = [Schedule(client, "job", 1, missed="all", died=died) for client in clients]
    silent = {}  # by worker: its run, since when, and whether it is killed or only paused
    claims, ended, tokens = [], set(), []
    for tick in range(321):
        clock.now = max(clock.now, START + tick + 0.3)
        if tick % 100 == 50:
            leader = cluster.leader
            cluster.kill(leader)
            cluster.lead(chance.choice(sorted(set(cluster.nodes) - {leader})))
            cluster.revive(leader)
        for number in chance.sample(range(5), 5):
            clock.error = {0: 60, 1: -60}.get(number, 0)
            if number in silent:
                run, since, is_killed = silent[number]
                if tick == since + 3:
                    expire(operator, run)
                if tick == since + 5:
                    del silent[number]
                    if is_killed:
                        workers[number] = Schedule(clients[number], "job", 1, missed="all", died=died)
                    else:
                        with suppress(NotHeld):
                            run.finish()
                            ended.add(second(run))
            elif (run := workers[number].claim()) is not None:
                assert run.due.timestamp() <= clock.now
                claims.append((second(run), run.attempt))
                tokens.append(run.token)
                if tick < 300 and chance.random() < 0.05:
                    silent[number] = run, tick, chance.random() < 0.5
                else:
                    run.finish()
                    ended.add(second(run))
    assert [due for due, attempt in claims if attempt == 1] == list(range(1, 321))
    assert len(set(claims)) == len(claims) and tokens == sorted(set(tokens))
    deaths = Jobs(operator).get("job").counts["died"]
    assert deaths >= 5
    assert (len(claims), len(ended)) == ((320 + deaths, 320) if died == "retry" else (320, 320 - deaths))


def test_due_times_that_overlap_a_dead_run_and_its_next_attempt_are_skipped(worker, clock):
    schedule = worker(overlap="skip", died="retry", missed="all")
    clock.now += 10
    schedule.claim().give_up()
    clock.now += 12
    with schedule.claim() as again:
        assert (second(again), again.attempt) == (10, 2)
        clock.now += 10
    assert run_all(schedule) == []
    clock.now += 8
    assert run_all(schedule) == [40]


def test_an_operator_calls_off_the_next_attempt_of_a_dead_run(worker, connect, clock):
    schedule, jobs = worker(died="retry"), Jobs(connect())
    clock.now += 10
    for _ in range(2):
        schedule.claim().give_up()
    assert schedule.claim() is None and jobs.get("job").last.outcome == "died"
    assert [(run.attempt, run.outcome) for run in jobs.end("job")] == [(2, "failed")]
    clock.now += 10
    assert run_all(schedule) == [20]
