"""A scheduler for Celery beat, of which any number run at once: `celery beat --scheduler assent`.

May know: Celery, the blocking client and schedules. Each entry of `beat_schedule` is a Schedule below one
path. A beat claims a due time and then sends the task, so no task is sent twice. One watch of the path tells
which jobs have changed, so an idle beat sends no requests.
"""

from __future__ import annotations

import logging
import math
import time
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Final

from celery import beat, schedules
from celery.exceptions import ImproperlyConfigured

from kvstore.client import Client, ClusterMismatch, KeyRefused, RevisionWentBack
from kvstore.errors import AssentError, PermissionDenied
from kvstore.recipes.job_keys import JOBS_PATH, job_path
from kvstore.recipes.job_run import OUTAGES
from kvstore.recipes.schedule import Schedule

if TYPE_CHECKING:
    from kvstore.client.blocking.watch import BlockingWatch

TICK_SECONDS: Final = 1.0  # the longest wait in a tick, so that Celery can stop the beat
AGAIN_SECONDS: Final = 0.5  # the pause after an outage
REFUSED_SECONDS: Final = 10.0  # the pause of one entry after any other error
_FATAL: Final = ClusterMismatch, RevisionWentBack, KeyRefused, PermissionDenied  # waiting does not mend them

log = logging.getLogger("celery.beat")


class Scheduler(beat.Scheduler):  # type: ignore[misc]
    """Reads Celery's settings `assent_endpoints`, `assent_keys` and `assent_path`. All are optional."""

    def __init__(self, app: Any, *arguments: Any, **options: Any) -> None:
        self._path = job_path(app.conf.get("assent_path") or f"{JOBS_PATH}/{app.main or 'celery'}")
        self._client: Client | None = None
        self._watch: BlockingWatch | None = None
        self._jobs: dict[bytes, _Job] = {}  # by the last part of their path
        self._is_in_tick = self._is_in_outage = False
        super().__init__(app, *arguments, **options)

    @property
    def info(self) -> str:
        return f"    . jobs -> {self._path.decode(errors='replace')}"

    def setup_schedule(self) -> None:
        self.merge_inplace(self.app.conf.beat_schedule)
        self.install_default_entries(self.schedule)

    def tick(self, *_: object, **__: object) -> float:
        """Sends what is due, and then waits for a due time or a change. Returns how long Celery may sleep."""
        self._is_in_tick = True
        try:
            if self._client is None:
                conf = self.app.conf
                self._client = Client(conf.get("assent_endpoints"), keys=conf.get("assent_keys"))
            self._follow_entries(self._client)
            if self._watch is None:
                self._watch = self._client.watch(self._path + b"/", prefix=True)
                for job in self._jobs.values():
                    job.is_changed = True
            for job in self._jobs.values():
                if job.seconds_left() <= 0:
                    self._send_if_due(job)
            self._is_in_outage = False
            self._wait(self._watch)
        except _FATAL:
            raise
        except AssentError as error:
            if not self._is_in_outage:
                log.warning("beat: Assent does not answer, so no task is sent until it does: %s", error)
            self._is_in_outage = True
            self._end_watch()
            return AGAIN_SECONDS
        finally:
            self._is_in_tick = False
        return 0.0

    def _follow_entries(self, client: Client) -> None:
        """A program may add and remove entries while the beat runs."""
        jobs = {}
        for name, entry in self.schedule.items():
            part = str(name).replace("%", "%25").replace("/", "%2F").encode()
            job = self._jobs.get(part)
            if job is None or job.when is not entry.schedule:
                job = _Job(client, self._path + b"/" + part, entry, self.app)
            job.entry = entry
            jobs[part] = job
        self._jobs = jobs

    def _send_if_due(self, job: _Job) -> None:
        producer = self.producer  # connects first, so that a beat without a broker leaves the run to others
        job.is_changed = False
        try:
            run = job.schedule.claim()
            if run is not None:
                with run:
                    log.info("Scheduler: Sending due task %s (%s)", job.entry.name, job.entry.task)
                    self.apply_async(job.entry, producer=producer, advance=False)
        except beat.SchedulingError as error:
            log.error("beat: %s", error)  # the job shows the run as failed
        except (*_FATAL, *OUTAGES):
            raise
        except (AssentError, ValueError) as error:
            log.error("beat: The job of the entry %r has a problem: %s", job.entry.name, error)
            job.is_changed, job.rests_until = True, time.monotonic() + REFUSED_SECONDS

    def _wait(self, watch: BlockingWatch) -> None:
        seconds = min([TICK_SECONDS, *(job.seconds_left() for job in self._jobs.values())])
        while (batch := watch.next(max(0.0, seconds))) is not None:
            seconds = 0.0
            for event in batch.events:
                part, _, rest = event.key[len(self._path) + 1 :].partition(b"/")
                if part in self._jobs and rest.startswith(b"schedule"):
                    self._jobs[part].is_changed = True

    def _end_watch(self) -> None:
        watch, self._watch = self._watch, None
        if watch is not None:
            watch.cancel()

    def close(self) -> None:
        if self._is_in_tick:  # this is Celery's signal handler; Celery calls again after the tick
            return
        self._end_watch()
        if self._client is not None:
            self._client.close()
        self._client, self._jobs = None, {}
        super().close()


class _Job:
    """An entry of `beat_schedule` with its Schedule."""

    def __init__(self, client: Client, path: bytes, entry: Any, app: Any) -> None:
        self.entry = entry
        self.when = entry.schedule
        self.is_changed = True  # since the last claim()
        self.rests_until = -math.inf
        try:
            when, zone = timetable_of(entry.schedule, app)
            # The claim of a killed beat lasts for a while, and must not hold up the next due time.
            self.schedule = Schedule(client, path, when, zone=zone, overlap="allow")
        except ValueError as error:
            raise ImproperlyConfigured(f"the entry {entry.name!r} of beat_schedule: {error}") from None

    def seconds_left(self) -> float:
        seconds = 0.0 if self.is_changed else self.schedule.seconds_to_next()
        return max(seconds, self.rests_until - time.monotonic())


def timetable_of(when: Any, app: Any) -> tuple[str | timedelta, str]:
    """Returns a schedule of Celery as Schedule takes it, and its time zone. Raises ValueError."""
    if _behaves_as(when, schedules.schedule):
        return when.run_every, "UTC"
    if not _behaves_as(when, schedules.crontab):
        raise ValueError(f"beats can share only an interval or a crontab, not {type(when).__name__}")
    weekdays = _field(when.day_of_week, range(7))
    days = _field(when.day_of_month, range(1, 32))
    if "*" not in (days, weekdays):
        weekdays = f"+{weekdays}"  # in Celery both must match, in cron either
    minutes, hours = (
        _field(when.minute, range(60), may_step=True),
        _field(when.hour, range(24), may_step=True),
    )
    text = f"{minutes} {hours} {days} {_field(when.month_of_year, range(1, 13))} {weekdays}"
    return text, _name_of(when.now().tzinfo if when.nowfun else app.timezone)


def _behaves_as(when: object, kind: type) -> bool:
    """A subclass that has its own idea of what is due cannot be translated."""
    methods = "is_due", "remaining_estimate"
    return all(getattr(type(when), name, None) is getattr(kind, name) for name in methods)


def _field(numbers: set[int], whole: range, *, may_step: bool = False) -> str:
    ordered = sorted(numbers)
    if ordered == list(whole):
        return "*"
    if may_step and len(ordered) > 2 and ordered == list(whole[:: ordered[1]]):
        return f"*/{ordered[1]}"
    if len(ordered) > 2 and ordered[-1] - ordered[0] == len(ordered) - 1:
        return f"{ordered[0]}-{ordered[-1]}"
    return ",".join(map(str, ordered))


def _name_of(zone: object) -> str:
    name = getattr(zone, "key", None) or getattr(zone, "zone", None)  # zoneinfo, pytz
    if name is None and str(zone) != "UTC":
        raise ValueError(
            "beats can share only a time zone with a name: set `timezone`, as in 'Europe/Berlin'"
        )
    return str(name or "UTC")
