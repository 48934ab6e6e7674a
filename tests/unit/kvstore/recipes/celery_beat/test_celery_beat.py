"""The scheduler for Celery beat, with a broker in memory. The campaign `celery` has real beats and Redis."""

import json
import random
import signal
import time
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest
from celery import Celery, signals
from celery.beat import BeatLazyFunc, ScheduleEntry, Service
from celery.exceptions import ImproperlyConfigured, OperationalError
from celery.schedules import BaseSchedule, crontab, schedule

from kvstore.client import Client, ClusterMismatch, KeyRefused
from kvstore.errors import PermissionDenied
from kvstore.recipes import Jobs, Schedule, celery_beat
from kvstore.recipes.celery_beat import stopping
from kvstore.recipes.celery_beat.entries import part_of, timetable_of
from kvstore.recipes.schedules.timetable import Timetable
from tests.harness.waiting import wait_for
from tests.unit.kvstore.recipes.either_client import WAIT_SECONDS

YEARLY = crontab(0, 0, day_of_month=1, month_of_year=1)
REPORT = {"report": {"task": "report", "schedule": YEARLY}}


class Beats:
    """Two beats of one app, which tick in turn."""

    def __init__(self, stack, cluster, entries, scheduler="assent", **settings):
        self.app = stack.enter_context(Celery("shop", broker="memory://", set_as_current=False))
        self.app.conf.update(beat_schedule=entries, assent_endpoints=cluster.endpoints, result_expires=None)
        self.app.conf.update(settings)
        self.services = [Service(self.app, scheduler_cls=scheduler) for _ in range(2)]
        self.all = [service.scheduler for service in self.services]
        for beat in self.all:
            stack.callback(beat.close)
        self.jobs = Jobs(stack.enter_context(Client(cluster.endpoints)))
        self._queue = stack.enter_context(self.app.connection()).SimpleQueue("celery", no_ack=True)
        self._queue.clear()
        self.sent = []

    def tick(self):
        for beat in self.all:
            beat.tick()
        while self._queue.qsize():
            message = self._queue.get_nowait()
            self.sent.append((message.headers["task"], *message.payload[:2]))

    def tick_until(self, is_met):
        wait_for(lambda: self.tick() or is_met())

    def request(self, name):
        """Asks for a run of an entry, and returns how it has ended."""
        self.tick()
        before = self.jobs.get(f"shop/{name}").counts
        self.jobs.run_now(f"shop/{name}")
        self.tick_until(lambda: self.jobs.get(f"shop/{name}").counts != before)
        return self.jobs.get(f"shop/{name}").last


@pytest.fixture
def beats(cluster, monkeypatch):
    monkeypatch.setattr(celery_beat, "TICK_SECONDS", 0.01)
    monkeypatch.setattr(celery_beat, "YIELD_SECONDS", 0.05)
    with ExitStack() as stack:
        yield lambda entries, **settings: Beats(stack, cluster, entries, **settings)


def test_two_beats_send_a_task_once_for_each_due_time(beats, monkeypatch):
    claim, claimed = Schedule.claim, []

    def noting(self):
        run = claim(self)
        claimed.extend([run.due] if run else [])
        return run

    monkeypatch.setattr(Schedule, "claim", noting)
    two = beats({"a/b": {"task": "add", "schedule": 0.1, "args": (1, 2), "kwargs": {"x": 3}}})
    two.tick_until(lambda: len(two.sent) >= 4)
    assert two.sent == [("add", [1, 2], {"x": 3})] * len(set(claimed))
    assert two.jobs.get("shop/a%2Fb").counts == {"ok": len(two.sent), "failed": 0, "died": 0}


def test_idle_beats_claim_nothing_and_still_hear_of_a_request(beats, monkeypatch):
    two = beats({"report": {"task": "report", "schedule": YEARLY}})
    two.tick()
    two.jobs.run_now("shop/report")
    two.tick_until(lambda: two.sent)
    claim, claims = Schedule.claim, []
    monkeypatch.setattr(Schedule, "claim", lambda self: claims.append(self) or claim(self))
    for _ in range(20):
        two.tick()
    assert len(claims) <= 8 and len(two.sent) == 1  # a few for the changes that the run has made


def test_a_send_that_fails_or_is_interrupted_is_shown_and_not_repeated(beats):
    errors = [SystemExit(), OSError("no broker")]

    def fail():
        raise errors.pop()

    two = beats({"report": {"task": "report", "schedule": YEARLY, "args": [BeatLazyFunc(fail)]}})
    two.tick()
    two.jobs.run_now("shop/report")
    two.tick_until(lambda: two.jobs.get("shop/report").last)
    assert "no broker" in two.jobs.get("shop/report").last.error
    two.jobs.run_now("shop/report")
    with pytest.raises(SystemExit):
        two.tick_until(lambda: False)
    two.tick()
    assert two.jobs.get("shop/report").counts == {"ok": 0, "failed": 1, "died": 1} and two.sent == []


@pytest.mark.posix
@pytest.mark.parametrize("hangs", [False, True])
def test_a_stopped_beat_sends_the_task_that_it_has_claimed_unless_that_hangs(beats, monkeypatch, hangs):
    def stop_this_beat():
        signal.raise_signal(signal.SIGINT)
        if hangs:
            time.sleep(WAIT_SECONDS)

    monkeypatch.setattr(stopping, "LONGEST_SECONDS", 0.1 if hangs else WAIT_SECONDS)
    two = beats({"report": {"task": "report", "schedule": YEARLY, "args": [BeatLazyFunc(stop_this_beat)]}})
    two.tick()
    two.jobs.run_now("shop/report")
    with pytest.raises(KeyboardInterrupt):
        two.tick_until(lambda: False)
    two.tick()
    assert two.jobs.get("shop/report").counts == {"ok": int(not hangs), "failed": 0, "died": int(hangs)}
    assert len(two.sent) == int(not hangs) and signal.getsignal(signal.SIGINT) is signal.default_int_handler


def test_a_beat_outlasts_an_outage(beats, cluster, monkeypatch, caplog):
    monkeypatch.setattr(celery_beat, "Client", lambda endpoints, keys: Client(endpoints, timeout_seconds=0.2))
    two = beats({"report": {"task": "report", "schedule": 0.1}})
    cluster.lead(None)
    two.tick()
    assert two.sent == [] and "Assent does not answer" in caplog.text
    cluster.lead("n1")
    two.tick_until(lambda: two.sent)


def test_a_schedule_with_its_own_rule_is_refused_by_name(beats):
    class Moody(schedule):
        def is_due(self, last_run_at):
            return True, 1

    with pytest.raises(ImproperlyConfigured, match=r"'odd' .* not Moody"):
        beats({"odd": {"task": "report", "schedule": Moody(5)}}).tick()


class Shifted(crontab):
    def remaining_delta(self, last_run_at, **options):
        return super().remaining_delta(last_run_at, tz="Asia/Tokyo")


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"schedule": BaseSchedule()}, "not BaseSchedule"),
        ({"schedule": Shifted()}, "remaining_delta()"),
        ({"schedule": crontab(nowfun=lambda: datetime.now(UTC) + timedelta(hours=1))}, "nowfun"),
        ({"schedule": crontab(minute=[])}, "empty"),
        ({"schedule": 0.001}, "an interval has"),
        ({"schedule": 5, "enabled": False}, "enabled"),
        ({}, "not NoneType"),
    ],
)
def test_a_bad_entry_is_named_and_stops_no_other(beats, caplog, fields, reason):
    two = beats({"odd": {"task": "odd", **fields}, **REPORT})
    assert two.request("report").outcome == "ok"
    said = [line for line in caplog.messages if "'odd'" in line and reason in line]
    assert len(said) == 2 and len(two.jobs.list()) == 1


def test_an_entry_or_a_scheduler_with_its_own_rule_is_refused(beats):
    class Holidays(ScheduleEntry):
        def is_due(self):
            return False, 1

    for own in {"Entry": Holidays}, {"is_due": lambda self, entry: (False, 1)}:
        with pytest.raises(ImproperlyConfigured, match=r"own is_due\(\)"):
            beats(REPORT, scheduler=type("Own", (celery_beat.Scheduler,), own)).tick()


def test_only_a_name_that_fits_into_no_key_is_shortened(beats):
    names = ["x" * 9000 + "a", "x" * 9000 + "b", "x" * 900]
    two = beats(dict.fromkeys(names, REPORT["report"]))
    parts = [part_of(name, b"/jobs/shop").decode() for name in names]
    assert [two.request(part).outcome for part in parts] == ["ok"] * 3
    assert len(set(parts)) == 3 and parts[2] == names[2]


def test_each_task_passes_the_hooks_of_a_subclass(beats):
    seen = []

    class Monitored(celery_beat.Scheduler):
        def apply_entry(self, entry, producer=None):
            seen.append(entry.total_run_count)
            super().apply_entry(entry, producer)

        def apply_async(self, entry, **options):
            if len(seen) == 2:
                raise LookupError("not today")
            return super().apply_async(entry, **options)

    two = beats(REPORT, scheduler=Monitored)
    del two.all[1]
    assert two.request("report").outcome == "ok" and "not today" in two.request("report").error
    assert seen == [0, 1] and len(two.sent) == 1


def test_a_beat_claims_nothing_while_its_broker_is_away(beats, monkeypatch, caplog):
    def refuse(_):
        raise OperationalError("connection refused")

    two = beats(REPORT)
    two.tick()
    two.jobs.run_now("shop/report")
    with monkeypatch.context() as patch:
        patch.setattr(celery_beat, "checked_producer", refuse)
        two.tick_until(lambda: caplog.text.count("No broker") == 2)
    assert two.jobs.get("shop/report").last is None
    two.tick_until(lambda: two.sent)


def test_after_a_failed_send_a_beat_takes_only_what_the_others_leave(beats, monkeypatch):
    def refuse(*_, **__):
        raise FileNotFoundError("the broker's folder")

    two = beats({**REPORT, "often": {"task": "often", "schedule": 0.1}})
    sick = two.all[0]
    with monkeypatch.context() as patch:
        patch.setattr(celery_beat, "YIELD_SECONDS", 10 * WAIT_SECONDS)
        patch.setattr(sick, "send_task", refuse)
        two.all, both = [sick], two.all
        two.tick()
        two.tick_until(lambda: two.jobs.get("shop/often").last)
        two.all = both
        assert two.request("report").outcome == "ok"
        two.tick_until(lambda: len(two.sent) >= 4)
        assert two.jobs.get("shop/often").counts["failed"] == 1
    two.all, two.sent = [sick], []
    for job in sick._jobs.values():
        job.rest(0)
    two.tick_until(lambda: two.sent)


@pytest.mark.parametrize(
    "error",
    [ClusterMismatch("n1", "a", "b"), KeyRefused(("n1",), "no key"), PermissionDenied("may not write")],
)
@pytest.mark.parametrize("state", ["starting", "running", "inside a worker"])
def test_only_a_beat_of_its_own_ends_and_only_at_its_start(beats, monkeypatch, caplog, error, state):
    def refuse(_):
        raise error

    monkeypatch.setattr(celery_beat, "REFUSED_SECONDS", 0.01)
    two = beats(REPORT)
    del two.all[1]
    if state == "running":
        two.tick()
        two.jobs.run_now("shop/report")
    elif state == "inside a worker":
        signals.beat_embedded_init.send(sender=two.services[0])
    with monkeypatch.context() as patch:
        patch.setattr(Schedule, "claim", refuse)
        if state == "starting":
            with pytest.raises((type(error), ImproperlyConfigured)):
                two.tick()
            return
        two.tick_until(lambda: str(error) in caplog.text)
    two.tick_until(two.jobs.list)
    assert two.request("report").outcome == "ok"


def test_the_starting_deadline_holds_for_crontabs_only(beats):
    two = beats({**REPORT, "poll": {"task": "poll", "schedule": 10**8}}, beat_cron_starting_deadline=90)
    two.tick()
    client = two.all[0]._client
    plans = [
        json.loads(client.get(f"/jobs/shop/{name}/schedule").value)["plan"] for name in ("report", "poll")
    ]
    assert [(plan["missed"], plan["grace_ms"]) for plan in plans] == [("skip", 90_000), ("latest", 60_000)]


def test_a_schedule_that_is_changed_in_place_is_followed(beats):
    two = beats({"poll": {"task": "poll", "schedule": 10**8}})
    two.tick()
    for beat in two.all:
        beat.schedule["poll"].schedule.run_every = timedelta(seconds=0.1)
    two.tick_until(lambda: two.sent)


def test_a_departure_from_celery_is_logged(beats, caplog):
    elsewhere = crontab(0, 9, nowfun=lambda: datetime.now(ZoneInfo("Asia/Tokyo")))
    entries = {
        "tokyo": {"task": "a", "schedule": elsewhere},
        "begun": {"task": "a", "schedule": 10**8, "last_run_at": datetime(2020, 1, 1, tzinfo=UTC)},
        f"a({object()})": {"task": "a", "schedule": 10**8},
    }
    beats(entries | REPORT).tick()
    assert all(each in caplog.text for each in ("clock of Asia/Tokyo", "last_run_at", "address in memory"))
    assert "'report'" not in caplog.text


@pytest.mark.parametrize("zone", ["UTC", "Asia/Tokyo", "Asia/Kathmandu", "America/Phoenix"])
@pytest.mark.parametrize("hours", [0.025, 1, 1.5, 5, 6, 24, 36, 48, 7 * 24])
def test_a_relative_interval_has_the_due_times_of_celery(zone, hours):
    app = Celery(set_as_current=False)
    app.conf.timezone = zone
    when = schedule(timedelta(hours=hours), relative=True, app=app)
    table = Timetable(*timetable_of(when, app))
    due_ms = table.after(1_900_000_000_000)
    for _ in range(6):
        sent = datetime.fromtimestamp(due_ms / 1000 + 1, ZoneInfo(zone))
        when.nowfun, due_ms = lambda sent=sent: sent, table.after(due_ms)
        assert due_ms == (sent + when.remaining_estimate(sent)).timestamp() * 1000


def test_a_crontab_follows_its_own_zone():
    class InTokyo(crontab):
        tz = ZoneInfo("Asia/Tokyo")

    app, named = Celery(set_as_current=False), crontab(0, 9)
    named.tz = "Asia/Tokyo"
    assert timetable_of(InTokyo(0, 9), app) == timetable_of(named, app) == ("0 9 * * *", "Asia/Tokyo")


def test_the_zone_is_that_of_the_app_or_of_the_entry():
    app = Celery(set_as_current=False)
    assert timetable_of(crontab("*/15", "8-17"), app) == ("*/15 8-17 * * *", "UTC")
    app = Celery(set_as_current=False)
    app.conf.timezone = "Europe/Berlin"
    assert timetable_of(crontab(0, 9, "mon", "1-7"), app) == ("0 9 1-7 * +1", "Europe/Berlin")
    assert timetable_of(crontab(nowfun=lambda: datetime.now(ZoneInfo("Asia/Tokyo"))), app)[1] == "Asia/Tokyo"


@pytest.mark.parametrize("seed", range(40))
def test_a_crontab_is_due_when_all_its_fields_match(seed):
    rng = random.Random(seed)

    def field(first, last):
        low, high = sorted(rng.sample(range(first, last + 1), 2))
        return rng.choice(["*", f"*/{rng.randint(2, 5)}", f"{low}", f"{low},{high}", f"{low}-{high}"])

    when = crontab(field(0, 59), field(0, 23), field(0, 6), field(1, 28), field(1, 12))
    start = datetime(2030, 1, 1, tzinfo=UTC) + timedelta(days=rng.randrange(365))
    days = (start + timedelta(days=number) for number in range(15_000))
    expected = (
        day.replace(hour=hour, minute=minute)
        for day in days
        if day.month in when.month_of_year and day.day in when.day_of_month
        if day.isoweekday() % 7 in when.day_of_week
        for hour in sorted(when.hour)
        for minute in sorted(when.minute)
    )
    table, time_ms = (
        Timetable(*timetable_of(when, Celery(set_as_current=False))),
        start.timestamp() * 1000 - 1,
    )
    for _, due in zip(range(3), expected):
        time_ms = table.after(int(time_ms))
        assert time_ms == due.timestamp() * 1000


@pytest.mark.parametrize(("day", "times"), [((2030, 3, 31), 1), ((2030, 10, 27), 3)])
def test_a_list_of_minutes_is_due_on_the_days_on_which_the_clocks_change(day, times):
    app = Celery(set_as_current=False)
    app.conf.timezone = "Europe/Berlin"
    table = Timetable(*timetable_of(crontab(minute="0,20,40", hour=2, app=app), app))
    due_ms = [int(datetime(*day, tzinfo=ZoneInfo("Europe/Berlin")).timestamp()) * 1000]
    while due_ms[-1] < due_ms[0] + 12 * 3600 * 1000:
        due_ms.append(table.after(due_ms[-1]))
    assert len(due_ms[1:-1]) == times
