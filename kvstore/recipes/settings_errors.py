"""Says why settings are invalid, without any value, because each may be a secret. Pure; needs pydantic."""

from traceback import walk_tb
from typing import Any, Final, get_args

from pydantic import ValidationError
from pydantic_core.core_schema import ErrorType

# What pydantic puts into its messages from the model. All else may come from the value.
_OF_THE_MODEL: Final = frozenset(
    {"gt", "ge", "lt", "le", "multiple_of", "min_length", "max_length", "actual_length", "field_type"}
    | {"expected", "expected_schemes", "expected_version", "pattern", "class", "class_name", "discriminator"}
    | {"max_digits", "decimal_places", "whole_digits"}
)


class KeysConflict(ValueError):
    """The keys make no input for the model. The message names a key, and no value."""


def describe(error: BaseException) -> str:
    if not isinstance(error, ValidationError):
        return _of_exception(error)
    return "; ".join(
        f"{'/'.join(map(str, each['loc'])) or 'all'}: {_reason(each)}" for each in error.errors()
    )


def _reason(error: Any) -> str:
    context = error.get("ctx", {})
    if isinstance(context.get("error"), Exception):
        return _of_exception(context["error"])
    is_safe = error["type"] in get_args(ErrorType) and context.keys() <= _OF_THE_MODEL
    return str(error["msg"] if is_safe else f"Input is invalid ({error['type']})")


def _of_exception(error: BaseException) -> str:
    """A text that stands whole in the code that raised it has no value in it."""
    codes = [(frame.f_code, line) for frame, line in walk_tb(error.__traceback__)]
    if isinstance(error, KeysConflict) or (codes and str(error) in codes[-1][0].co_consts):
        return f"{type(error).__name__}: {error}"
    places = [f"{code.co_name}, line {line}" for code, line in codes[-2:]]
    return f"{type(error).__name__} in {' > '.join(places) or 'a validator'} (its text may have a secret)"
