"""Sizes as people write them, such as "500" or "64KiB", for commands and the web UI. Depends on nothing."""

from typing import Final

_BYTES: Final = {"": 1, "b": 1, "kb": 10**3, "mb": 10**6, "gb": 10**9} | {
    letter + end: 1024**power for power, letter in enumerate("kmg", 1) for end in ("", "ib")
}


def parse_size(text: str) -> int:
    """Returns the number of bytes. Raises ValueError."""
    number = text.lower().rstrip("kmgib")
    unit_bytes, digits = _BYTES.get(text.lower()[len(number) :]), number.strip()
    if not (digits.isascii() and digits.isdecimal() and len(digits) < 20 and unit_bytes):
        raise ValueError(f"{text!r} is no size: expected a whole number, such as 500, 64KiB or 100MiB")
    return int(digits) * unit_bytes
