"""Why a front is not well, for `/health` and `/readyz`. Their queries mean what they mean in etcd."""

from __future__ import annotations

import asyncio
from typing import Final
from urllib.parse import parse_qs

from kvstore import client as assent
from kvstore.etcd.contact import revision_call
from kvstore.etcd.errors import NO_LEADER, refusal_of
from kvstore.etcd.front import Front
from kvstore.etcd.proto.admin import AlarmType
from kvstore.etcd.services.maintenance import alarms_of

HEALTH_SECONDS: Final = 2.0


async def illness(front: Front, path: str, query: str) -> str:
    """Returns the reason, or an empty string if all is well."""
    asked = parse_qs(query)
    excluded = set(asked.get("exclude", ()))
    if path == "/health":
        is_local = asked.get("serializable") == ["true"]
        harmful = {AlarmType.NOSPACE, AlarmType.CORRUPT}
    else:  # a store that is full still serves
        is_local = "linearizable_read" in excluded
        harmful = set() if "data_corruption" in excluded else {AlarmType.CORRUPT}
    try:
        async with asyncio.timeout(HEALTH_SECONDS):
            await front.client.lowlevel.ask(
                revision_call("local" if is_local else "linearizable"), HEALTH_SECONDS
            )
            status = await front.client.status(timeout_seconds=HEALTH_SECONDS)
    except TimeoutError:
        return NO_LEADER[1]
    except assent.AssentError as error:
        return refusal_of(error).text
    for alarm in alarms_of(front, status):
        if alarm.alarm in harmful and alarm.alarm.name not in excluded:
            return f"ALARM {alarm.alarm.name}"
    return ""
