"""gRPC's standard health service, which Kubernetes probes and load balancers call.

As in etcd, it reports that this program is serving, not the health of the cluster: for that, use `/health`.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from enum import IntEnum
from typing import Final

from kvstore.etcd.errors import NOT_FOUND, Refusal
from kvstore.etcd.method import Caller, Method
from kvstore.etcd.proto.fields import STRING, Message, field
from kvstore.etcd.proxy import Proxy


class ServingStatus(IntEnum):
    UNKNOWN = 0
    SERVING = 1
    NOT_SERVING = 2
    SERVICE_UNKNOWN = 3


class HealthCheckRequest(Message):
    service: str = field(1, STRING)  # empty means all services


class HealthCheckResponse(Message):
    status: ServingStatus = field(1, ServingStatus)


async def check(proxy: Proxy, request: HealthCheckRequest, caller: Caller) -> HealthCheckResponse:
    if request.service:
        raise Refusal(NOT_FOUND, "unknown service")
    return HealthCheckResponse(status=ServingStatus.SERVING)


async def watch(
    proxy: Proxy,
    requests: AsyncIterator[HealthCheckRequest],
    send: Callable[[HealthCheckResponse], Awaitable[None]],
    caller: Caller,
) -> None:
    """The status stays the same until the stream ends."""
    request = await anext(requests)
    status = ServingStatus.SERVICE_UNKNOWN if request.service else ServingStatus.SERVING
    await send(HealthCheckResponse(status=status))
    await asyncio.Event().wait()


METHODS: Final = (
    Method(
        "/grpc.health.v1.Health/Check",
        "",
        HealthCheckRequest,
        HealthCheckResponse,
        check,
        is_open=True,
        needs_cluster=False,
    ),
    Method(
        "/grpc.health.v1.Health/Watch",
        "",
        HealthCheckRequest,
        HealthCheckResponse,
        converse=watch,
        is_open=True,
        needs_cluster=False,
    ),
)
