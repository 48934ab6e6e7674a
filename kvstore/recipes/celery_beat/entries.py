"""An entry of Celery's `beat_schedule` as a job of Assent: translated as a whole, or refused.

May know: Celery's schedules, timetables and the paths of jobs; no client.
The path and the schedule of an entry are stored, so their forms must not change.
"""

import hashlib
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from celery import beat, schedules
from celery.utils.time import timezone

from kvstore.errors import TooLarge
from kvstore.recipes.schedules.keys import job_path
from kvstore.recipes.schedules.timetable import DAY_SECONDS, MAX_SECONDS, Timetable

_CLOSE: Final = timedelta(seconds=30)  # two readings of the time that are this close count as equal
_RULES: Final = "is_due", "remaining_estimate", "remaining_delta", "_delta_to_next"
_INTERVAL: Final = "run_every", "relative"
_CRONTAB: Final = "minute", "hour", "day_of_week", "day_of_month", "month_of_year"


def part_of(name: object, path: bytes) -> bytes:
    """Returns the last part of the path of an entry's job. A name that does not fit into a key is cut."""
    text = str(name).replace("%", "%25").replace("/", "%2F")
    part = text.encode(errors="backslashreplace")
    try:
        job_path(path + b"/" + part)
    except TooLarge:
        return f"{text[:60]}...{hashlib.sha256(part).hexdigest()[:16]}".encode(errors="backslashreplace")
    return part


def traits_of(entry: Any) -> tuple[object, ...]:
    """Returns what the translation depends on. A program may change it while the beat runs."""
    names = *_INTERVAL, *_CRONTAB, "nowfun", "tz"
    return type(entry), type(entry.schedule), *(getattr(entry.schedule, name, None) for name in names)


def options_of(entry: Any, scheduler: Any) -> dict[str, Any]:
    """Returns the arguments for the Schedule of an entry. Raises ValueError."""
    _check_rules(scheduler, beat.Scheduler)
    _check_rules(entry, beat.ScheduleEntry)
    when, zone = timetable_of(entry.schedule, scheduler.app)
    # The claim of a killed beat lasts for a while, and must not hold up the next due time.
    options: dict[str, Any] = {"when": when, "zone": zone, "overlap": "allow"}
    deadline = scheduler.app.conf.get("beat_cron_starting_deadline")
    if deadline is not None and isinstance(entry.schedule, schedules.crontab):
        if not isinstance(deadline, int | float) or not deadline >= 0:
            raise ValueError(f"beat_cron_starting_deadline is a number of seconds, not {deadline!r}")
        options |= {
            "missed": "skip",
            "grace_seconds": min(max(deadline, 1), MAX_SECONDS),
        }  # a claim takes time
    return options


def doubts_about(entry: Any, app: Any) -> list[str]:
    """Returns where the beats depart from Celery's own scheduler, for an entry that they can send."""
    doubts, when = [], entry.schedule
    if " at 0x" in str(entry.name):
        doubts.append("its name holds an address in memory, so each beat sends it: give it a `name`")
    if dict(app.conf.beat_schedule.get(entry.name, ())).get("last_run_at"):
        doubts.append("`last_run_at` has no effect, because the cluster knows when an entry was sent")
    if isinstance(when, schedules.crontab):
        text, zone = timetable_of(when, app)
        now = when.maybe_make_aware(when.now())
        try:
            theirs = now.astimezone(UTC) + when.remaining_estimate(now)
        except RuntimeError, ValueError:  # Celery gives up on some rare dates
            return doubts
        ours = datetime.fromtimestamp(Timetable(text, zone).after(int(now.timestamp()) * 1000) / 1000, UTC)
        if abs(ours - theirs) > _CLOSE:
            doubts.append(
                f"it follows the clock of {zone} and is next due at {ours:%F %R} UTC, "
                f"but Celery's own scheduler would send it at {theirs + _CLOSE:%F %R} UTC"
            )
    return doubts


def timetable_of(when: Any, app: Any) -> tuple[str | timedelta, str]:
    """Returns a schedule of Celery as Schedule takes it, and its time zone. Raises ValueError."""
    if isinstance(when, schedules.schedule):
        _check_rules(when, schedules.schedule)
        return _relative(when) if when.relative else (when.run_every, "UTC")
    if not isinstance(when, schedules.crontab):
        raise ValueError(f"beats can share only an interval or a crontab, not {type(when).__name__}")
    _check_rules(when, schedules.crontab)
    weekdays = _field(when.day_of_week, range(7))
    days = _field(when.day_of_month, range(1, 32))
    if "*" not in (days, weekdays):
        weekdays = f"+{weekdays}"  # in Celery both must match, in cron either
    # With a `*`, an expression is due in both passes of a repeated hour, and not in a skipped one. So a list
    # stays a list, unless the entry is due in each hour.
    is_hourly = len(when.hour) == 24
    minutes = _field(when.minute, range(60), star=is_hourly or _has_star(when._orig_minute))
    hours = _field(when.hour, range(24), star=is_hourly or _has_star(when._orig_hour))
    text = f"{minutes} {hours} {days} {_field(when.month_of_year, range(1, 13))} {weekdays}"
    now = _now_of(when)
    zone = now.tzinfo if when.nowfun else app.timezone
    if when.tz != when.app.timezone:
        zone = timezone.get_timezone(when.tz)
    return text, _name_of(zone)


def _check_rules(thing: object, kind: type) -> None:
    """What has its own idea of the due times cannot be translated."""
    for name in _RULES:
        if hasattr(kind, name) and getattr(getattr(thing, name), "__func__", None) is not getattr(kind, name):
            raise ValueError(
                f"beats can share only the due times of Celery's own {kind.__name__}, "
                f"not {type(thing).__name__} with its own {name}()"
            )


def _relative(when: Any) -> tuple[str | timedelta, str]:
    """Celery rounds each due time down to the local day, hour or minute, by the size of the interval."""
    seconds = when.run_every.total_seconds()
    unit = next((each for each in (DAY_SECONDS, 3600, 60) if seconds >= each), None)
    if unit is None:
        return when.run_every, "UTC"
    count, zone = int(seconds // unit), _now_of(when).tzinfo
    year = (datetime.now(UTC) + timedelta(days=days) for days in range(0, 366, 14))
    if not any(each.astimezone(zone).utcoffset() % timedelta(seconds=unit) for each in year):  # type: ignore[operator]
        return timedelta(seconds=count * unit), "UTC"
    # Stored jobs have these as cron expressions, and all beats of an app must agree on the form.
    if unit == DAY_SECONDS and count in (1, 7):
        return "0 0 * * *" if count == 1 else "0 0 * * thu", _name_of(zone)
    if unit == 3600 and 24 % count == 0:
        return f"0 */{count} * * *", _name_of(zone)
    return f"@every {count * unit}s local", _name_of(zone)


def _now_of(when: Any) -> Any:
    now = when.maybe_make_aware(when.now())
    if abs(now - datetime.now(UTC)) > _CLOSE:
        raise ValueError(f"beats follow the cluster's clock, but its `nowfun` or now() says {now:%F %T %Z}")
    return now


def _has_star(written: object) -> bool:
    return isinstance(written, str) and written.startswith("*")


def _field(numbers: set[int], whole: range, *, star: bool | None = None) -> str:
    """With `star`, a step is written as one. With False, not even all numbers become a `*`."""
    ordered = sorted(numbers)
    if not ordered:
        raise ValueError("a field of its crontab is empty")
    if ordered == list(whole) and star is not False:
        return "*"
    if star and len(ordered) > 2 and ordered == list(whole[:: ordered[1]]):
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
