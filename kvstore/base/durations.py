"""Durations as people write them, such as "30s", "1h30m" or "2 weeks", for clients, nodes and commands."""

import re
from typing import Final
lazy from datetime import timedelta

UNITS: Final = {"day": 86_400, "hour": 3600, "minute": 60, "second": 1}
_SECONDS: Final = {
    spelling: seconds
    for unit, seconds in (UNITS | {"week": 7 * 86_400, "hr": 3600, "min": 60, "sec": 1}).items()
    for spelling in (unit, unit + "s", unit[0])
}
WHOLE_PART: Final = r"([0-9]{1,12}) ?([a-zA-Z]+) ?"
_PART: Final = r"([0-9]{1,12}(?:\.[0-9]{1,12})?) ?([a-zA-Z]+) ?"


def seconds_of(value: float | str | timedelta) -> float:
    """Returns the seconds of a timedelta, or of a text such as "5m", "1.5s", "250ms" or "30".

    Anything else is returned as it is: the caller checks numbers. The text of a ValueError begins with a
    verb, so that the caller can put the name and the value before it.
    """
    if isinstance(value, int | float):
        return value
    if not isinstance(value, str):
        return value.total_seconds() if hasattr(value, "total_seconds") else value  # type: ignore[return-value]
    try:
        return float(value)
    except ValueError:
        parts = _parts(value, _PART, "a number of seconds, or one with ms, s, m, h, d or w, such as 5m")
    return sum(
        float(number) / 1000 if unit == "ms" else float(number) * _seconds_in(unit) for number, unit in parts
    )


def parse_duration(text: str) -> int:
    """Returns the whole seconds of "30d", "1h30m" or "2 weeks". Raises ValueError."""
    parts = _parts(text, WHOLE_PART, "a whole number with s, m, h, d or w, such as 30d")
    return sum(int(number) * _seconds_in(unit) for number, unit in parts)


def _parts(text: str, part: str, expected: str) -> list[tuple[str, str]]:
    text = " ".join(text.split())
    if not re.fullmatch(f"(?:{part})+", text):
        raise ValueError(f"is no duration: expected {expected}")
    return re.findall(part, text)


def _seconds_in(unit: str) -> int:
    if unit == "M" or unit.lower() not in _SECONDS:
        raise ValueError(f"has the unit {unit!r}: expected s, m, h, d or w. Write months and years in days")
    return _SECONDS[unit.lower()]


def format_duration(seconds: int) -> str:
    """Writes "30 days" or "1 hour 30 minutes"."""
    parts = []
    for unit, unit_seconds in UNITS.items():
        count, seconds = divmod(seconds, unit_seconds)
        if count:
            parts.append(f"{count} {unit}{'s' * (count != 1)}")
    return " ".join(parts) or "0 seconds"
