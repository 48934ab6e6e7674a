"""What probes are told: `/health` and `/readyz`, with the queries that etcd knows."""

from kvstore.etcd.proto.admin import AlarmType
from kvstore.etcd.server import health
from kvstore.etcd.server.server import Server
from kvstore.process.listen import bind
from tests.unit.kvstore.etcd.called_proxy import CalledProxy, with_proxy
from tests.unit.kvstore.etcd.real_server import status_of

PATHS = (
    "/health",
    "/health?exclude=NOSPACE",
    "/health?exclude=NOSPACE&serializable=true",
    "/readyz",
    "/readyz?exclude=linearizable_read",
    "/livez",
)
SINGLE_CHECKS = (
    "/readyz/data_corruption",
    "/readyz/linearizable_read",
    "/readyz/serializable_read",
    "/readyz/non_learner",
    "/livez/serializable_read",
    "/readyz/other",
)


def test_alarms_and_a_missing_leader_count_unless_the_query_excludes_them(monkeypatch):
    monkeypatch.setattr(health, "HEALTH_SECONDS", 30.0)

    async def scenario(proxy: CalledProxy) -> None:
        async def statuses(paths: tuple[str, ...] = PATHS) -> list[int]:
            return [await status_of(port, path) for path in paths]

        [listener] = bind("127.0.0.1", 0)
        server, port = Server(proxy.proxy, listener), listener.getsockname()[1]
        await server.start()
        assert await statuses() == [200] * 6
        await proxy.proxy.alarms.activate((1, AlarmType.NOSPACE))
        assert await statuses() == [503, 200, 200, 200, 200, 200]
        await proxy.proxy.alarms.activate((1, AlarmType.CORRUPT))
        assert await statuses() == [503, 503, 503, 503, 503, 200]
        assert await statuses(SINGLE_CHECKS) == [503, 200, 200, 200, 200, 404]
        await proxy.proxy.alarms.deactivate((1, AlarmType.CORRUPT))
        proxy.cluster.lead(None)
        assert [await status_of(port, path) for path in (PATHS[2], *PATHS[4:])] == [200] * 3
        assert await statuses(SINGLE_CHECKS[2:]) == [200, 200, 200, 404]
        monkeypatch.setattr(health, "HEALTH_SECONDS", 0.1)
        assert await statuses(SINGLE_CHECKS[1:2]) == [503]
        assert [await status_of(port, path) for path in (PATHS[1], PATHS[3])] == [503] * 2
        await server.stop()

    with_proxy(scenario)


def test_a_verbose_probe_names_the_checks_that_were_not_excluded():
    assert health.praise("/readyz", "") == "ok"
    told = health.praise("/readyz", "verbose&exclude=non_learner&exclude=data_corruption")
    assert told == "[+]serializable_read ok\n[+]linearizable_read ok\nok"
