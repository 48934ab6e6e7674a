"""A TCP load balancer, or with one target a forwarded port. And clients that can connect to nothing else."""

import asyncio
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, Self

from kvstore.protocol.endpoints import parse_endpoint

CONNECT_SECONDS = 1.0


class Balancer:
    """Gives each connection to the next target, and knows nothing of their health. Runs in a thread."""

    def __init__(self, targets: Sequence[str], port: int = 0, host: str = "127.0.0.1") -> None:
        self._host = host
        self.targets = list(targets)  # may be replaced at any time
        self.accepted = 0
        self.delay_seconds = 0.0  # by which all answers are late; may be changed at any time
        self._writers: set[asyncio.StreamWriter] = set()
        self._tasks: set[Any] = set()
        started: Future[int] = Future()
        self._thread = threading.Thread(target=lambda: asyncio.run(self._serve(port, started)), daemon=True)
        self._thread.start()
        self.endpoint = f"tcp://{host}:{started.result(60)}"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._loop.call_soon_threadsafe(self._stop.set)
        self._thread.join()

    def cut(self) -> None:
        """Ends all connections."""
        self._loop.call_soon_threadsafe(self._cut)

    def _cut(self) -> None:
        for writer in self._writers:
            writer.transport.abort()

    async def _serve(self, port: int, started: Future[int]) -> None:
        self._loop, self._stop = asyncio.get_running_loop(), asyncio.Event()
        server = await asyncio.start_server(self._take, self._host, port)
        started.set_result(server.sockets[0].getsockname()[1])
        await self._stop.wait()
        server.close()
        while self._tasks:
            self._cut()
            await asyncio.wait(self._tasks, timeout=0.05)

    async def _take(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._tasks.add(asyncio.current_task())
        target = parse_endpoint(self.targets[self.accepted % len(self.targets)])
        self.accepted += 1
        writers = [writer]
        with suppress(OSError):
            connecting = asyncio.open_connection(target.host.strip("[]"), target.port)
            far_reader, far_writer = await asyncio.wait_for(connecting, CONNECT_SECONDS)
            writers.append(far_writer)
            self._writers.update(writers)
            await asyncio.gather(_pass(reader, far_writer), self._pass_late(far_reader, writer))
        for each in writers:
            each.transport.abort()
        self._writers.difference_update(writers)
        self._tasks.discard(asyncio.current_task())

    async def _pass_late(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Passes answers on in their order. Without a delay, none is read before the last one has left."""
        line: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue()

        async def deliver() -> None:
            while (item := await line.get())[1]:
                await asyncio.sleep(item[0] - self._loop.time())
                with suppress(OSError):
                    if not writer.is_closing():
                        writer.write(item[1])
                        await writer.drain()
                line.task_done()

        delivering = asyncio.create_task(deliver())
        with suppress(OSError):
            while not writer.is_closing() and (taken := await reader.read(1 << 16)):
                line.put_nowait((self._loop.time() + self.delay_seconds, taken))
                if not self.delay_seconds:
                    await line.join()
        line.put_nowait((0.0, b""))
        await delivering
        writer.close()


async def _pass(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with suppress(OSError):
        while taken := await reader.read(1 << 16):
            writer.write(taken)
            await writer.drain()
    writer.close()


def confine(client: Any, instead: Callable[[str], str]) -> Any:
    """Makes a new client connect to `instead(endpoint)` for each endpoint that it was not given."""
    connections, own = client._engine.wire, client._engine.core.links.configured

    def redirected(open_: Callable[[int, str], None]) -> Callable[[int, str], None]:
        return lambda number, endpoint: open_(number, endpoint if endpoint in own else instead(endpoint))

    connections.open = redirected(connections.open)
    connections.open_subscriber = redirected(connections.open_subscriber)
    return client
