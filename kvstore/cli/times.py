"""Times and durations as people type and read them.

The caller says what time it is. A time without an offset is in `zone`, where None is this machine's zone.
Nothing is guessed: text that may mean two moments raises a ValueError, which says what to write instead.
"""

import re
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from typing import Final

from kvstore.base.durations import WHOLE_PART, parse_duration

_MOMENT: Final = r"""(?xi)
    (?: (?P<day> today | yesterday | [0-9]{4}-[0-9]{2}-[0-9]{2} | [0-9]{8}(?=t) ) (?: t | \ (?:at\ )? | $ ) )?
    (?:
        (?P<hour> [0-9]{1,2}(?=:|\ ?[ap]m) | (?<=t)[0-9]{2} )
        (?: :?(?P<minute>[0-9]{2}) (?: :?(?P<second>[0-9]{2}) (?: [.,](?P<fraction>[0-9]{1,9}) )? )? )?
        (?: \ ?(?P<half>[ap]m) )?
        (?: \ ?(?P<zone> [a-z]{1,5} | [+-][0-9]{2}(?::?[0-5][0-9])? ) )?
    )?
"""
_EXPECTED: Final = "expected a time such as 14:05, 'yesterday 14:05', '2h ago' or 2026-05-06T14:05:00+02:00"
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


def parse_time(text: str, now: datetime, zone: tzinfo | None = None, *, is_start: bool = False) -> datetime:
    """Returns a moment in UTC that is not after `now`. Raises ValueError.

    If the time `is_start` of a period, a day alone stands for its midnight, and "2h" for "2h ago".
    """
    try:
        moment = _moment(" ".join(text.split()), now.astimezone(UTC), zone, is_start).astimezone(UTC)
    except OverflowError, OSError:
        raise ValueError("is too far away") from None
    if moment < _EPOCH:
        raise ValueError("is before 1970")
    if moment > now:
        hint = f". Did you mean 'yesterday {text}'?" if re.match(r"[0-9]{1,2}(:| ?[ap]m)", text) else ""
        raise ValueError(f"is in the future: on this machine it is {format_time(now, zone)}{hint}")
    return moment


def _moment(text: str, now: datetime, zone: tzinfo | None, is_start: bool) -> datetime:
    if text.lower() == "now":
        return now
    if text.lower().endswith(" ago"):
        return now - timedelta(seconds=parse_duration(text[:-4]))
    found = re.fullmatch(_MOMENT, text)
    if text and found:
        return _of_calendar(found, now, zone, is_start)
    if re.fullmatch(f"(?:{WHOLE_PART})+", text):
        seconds = parse_duration(text)
        if is_start:
            return now - timedelta(seconds=seconds)
        raise ValueError(f"is a duration: write '{text} ago'")
    if re.match(r"[0-9]{1,2}[./][0-9]{1,2}[./]", text):
        raise ValueError("may begin with the day or with the month: write the date as YYYY-MM-DD")
    raise ValueError(f"is not understood: {_EXPECTED}")


def _of_calendar(found: re.Match[str], now: datetime, zone: tzinfo | None, is_start: bool) -> datetime:
    if found["hour"] is None and not is_start:
        raise ValueError(f"is a whole day: add the time, as in '{found['day']} 14:05'")
    zone = _zone(found["zone"]) if found["zone"] else zone
    day = (found["day"] or "today").lower()
    try:
        if day in ("today", "yesterday"):
            its_date = now.astimezone(zone).date() - timedelta(days=day == "yesterday")
        else:
            its_date = date.fromisoformat(day)
        wall = datetime.combine(its_date, _clock(found), zone)
        first, second = (datetime.fromtimestamp(wall.replace(fold=n).timestamp(), UTC) for n in (0, 1))
    except ValueError as error:
        raise ValueError(f"does not exist: {error}") from None
    if found["hour"] is None:  # in some zones, the clocks change at midnight
        return first
    if first > second:
        raise ValueError("does not exist in this time zone: the clocks were put forward over it")
    if first < second:
        either, other = format_time(first, zone), format_time(second, zone)
        raise ValueError(f"occurs twice, because the clocks are put back: write '{either}' or '{other}'")
    return first


def _clock(found: re.Match[str]) -> time:
    hour, minute, second = (int(found[name] or 0) for name in ("hour", "minute", "second"))
    if found["half"]:
        if not 1 <= hour <= 12:
            raise ValueError("with am or pm, the hour must be in 1..12")
        hour = hour % 12 + 12 * (found["half"].lower() == "pm")
    return time(hour, minute, second, int((found["fraction"] or "").ljust(6, "0")[:6]))


def _zone(name: str) -> tzinfo:
    if name.upper() in ("Z", "UTC", "GMT"):
        return UTC
    digits = name[1:].replace(":", "")
    if name[0] not in "+-" or int(digits[:2]) > 23:
        raise ValueError(f"has the time zone {name!r}: expected UTC, or an offset such as +02:00")
    offset = timedelta(hours=int(digits[:2]), minutes=int(digits[2:] or 0))
    return timezone(-offset if name[0] == "-" else offset)


def format_time(moment: datetime, zone: tzinfo | None = None) -> str:
    """Writes a moment for people. parse_time() reads it as the beginning of that second."""
    return moment.astimezone(zone).strftime("%Y-%m-%d %H:%M:%S %z")
