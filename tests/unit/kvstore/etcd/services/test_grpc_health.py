"""The health service of gRPC: whoever asks for more than the whole server is told that it is not known."""

from kvstore.etcd.errors import NOT_FOUND
from kvstore.etcd.services.health import HealthCheckRequest, ServingStatus
from tests.unit.kvstore.etcd.called_proxy import CalledProxy, with_proxy

HEALTH = "/grpc.health.v1.Health"


def test_a_probe_hears_that_the_proxy_serves():
    async def scenario(proxy: CalledProxy) -> None:
        found = await proxy.call(f"{HEALTH}/Check", HealthCheckRequest())
        assert found.status == ServingStatus.SERVING
        unknown = HealthCheckRequest(service="other")
        assert await proxy.refused(f"{HEALTH}/Check", unknown) == (NOT_FOUND, "unknown service")
        for request, status in ((HealthCheckRequest(), 1), (unknown, 3)):
            stream = proxy.converse(f"{HEALTH}/Watch")
            stream.ask(request)
            assert (await stream.next()).status == status
            assert not stream.running.done()
            stream.running.cancel()

    with_proxy(scenario)
