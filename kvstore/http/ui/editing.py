"""Changes of one key. Each names the revision that its author saw, and is written only on top of that one."""

from base64 import b64decode
from functools import partial
from typing import Final

from kvstore.client import AsyncClient, Compare, KeyValue, Operation
from kvstore.client.locks.contenders import lock_of
from kvstore.http.ui.answers import Action, Found, Given, Refusal, text_of
from kvstore.http.ui.lease_listing import Reading
from kvstore.http.ui.past_reader import PastReader
from kvstore.http.ui.store_as_json import shown_record
from kvstore.http.ui.syntax import check_syntax

BY_HAND: Final = "by hand, in the web UI"
_READING: Final[Reading] = {"consistency": "linearizable", "timeout_seconds": 2.0}


def editing_actions(client: AsyncClient) -> dict[str, Action]:
    async def put(given: Given) -> Found:
        is_encoded = given.has("base64")
        value = b64decode(given.data("base64"), validate=True) if is_encoded else given.data("value")
        return await _write(client, value, given)

    return {"keys/check": check_syntax, "keys/put": put, "keys/delete": partial(_write, client, None)}


async def _write(client: AsyncClient, value: bytes | None, given: Given) -> Found:
    """Puts a value, or deletes the key for None."""
    key, revision, message = given.data("key"), given.get("revision", int), given.get("message", str, "")
    now = await client.get(key)
    if revision != (now.mod_revision if now else 0):
        raise await _conflict(client, now, value, revision)
    if now is None and value is None:
        raise Refusal(404, "gone", "the key does not exist")
    if now is not None and now.lease:
        _check_leased(now, is_forced=given.get("force", bool, False))
        message = message or BY_HAND  # nothing else tells this change from the routine of a program
    keeps_lease = now is not None and not given.get("ends_ttl", bool, False)
    write = Operation.delete(key) if value is None else Operation.put(key, value, ignore_lease=keeps_lease)
    unchanged = Compare.is_unchanged(now) if now else Compare.is_absent(key)
    result = await client.txn().when(unchanged).then(write).commit(message=message)
    if not result:
        raise await _conflict(client, await client.get(key), value, revision)
    return {"revision": result.revision}


def _check_leased(record: KeyValue, *, is_forced: bool) -> None:
    if lock := text_of(lock_of(record.key, record.lease)):
        text = f"this key holds or awaits the lock {lock}, and cannot be edited: free the lock"
        raise Refusal(409, "lock", text, lock=lock)
    if not is_forced:
        text = "this key belongs to a lease: a running program has put it there, and may rely on it"
        raise Refusal(409, "leased", text, lease=str(record.lease))


async def _conflict(client: AsyncClient, theirs: KeyValue | None, value: bytes | None, seen: int) -> Refusal:
    done = "deleted" if theirs is None else "changed" if seen else "created"
    return Refusal(
        409,
        "conflict",
        f"somebody else has {done} this key, so nothing was written",
        theirs=theirs and await shown_record(PastReader(client, _READING), theirs, is_whole=True),
        yours=None if value is None else text_of(value),
    )
