"""Completes the access to an etcd from the variables that etcdctl reads, and from the terminal."""

import os
import re
import sys
from dataclasses import replace
from typing import Final

import click

from kvstore.move.etcd_access import Access
from kvstore.system.this_system import is_terminal

_TRUTHS: Final = {"1": True, "t": True, "true": True, "0": False, "f": False, "false": False}
_UNIT_SECONDS: Final = {"ns": 1e-9, "us": 1e-6, "µs": 1e-6, "ms": 1e-3, "s": 1, "m": 60, "h": 3600}
_PART: Final = rf"([0-9]+(?:\.[0-9]*)?|\.[0-9]+)({'|'.join(_UNIT_SECONDS)})"  # of a duration, as Go writes it


def with_variables(access: Access, *, is_user_typed: bool) -> Access:
    """Adds the variables that have no option. A password on the command line comes before the shell's."""
    has_password = is_user_typed and ":" in (access.user or "")
    return replace(
        access,
        password=None if has_password else os.environ.get("ETCDCTL_PASSWORD") or None,
        ask_password=asked_password,
        wants_tls=not _truth("ETCDCTL_INSECURE_TRANSPORT", default=True),
        verifies=not _truth("ETCDCTL_INSECURE_SKIP_TLS_VERIFY", default=False),
        timeout_seconds=max(_seconds("ETCDCTL_COMMAND_TIMEOUT"), _seconds("ETCDCTL_DIAL_TIMEOUT")),
    )


def _truth(variable: str, *, default: bool) -> bool:
    text = os.environ.get(variable, "")
    if text and text.lower() not in _TRUTHS:
        raise click.UsageError(f"{variable} is {text!r}: expected true or false")
    return _TRUTHS.get(text.lower(), default)


def _seconds(variable: str) -> float:
    text = os.environ.get(variable, "")
    if not re.fullmatch(f"0|(?:{_PART})*", text):
        raise click.UsageError(f"{variable} is {text!r}: expected a duration such as 90s or 1m30s")
    return sum(float(number) * _UNIT_SECONDS[unit] for number, unit in re.findall(_PART, text))


def asked_password(name: str) -> str | None:
    """Returns None if there is no terminal to ask at."""
    if sys.stdin is None or not is_terminal(sys.stdin):
        return None
    return str(click.prompt(f"Password of {name} in etcd", hide_input=True, err=True))
