"""Alarms that etcd clients have activated. Each is stored as a key in the cluster, so all proxies see it.

As in etcd, NOSPACE then refuses writes that would grow the store, and CORRUPT refuses all changes. The
cluster's own alarms are not handled here: its nodes refuse writes themselves.
"""

import asyncio
from contextlib import suppress
from typing import Any, Final

from kvstore import client as assent
from kvstore.etcd.errors import CORRUPT, NO_SPACE, Refusal
from kvstore.etcd.proto.admin import AlarmType
from kvstore.etcd.proto.messages import (
    CompactionRequest,
    DeleteRangeRequest,
    LeaseGrantRequest,
    LeaseRevokeRequest,
    PutRequest,
    TxnRequest,
)

PREFIX: Final = b"etcd/alarm/"  # followed by the member's number in 16 hex digits, a slash and the type
MAX_ALARMS: Final = 1000

_CHANGES: Final = (
    PutRequest,
    TxnRequest,
    LeaseGrantRequest,
    DeleteRangeRequest,
    CompactionRequest,
    LeaseRevokeRequest,
)

Alarm = tuple[int, AlarmType]
"""The number of a member, and the type of its alarm."""


class Alarms:
    """Owned by the proxy."""

    def __init__(self, client: assent.AsyncClient) -> None:
        self.active: frozenset[Alarm] = frozenset()
        self._client = client
        self._revision = 0  # of the store, when `active` was read

    async def follow(self, answered: asyncio.Event) -> None:
        """Keeps `active` up to date. Ends only if this proxy has no right to read these keys.

        `answered` is set twice a second, when the client has learned the cluster's revision. The keys are not
        watched, because a node with a watcher applies each entry at once, and not in batches."""
        while True:
            answered.clear()
            try:
                if self._client.lowlevel.revision > self._revision:
                    await self.read()
            except assent.PermissionDenied:
                return
            except assent.AssentError:
                pass
            await answered.wait()

    async def read(self) -> None:
        found = await self._client.prefix(PREFIX, keys_only=True, limit=MAX_ALARMS)
        if found.revision >= self._revision:  # two reads may be under way
            self._revision = found.revision
            self.active = frozenset(filter(None, (_alarm_at(item.key) for item in found.items)))

    async def activate(self, alarm: Alarm) -> None:
        if len(self.active) < MAX_ALARMS:
            await self._client.put(_key_of(alarm), b"")
            await self.read()

    async def deactivate(self, alarm: Alarm) -> bool:
        """Returns whether the alarm was active."""
        deleted = (await self._client.delete(_key_of(alarm))).deleted
        await self.read()
        return deleted > 0

    def check(self, request: Any) -> None:
        """Raises Refusal for a change that an alarm forbids."""
        kinds = {kind for _, kind in self.active}
        if AlarmType.CORRUPT in kinds and isinstance(request, _CHANGES):
            raise Refusal(*CORRUPT)
        if AlarmType.NOSPACE in kinds and _grows(request):
            raise Refusal(*NO_SPACE)


def _grows(request: Any) -> bool:
    if isinstance(request, TxnRequest):
        operations = [*request.success, *request.failure]
        return any(each.request_put is not None or _grows(each.request_txn) for each in operations)
    return isinstance(request, PutRequest | LeaseGrantRequest)


def _key_of(alarm: Alarm) -> bytes:
    number, kind = alarm
    return b"%b%016x/%b" % (PREFIX, number, kind.name.encode())


def _alarm_at(key: bytes) -> Alarm | None:
    number, _, kind = key.removeprefix(PREFIX).decode("ascii", "replace").partition("/")
    with suppress(ValueError, KeyError):
        return int(number, 16), AlarmType[kind]
    return None
