"""How to reach an etcd and log in there: the options of a command, and the variables that etcdctl reads.

Knows the environment and the terminal, and calls nobody.
"""

from __future__ import annotations

import ipaddress
import os
import re
import sys
import urllib.request
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Final

import click

_TRUTHS: Final = {"1": True, "t": True, "true": True, "0": False, "f": False, "false": False}
_UNIT_SECONDS: Final = {"ns": 1e-9, "us": 1e-6, "µs": 1e-6, "ms": 1e-3, "s": 1, "m": 60, "h": 3600}
_PART: Final = rf"([0-9]+(?:\.[0-9]*)?|\.[0-9]+)({'|'.join(_UNIT_SECONDS)})"  # of a duration, as Go writes it


@dataclass(frozen=True, slots=True)
class Access:
    """`ca`, `certificate` and `key` are files. Without `password`, `user` is NAME or NAME:PASSWORD."""

    ca: str | None = None
    certificate: str | None = None
    key: str | None = None
    user: str | None = field(default=None, repr=False)
    password: str | None = field(default=None, repr=False)
    wants_tls: bool = False  # also for an address without a scheme, and without any file
    verifies: bool = True  # etcd's certificate
    timeout_seconds: float = 0.0

    def login(self) -> tuple[str, str | None]:
        """Returns the name, which is empty without a user, and the password if there is one."""
        if self.password is not None:
            return self.user or "", self.password
        name, colon, password = (self.user or "").partition(":")
        return name, password if colon else None


def with_variables(access: Access, *, is_user_typed: bool) -> Access:
    """Adds the variables that have no option. A password on the command line comes before the shell's."""
    has_password = is_user_typed and ":" in (access.user or "")
    return replace(
        access,
        password=None if has_password else os.environ.get("ETCDCTL_PASSWORD") or None,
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
    if sys.stdin is None or not sys.stdin.isatty():
        return None
    return str(click.prompt(f"Password of {name} in etcd", hide_input=True, err=True))


def tunnel_for(host: str) -> str | None:
    """Returns the web proxy through which etcdctl would reach this host, as `https_proxy` names it."""
    proxies = urllib.request.getproxies_environment()
    if host == "localhost" or urllib.request.proxy_bypass(host):
        return None
    with suppress(ValueError):
        address = ipaddress.ip_address(host)
        if address.is_loopback:
            return None
        for exception in proxies.get("no", "").split(","):  # unlike Python, Go takes networks here
            with suppress(ValueError):
                if address in ipaddress.ip_network(exception.strip(), strict=False):
                    return None
    return proxies.get("https")
