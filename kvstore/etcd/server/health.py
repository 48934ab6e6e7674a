"""Why a proxy is not well, for `/health`, `/livez` and `/readyz`. Their queries mean the same as in etcd."""

import asyncio
from typing import Final
from urllib.parse import parse_qs

from kvstore import client as assent
from kvstore.etcd.contact import revision_call
from kvstore.etcd.errors import NO_LEADER, refusal_of
from kvstore.etcd.proto.admin import AlarmType
from kvstore.etcd.proxy import Proxy
from kvstore.etcd.services.maintenance import alarms_of

HEALTH_SECONDS: Final = 2.0

_READY: Final = ("data_corruption", "serializable_read", "linearizable_read", "non_learner")
# etcd's names for the checks of each path. A proxy also serves beside a learner, and no restart of a proxy
# repairs a node. So `non_learner` and the check of `/livez` always pass.
CHECKS: Final = {
    "/livez": ("serializable_read",),
    "/livez/serializable_read": ("serializable_read",),
    "/readyz": _READY,
    **{f"/readyz/{name}": (name,) for name in _READY},
}


def _checks(path: str, query: str) -> list[str]:
    excluded = parse_qs(query).get("exclude", ())
    return [name for name in CHECKS[path] if name not in excluded]


def praise(path: str, query: str) -> str:
    """Returns the text for a path of CHECKS if all is well."""
    is_verbose = "verbose" in parse_qs(query, keep_blank_values=True)
    return "".join(f"[+]{name} ok\n" for name in _checks(path, query) if is_verbose) + "ok"


async def illness(proxy: Proxy, path: str, query: str) -> str:
    """Returns the reason, or an empty string if all is well."""
    if path.startswith("/livez") or path == "/readyz/non_learner":
        return ""
    asked = parse_qs(query)
    excluded = set(asked.get("exclude", ()))
    if path == "/health":
        is_local = asked.get("serializable") == ["true"]
        harmful = {AlarmType.NOSPACE, AlarmType.CORRUPT}
    else:  # a store that is full still serves
        checks = _checks(path, query)
        is_local = "linearizable_read" not in checks
        harmful = {AlarmType.CORRUPT} if "data_corruption" in checks else set()
    try:
        async with asyncio.timeout(HEALTH_SECONDS):
            await proxy.client.lowlevel.ask(
                revision_call("local" if is_local else "linearizable"), HEALTH_SECONDS
            )
            status = await proxy.client.status(timeout_seconds=HEALTH_SECONDS)
    except TimeoutError:
        return NO_LEADER[1]
    except assent.AssentError as error:
        return refusal_of(error).text
    for alarm in alarms_of(proxy, status):
        if alarm.alarm in harmful and alarm.alarm.name not in excluded:
            return f"ALARM {alarm.alarm.name}"
    return ""
