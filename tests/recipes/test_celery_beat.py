"""The scheduler for Celery beat, with a broker in memory. `make celery` has real beats and a real Redis."""

from __future__ import annotations

import random
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest
from celery import Celery
from celery.beat import BeatLazyFunc, Service
from celery.exceptions import ImproperlyConfigured
from celery.schedules import crontab, schedule

from kvstore.client import Client
from kvstore.recipes import Jobs, Schedule, celery_beat
from kvstore.recipes.celery_beat import timetable_of
from kvstore.recipes.timetable import Timetable
from tests.kvstore.client.fake_server import wait_for
from tests.recipes.faces import WAIT_SECONDS

YEARLY = crontab(0, 0, day_of_month=1, month_of_year=1)


class Beats:
    """Two beats of one app, which tick in turn."""

    def __init__(self, stack, cluster, entries):
        self.app = stack.enter_context(Celery("shop", broker="memory://", set_as_current=False))
        self.app.conf.update(beat_schedule=entries, assent_endpoints=cluster.endpoints, result_expires=None)
        self.all = [Service(self.app, scheduler_cls="assent").get_scheduler() for _ in range(2)]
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
        wait_for(lambda: self.tick() or is_met(), WAIT_SECONDS)


@pytest.fixture
def beats(cluster, monkeypatch):
    monkeypatch.setattr(celery_beat, "TICK_SECONDS", 0.01)
    with ExitStack() as stack:
        yield lambda entries: Beats(stack, cluster, entries)


@pytest.mark.slow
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


@pytest.mark.slow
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
