"""The health service of gRPC: whoever asks for more than the whole server is told that it is not known."""

from __future__ import annotations

from kvstore.etcd.errors import NOT_FOUND
from kvstore.etcd.services.health import HealthCheckRequest, ServingStatus
from tests.kvstore.etcd.called_front import CalledFront, with_front

HEALTH = "/grpc.health.v1.Health"


def test_a_probe_hears_that_the_front_serves():
    async def scenario(front: CalledFront) -> None:
        found = await front.call(f"{HEALTH}/Check", HealthCheckRequest())
        assert found.status == ServingStatus.SERVING
        unknown = HealthCheckRequest(service="other")
        assert await front.refused(f"{HEALTH}/Check", unknown) == (NOT_FOUND, "unknown service")
        for request, status in ((HealthCheckRequest(), 1), (unknown, 3)):
            stream = front.converse(f"{HEALTH}/Watch")
            stream.ask(request)
            assert (await stream.next()).status == status
            assert not stream.running.done()
            stream.running.cancel()

    with_front(scenario)
