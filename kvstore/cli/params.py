"""Types of options and arguments: numbers with bounds that the protocol can carry, and addresses.

May know click and the bounds of the protocol.
"""

from pathlib import Path
from typing import Any

import click

from kvstore.base.codes import MAX_INTEGER
lazy from kvstore.base.byte_sizes import parse_size
lazy from kvstore.base.durations import parse_duration, seconds_of
lazy from kvstore.protocol.endpoints import Endpoint, parse_endpoint
lazy from kvstore.system.durable_files import is_missing


class WholeNumber(click.types.IntParamType):
    """An integer with a lower bound. Unlike click.IntRange, `--help` does not show its bounds."""

    name = "n"

    def __init__(self, least: int) -> None:
        self._least = least

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        try:
            number = int(value)
        except ValueError:
            self.fail(f"{value!r} is not a whole number.", param, ctx)
        if number < self._least:
            self.fail(f"{number} is too small: expected {self._least} or more.", param, ctx)
        if number > MAX_INTEGER:
            self.fail(f"{number} is too large: expected at most {MAX_INTEGER}.", param, ctx)
        return number


POSITIVE = WholeNumber(1)  # a revision, a limit, the id of a lease
NOT_NEGATIVE = WholeNumber(0)


class Size(WholeNumber):
    """A number of bytes, which may have a unit: 500, 64KiB, 100MB."""

    name = "size"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:

        try:
            return super().convert(parse_size(str(value)), param, ctx)
        except ValueError as error:
            self.fail(f"{error}.", param, ctx)


class Duration(click.types.IntParamType):
    """A time such as 30m, 1h30m or 1w, in seconds. A bare number counts seconds."""

    name = "time"
    _default_unit = "s"
    _most_days = 99_999_999

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:

        if isinstance(value, int):
            return value
        try:
            seconds = parse_duration(value + self._default_unit if value.isdecimal() else value)
        except ValueError as error:
            self.fail(f"{value!r} {error}", param, ctx)
        if not 0 < seconds <= self._most_days * 86_400:
            self.fail(f"expected between 1s and {self._most_days}d, not {value}", param, ctx)
        return seconds


class Period(Duration):
    """How long something is kept. It needs a unit: 30 is more likely meant as days than as seconds."""

    name = "duration"
    _default_unit = ""
    _most_days = 36_500


class Place(click.Path):
    """A Path that can be reached. click says of one below a forbidden directory that it does not exist."""

    def __init__(self, **path_options: Any) -> None:
        super().__init__(path_type=Path, **path_options)

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:

        try:
            if (self.exists or self.writable) and value != "-":
                is_missing(value)
        except OSError as error:
            self.fail(f"{click.format_filename(value)!r} cannot be reached: {error.strerror}.", param, ctx)
        return super().convert(value, param, ctx)


class Address(Place):
    """A Path, or as a text an address in object storage."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        scheme, separator, rest = value.partition("://") if isinstance(value, str) else ("", "", "")
        if not (separator and scheme.isalnum()):
            return super().convert(value, param, ctx)
        if scheme != "s3" or "" in rest.removesuffix("/").split("/") or not {*"?#*[@"}.isdisjoint(rest):
            self.fail(
                "expected a path on this machine, or s3://BUCKET/PATH without any of ? # * [ @.", param, ctx
            )
        return value


class Seconds(click.types.FloatParamType):
    """A time such as 0.5, 2s or 5m, between two bounds, which `--help` does not show."""

    name = "seconds"

    def __init__(self, least: float, most: float = float("inf")) -> None:
        self._least, self._most = least, most

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:

        try:
            number = float(seconds_of(value))
        except ValueError as error:
            self.fail(f"{value!r} {error}.", param, ctx)
        if number != number:
            self.fail(f"{value!r} is not a number of seconds.", param, ctx)
        if number < self._least:
            self.fail(f"{number:.12g} seconds are too short: expected {self._least:g} or more.", param, ctx)
        if number > self._most:
            self.fail(f"{number:.12g} seconds are too long: expected at most {self._most:g}.", param, ctx)
        return number


def parse_address(ctx: click.Context, parameter: click.Parameter, value: str) -> Endpoint:
    """The callback of an option that says where a server listens: HOST:PORT."""
    try:
        return parse_endpoint(f"tcp://{value}")
    except ValueError as error:
        raise click.BadParameter(f"{value!r} {error}; expected HOST:PORT", ctx, parameter) from None
