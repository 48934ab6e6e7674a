"""A proxy before a cluster in this process, whose methods are called without a server."""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from typing import Any

from kvstore.client import AsyncClient
from kvstore.etcd.errors import refusal_of
from kvstore.etcd.method import Caller, LongAnswer
from kvstore.etcd.proto.codec import decode
from kvstore.etcd.proto.messages import Message
from kvstore.etcd.proxy import Proxy
from kvstore.etcd.services.table import BY_PATH
from tests.unit.kvstore.client.fake_server import FakeCluster

WAIT_SECONDS = 10.0
HANG_SECONDS = 600.0  # some scenarios trace each allocation, which takes over a minute on a slow machine
CLUSTER_ID = 0xC1


class Conversation:
    """One stream, as its client sees it."""

    def __init__(self, proxy: Proxy, path: str, caller: Caller) -> None:
        method = BY_PATH[path]
        self._kind = method.response
        self.answers: asyncio.Queue[Any] = asyncio.Queue()
        self.can_read = asyncio.Event()  # whether the client reads
        self.can_read.set()
        self.has_answered = False  # also if the client has not read it
        self._requests: asyncio.Queue[Message | None] = asyncio.Queue()
        self.running = asyncio.ensure_future(proxy.converse(method, self._read(), self._send, caller))

    async def refusal(self) -> tuple[int, str]:
        """The code and the text with which the stream ends."""
        await asyncio.wait([self.running], timeout=3 * WAIT_SECONDS)
        refusal = refusal_of(self.running.exception())
        return refusal.code, refusal.text

    async def _read(self) -> AsyncGenerator[Message]:
        while (request := await self._requests.get()) is not None:
            yield request

    async def _send(self, answer: Message | bytes) -> None:
        self.has_answered = True
        await self.can_read.wait()
        self.answers.put_nowait(decode(self._kind, answer) if isinstance(answer, bytes) else answer)
        await asyncio.sleep(0)  # others that send on this stream have their turn

    def ask(self, request: Message | None) -> None:
        """None: the client has no more to say."""
        self._requests.put_nowait(request)

    async def next(self) -> Any:
        return await asyncio.wait_for(self.answers.get(), WAIT_SECONDS)


def whole_path(path: str) -> str:
    """Most calls stand in one package of etcd's: there, KV/Put is enough."""
    return path if path.startswith("/") else f"/etcdserverpb.{path}"


class CalledProxy:
    """Calls methods by their path."""

    def __init__(self, proxy: Proxy, cluster: FakeCluster) -> None:
        self.proxy = proxy
        self.cluster = cluster
        self.headers: dict[str, str] = {}
        self.certified_name = ""  # in the caller's certificate
        self.other_name = ""  # its last common name

    def _caller(self, timeout_seconds: float | None = None) -> Caller:
        return Caller(timeout_seconds, self.headers, self.certified_name, "192.0.2.1:5", self.other_name)

    async def call(self, path: str, request: Message, timeout_seconds: float | None = None) -> Any:
        method = BY_PATH[whole_path(path)]
        answer = await self.proxy.answer(method, request, self._caller(timeout_seconds))
        if isinstance(answer, LongAnswer):
            size, answer = answer.size, [part async for part in answer.parts]
            assert sum(map(len, answer)) == size
        answer = b"".join(answer) if isinstance(answer, list) else answer  # a long one comes in parts
        return decode(method.response, answer) if isinstance(answer, bytes) else answer

    async def refused(
        self, path: str, request: Message, timeout_seconds: float | None = None
    ) -> tuple[int, str]:
        """The code and the text of a call that has to fail."""
        try:
            answer = await self.call(path, request, timeout_seconds)
        except Exception as error:
            refusal = refusal_of(error)
            return refusal.code, refusal.text
        raise AssertionError(f"{answer} is no refusal")

    def converse(self, path: str) -> Conversation:
        return Conversation(self.proxy, whole_path(path), self._caller())


def with_proxy(scenario: Callable[[CalledProxy], Awaitable[None]], nodes: int = 1) -> None:
    async def main() -> None:
        async with asyncio.timeout(HANG_SECONDS), AsyncClient(cluster.endpoints) as client:
            proxy = Proxy(client)
            await proxy.start()
            try:
                await scenario(CalledProxy(proxy, cluster))
            finally:
                await proxy.close()

    with FakeCluster(nodes) as cluster:
        for node in cluster.nodes.values():
            node.cluster_id = f"{CLUSTER_ID:016x}"
        asyncio.run(main())


def count_values(called: CalledProxy, monkeypatch) -> list[int]:
    """Returns a list that gets the number of values in each page that comes from the cluster."""
    ask, counts = called.proxy.ask_page, []

    async def counting(call, caller):
        page = await ask(call, caller)
        counts.append(sum(bool(item.value) for item in page.items))
        return page

    monkeypatch.setattr(called.proxy, "ask_page", counting)
    return counts
