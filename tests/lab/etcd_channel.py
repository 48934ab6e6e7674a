"""gRPC to the proxies, by the rules of etcd's Go client: where a call goes, and what is repeated.

Knows grpcio and the messages of etcd. Calls go round robin to the proxies that are connected, and wait for
one if there is none. A call that only reads is repeated while the answer is UNAVAILABLE, and so are the grant
and the revocation of a lease. No other write is ever repeated. A status becomes the error of Assent's library
that promises the same, so that one judge serves both.
"""

import asyncio
import time
from collections.abc import Sequence
from functools import partial
from typing import Any, Final

import grpc

from kvstore import errors
from kvstore.etcd.proto.codec import decode, encode
from tests.lab.faces import TIMEOUT_SECONDS

AGAIN_SECONDS: Final = 0.05
OPTIONS: Final = {
    "grpc.lb_policy_name": "round_robin",
    "grpc.enable_retries": 0,
    "grpc.enable_http_proxy": 0,
    "grpc.use_local_subchannel_pool": 1,  # a channel has connections of its own
    "grpc.max_reconnect_backoff_ms": 1000,
    "grpc.keepalive_time_ms": 10_000,
    "grpc.keepalive_timeout_ms": 10_000,
}
Code = grpc.StatusCode
_WRITE_FAILED: Final = "Internal error from Core"  # of grpcio itself, if a stream has ended as it writes
_BY_TEXT: Final = {
    "etcdserver: no leader": errors.NoLeader,
    "etcdserver: too many requests": errors.Overloaded,
    "etcdserver: mvcc: database space exceeded": errors.SpaceExceeded,
    "etcdserver: requested lease not found": errors.LeaseNotFound,
    "mutex: session is expired": errors.LeaseNotFound,
}


class StrangeAnswer(errors.MaybeApplied):
    """A proxy has said something that no fault explains."""


def error_of(status: grpc.aio.AioRpcError) -> errors.AssentError:
    text = status.details() or ""
    if text in _BY_TEXT:
        return _BY_TEXT[text](text)
    if status.code() in (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED) or text == _WRITE_FAILED:
        return errors.OutcomeUnknown(text)
    return StrangeAnswer(f"{status.code().name}: {text}")


class Channel:
    """The connections of one client. With `requires_leader`, all its calls and streams say so."""

    def __init__(self, proxies: Sequence[str], *, requires_leader: bool) -> None:
        self._channel = grpc.aio.insecure_channel(f"ipv4:{','.join(proxies)}", list(OPTIONS.items()))
        self.metadata = (("hasleader", "true"),) if requires_leader else ()

    async def call(
        self, path: str, request: Any, answer: type, *, may_repeat: bool, seconds: float = TIMEOUT_SECONDS
    ) -> Any:
        method = self._channel.unary_unary(path, encode, partial(decode, answer))
        until = time.monotonic() + seconds
        while True:
            try:
                left = until - time.monotonic()
                return await method(request, timeout=left, metadata=self.metadata, wait_for_ready=True)
            except grpc.aio.AioRpcError as status:
                if not may_repeat or status.code() != Code.UNAVAILABLE:
                    raise error_of(status) from None
            await asyncio.sleep(AGAIN_SECONDS)

    def stream(self, path: str, answer: type) -> Stream:
        method = self._channel.stream_stream(path, encode, partial(decode, answer))
        return Stream(method, self.metadata)

    async def is_served(self) -> bool:
        """Tells whether a proxy answers a call for which it needs no node."""
        try:
            await self._channel.unary_unary("/lab.Nobody/Nothing")(b"", timeout=TIMEOUT_SECONDS)
        except grpc.aio.AioRpcError as status:
            return bool(status.code() == Code.UNIMPLEMENTED)
        return True

    async def close(self) -> None:
        await self._channel.close()


class Stream:
    """Requests and responses at one proxy, in a `with` block."""

    def __init__(self, method: Any, metadata: Any) -> None:
        self._requests: asyncio.Queue[Any] = asyncio.Queue()
        self._call = method(self._all_requests(), metadata=metadata, wait_for_ready=True)

    async def _all_requests(self) -> Any:
        while (request := await self._requests.get()) is not None:
            yield request

    def send(self, request: Any) -> None:
        self._requests.put_nowait(request)

    async def receive(self) -> Any:
        """Returns the next response, or raises why there is none."""
        try:
            response = await self._call.read()
        except grpc.aio.AioRpcError as status:
            raise error_of(status) from None
        except asyncio.CancelledError:
            task = asyncio.current_task()
            if task is None or task.cancelling():
                raise
            raise errors.OutcomeUnknown("the stream broke") from None  # grpcio cancels it if a write fails
        if response is grpc.aio.EOF:
            raise StrangeAnswer("the proxy has ended a stream without an error")
        return response

    def __enter__(self) -> Stream:
        return self

    def __exit__(self, *_: object) -> None:
        self._requests.put_nowait(None)
        self._call.cancel()
