"""Creates watches at a proxy, writes keys for them, and reads their events."""

from typing import Any

from kvstore.etcd.proto.messages import PutRequest, WatchCreateRequest, WatchRequest, WatchResponse
from tests.unit.kvstore.etcd.called_proxy import CalledProxy, Conversation


def create(stream: Conversation, **fields: Any) -> None:
    stream.ask(WatchRequest(create_request=WatchCreateRequest(**fields)))


async def created(stream: Conversation, **fields: Any) -> WatchResponse:
    create(stream, **fields)
    answer: WatchResponse = await stream.next()
    assert answer.created
    return answer


async def put(proxy: CalledProxy, key: bytes, value: bytes = b"") -> int:
    revision: int = (await proxy.call("KV/Put", PutRequest(key=key, value=value))).header.revision
    return revision


def shown(answer: WatchResponse) -> tuple[int, int, list[str]]:
    """Id, revision of the header, and events such as "put a@3"."""
    events = [
        f"{each.type.name.lower()} {each.kv.key.decode()}@{each.kv.mod_revision}"
        for each in answer.events
        if each.kv is not None
    ]
    assert answer.header is not None
    return answer.watch_id, answer.header.revision, events


async def revisions_until(stream, last):
    found = []
    while not found or found[-1] < last:
        found += [event.kv.mod_revision for event in (await stream.next()).events]
    return found
