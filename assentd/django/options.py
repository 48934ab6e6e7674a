"""The OPTIONS of a backend in Django's setting TASKS.

May know: Django's exceptions, and how a client checks its arguments.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, fields
from typing import Any, Final, Self

from django.core.exceptions import ImproperlyConfigured

from kvstore.client.arguments import to_seconds, wrong
from kvstore.client.ops.kv import endpoint_list
from kvstore.client.steps import FOREVER

WEEK_SECONDS: Final = 7 * 86_400.0
_MAX_RUNS: Final = 20  # each may add a traceback to the result


@dataclass(frozen=True, slots=True)
class Options:
    path: str
    endpoints: tuple[str, ...] | None = None
    keys: str | None = None
    test_endpoints: tuple[str, ...] | None = None
    result_seconds: float = WEEK_SECONDS
    retries: int = 0
    retry_seconds: float = 10.0
    max_attempts: int = 3
    max_seconds: float | None = None
    ttl_seconds: float = 10.0
    packages: Sequence[str] = ()

    @classmethod
    def of(cls, alias: str, given: Mapping[str, Any]) -> Self:
        """Raises ImproperlyConfigured."""
        names = [each.name for each in fields(cls)]
        try:
            if unknown := [name for name in given if name not in names]:
                raise ValueError(f"{unknown[0]!r} is none of {', '.join(names)}")
            chosen = {"path": f"/django/{alias}", **given}
            return cls(**{name: _checked(name, value) for name, value in chosen.items()})
        except (TypeError, ValueError) as error:
            raise ImproperlyConfigured(f"TASKS[{alias!r}]['OPTIONS']: {error}") from None


def _checked(name: str, value: Any) -> Any:
    match name, value:
        case "endpoints" | "keys" | "test_endpoints" | "max_seconds", None:
            return None
        case "endpoints" | "test_endpoints", _:
            return tuple(endpoint_list(value, None))
        case "keys", _:
            return str(value)
        case "path", str() if value.startswith("/") and value.strip("/"):
            return value.rstrip("/")
        case "path", _:
            expected = 'a path such as "/shop/tasks"'
        case "packages", list() | tuple() if all(isinstance(each, str) for each in value):
            return value
        case "packages", _:
            expected = "a list of names of packages"
        case "retries" | "max_attempts", _:
            least = int(name == "max_attempts")
            if type(value) is int and least <= value <= _MAX_RUNS:
                return value
            expected = f"a whole number from {least} to {_MAX_RUNS}"
        case _:
            seconds = to_seconds(name, value)
            if 0 < seconds <= FOREVER or (name, seconds) == ("retry_seconds", 0):
                return seconds
            expected = f"more than 0 and at most {FOREVER:.0f} seconds"
    raise ValueError(wrong(name, value, expected))
