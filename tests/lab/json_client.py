"""A client that speaks JSON to any node, and the worker that uses it.

It sends nothing twice. Every error but `outcome_unknown` is written down as not applied, which the judge
then checks.
"""

import asyncio
import json
from itertools import count
from types import SimpleNamespace

import zmq
import zmq.asyncio

from kvstore.client import KeyValue
from kvstore.errors import NoLeader, OutcomeUnknown, SpaceExceeded, Unreachable
from tests.lab.faces import TIMEOUT_SECONDS
from tests.lab.workers import Writer

FINAL = {"outcome_unknown": OutcomeUnknown, "space_exceeded": SpaceExceeded}  # any other is a defect


class JsonFace:
    """Has one DEALER for each node, which its workers share, and the few methods that they call."""

    is_etcd, is_json = False, True

    def __init__(self, endpoints, random):
        self._random = random
        self._context = zmq.asyncio.Context()
        self._ids, self._open = count(), {}
        self._sockets = [self._context.socket(zmq.DEALER) for _ in endpoints]
        for socket, endpoint in zip(self._sockets, endpoints):
            socket.immediate = True
            socket.connect(endpoint)
        self._readers = [asyncio.create_task(self._read(socket)) for socket in self._sockets]

    async def _read(self, socket):
        while True:
            answer = json.loads(await socket.recv())
            waiting = self._open.pop(answer["id"])  # a second answer raises
            if not waiting.cancelled():
                waiting.set_result(answer)

    async def _request(self, op, **fields):
        for reader in filter(asyncio.Task.done, self._readers):
            reader.result()
        waiting = self._open[number := next(self._ids)] = asyncio.Future()
        text = json.dumps({"op": op, "id": number, **fields}, default=bytes.decode)
        try:
            await self._random.choice(self._sockets).send(text.encode(), zmq.DONTWAIT)
            answer = await asyncio.wait_for(waiting, TIMEOUT_SECONDS)
        except zmq.Again:
            raise Unreachable("not connected") from None
        except TimeoutError:
            raise OutcomeUnknown("no answer") from None
        if answer["ok"]:
            return answer
        if answer["retry"]:
            raise (NoLeader if answer["error"] == "no_leader" else Unreachable)(answer["message"])
        raise FINAL[answer["error"]](answer["message"])

    async def ask(self, call):
        return await call(self)

    async def put(self, key, value):
        return SimpleNamespace(**await self._request("put", key=key, value=value))

    async def delete(self, key):
        return SimpleNamespace(**await self._request("delete", key=key))

    async def get(self, key):
        answer = await self._request("get", key=key)
        return None if answer["value"] is None else _record(answer)

    async def prefix(self, prefix):
        answer = await self._request("list", prefix=prefix)
        return SimpleNamespace(revision=answer["revision"], items=[*map(_record, answer["items"])])

    def close(self):
        for reader in self._readers:
            reader.cancel()
        self._context.destroy(0)


def _record(fields):
    numbers = (fields[name] for name in ("create_revision", "mod_revision", "version", "lease"))
    return KeyValue(fields["key"].encode(), fields["value"].encode(), *numbers)


class JsonWriter(Writer):
    def _ways(self):
        return {self._put: 4, self._tally: 2, self._delete: 1, self._get: 3, self._list: 1}
