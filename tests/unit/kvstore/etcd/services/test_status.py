"""The status has what etcdctl 3.6 and 3.7 compute with, and the versions fit together."""

from kvstore.etcd.proto.admin import DowngradeInfo, StatusRequest
from tests.unit.kvstore.etcd.called_proxy import CalledProxy, with_proxy


def test_the_status_of_an_empty_store_has_a_size_and_the_fields_of_etcd_3_6():
    async def scenario(proxy: CalledProxy) -> None:
        status = await proxy.call("Maintenance/Status", StatusRequest())
        assert status.dbSize == status.dbSizeInUse > 0
        assert status.dbSizeQuota > status.dbSize  # although the store has no quota
        major, minor, _ = map(int, status.version.split("."))  # as Patroni reads it
        assert (major, minor) >= (3, 7) and status.storageVersion == f"{major}.{minor}.0"
        assert status.downgradeInfo == DowngradeInfo(enabled=False)

    with_proxy(scenario)
