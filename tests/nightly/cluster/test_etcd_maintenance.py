"""Members and maintenance as a client of etcd sees them, with the nodes of a real cluster."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from hashlib import sha256
from pathlib import Path
from typing import Any

import pytest

from kvstore.backup.backup_file import reading
from kvstore.client import AsyncClient
from kvstore.etcd.errors import FAILED_PRECONDITION, NOT_FOUND, Refusal
from kvstore.etcd.method import Caller
from kvstore.etcd.proto.admin import AlarmAction, AlarmMember, AlarmType, SnapshotResponse
from kvstore.etcd.proxy import VERSION, Proxy, member_number
from kvstore.etcd.server import metrics
from kvstore.etcd.services.table import BY_PATH
from tests.harness.process_cluster import ProcessCluster
from tests.system.cluster.growing import GrowingCluster

SECONDS = 60.0
HEARD_SECONDS = 15.0
QUOTA_MIB = 1


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    flags = ["--quota-mib", str(QUOTA_MIB)]
    with ProcessCluster(tmp_path_factory.mktemp("nodes"), 3, arguments=flags) as started:
        yield started


def with_proxy(
    cluster: ProcessCluster, scenario: Callable[[Proxy], Awaitable[None]], node: str = "n1"
) -> None:
    async def main() -> None:
        async with asyncio.timeout(SECONDS), AsyncClient(cluster.endpoints, timeout_seconds=20) as client:
            proxy = Proxy(client, node, f"http://{node}:2379")
            await proxy.start()
            try:
                await scenario(proxy)
            finally:
                await proxy.close()

    asyncio.run(main())


async def call(proxy: Proxy, path: str, **fields: Any) -> Any:
    method = BY_PATH[f"/etcdserverpb.{path}"]
    return await proxy.answer(method, method.request(**fields), Caller(timeout_seconds=20))


async def refused(proxy: Proxy, path: str, **fields: Any) -> tuple[int, str]:
    with pytest.raises(Refusal) as caught:
        await call(proxy, path, **fields)
    return caught.value.code, caught.value.text


def test_status_and_list_name_the_same_members(cluster: ProcessCluster) -> None:
    async def scenario(proxy: Proxy) -> None:
        status = await call(proxy, "Maintenance/Status")
        assert status.version == VERSION and status.errors == [] and not status.isLearner
        assert status.leader == member_number(cluster.wait_for_leader())
        assert status.raftAppliedIndex > 0 and status.raftTerm > 0
        assert status.dbSizeQuota == QUOTA_MIB << 20
        for is_linearizable in (False, True):
            listed = await call(proxy, "Cluster/MemberList", linearizable=is_linearizable)
            assert {member.ID: member.name for member in listed.members} == {
                member_number(name): name for name in cluster.names
            }
            assert {member.name: member.peerURLs for member in listed.members} == {
                name: [endpoint.replace("tcp", "http")] for name, endpoint in cluster.peer_endpoints.items()
            }
            urls = {member.name: member.clientURLs for member in listed.members}
            assert urls == {"n1": ["http://n1:2379"], "n2": [], "n3": []}

    cluster.wait_for_leader()
    for name in cluster.names:
        cluster.wait_until_caught_up(name)
    with_proxy(cluster, scenario)


def test_a_status_is_that_of_the_node_beside_the_proxy(cluster: ProcessCluster) -> None:
    async def scenario(proxy: Proxy) -> None:
        leader = cluster.wait_for_leader()
        assert proxy.member_id == member_number("n2")
        target = next(name for name in cluster.names if name != leader)
        moved = await refused(proxy, "Maintenance/MoveLeader", targetID=7)
        assert moved == (FAILED_PRECONDITION, "etcdserver: bad leader transferee")
        await call(proxy, "Maintenance/MoveLeader", targetID=member_number(target))
        while (await call(proxy, "Maintenance/Status")).leader != member_number(target):
            await asyncio.sleep(0.02)

    with_proxy(cluster, scenario, "n2")


def test_each_proxy_computes_the_same_hash_of_a_revision(cluster: ProcessCluster) -> None:
    hashes: list[int] = []
    revisions: list[int] = []

    async def scenario(proxy: Proxy) -> None:
        put = await proxy.client.put("/hashed", str(len(hashes)))
        revisions.append(put.revision)
        found = await call(proxy, "Maintenance/HashKV", revision=revisions[0])
        hashes.append(found.hash)
        now = await call(proxy, "Maintenance/HashKV")
        assert (found.hash_revision, now.hash_revision) == (revisions[0], put.revision)
        assert (now.hash == found.hash) is (len(hashes) == 1)
        assert now.hash == (await call(proxy, "Maintenance/Hash")).hash

    with_proxy(cluster, scenario, "n1")
    with_proxy(cluster, scenario, "n3")
    assert hashes[0] == hashes[1] != 0


def test_a_saved_snapshot_has_the_checksum_that_clients_look_for_and_can_be_restored(
    cluster: ProcessCluster, tmp_path: Path
) -> None:
    parts: list[SnapshotResponse] = []

    async def send(part: SnapshotResponse) -> None:
        parts.append(part)

    async def scenario(proxy: Proxy) -> None:
        await proxy.client.put("/large", bytes(100_000))
        method = BY_PATH["/etcdserverpb.Maintenance/Snapshot"]
        await proxy.converse(method, _nothing(), send, Caller())
        await proxy.client.delete("/large")

    with_proxy(cluster, scenario)
    *blobs, checksum = [part.blob for part in parts]
    content = b"".join(blobs)
    assert sha256(content).digest() == checksum and len(content) % 512 == 0
    assert max(map(len, blobs)) <= 32 << 10
    assert [part.remaining_bytes for part in parts[-2:]] == [0, 0]
    assert parts[0].remaining_bytes == len(content) - len(blobs[0])
    file = tmp_path / "saved.db"
    file.write_bytes(content + checksum)
    with reading(file) as reader:
        assert reader.meta.size_bytes > 100_000


async def _nothing() -> Any:
    return
    yield


def test_a_store_above_its_quota_is_an_alarm_that_ends_with_its_cause(cluster: ProcessCluster) -> None:
    async def scenario(proxy: Proxy) -> None:
        for number in range(2):
            await proxy.client.put(f"/full/{number}", bytes(QUOTA_MIB << 19) + b"1")
        own = AlarmMember(memberID=proxy.member_id, alarm=AlarmType.NOSPACE)
        while (await call(proxy, "Maintenance/Alarm")).alarms != [own]:
            await asyncio.sleep(0.02)
        status = await call(proxy, "Maintenance/Status")
        assert status.errors == [f"memberID:{proxy.member_id} alarm:NOSPACE "]
        disarmed = await call(
            proxy, "Maintenance/Alarm", action=AlarmAction.DEACTIVATE, memberID=own.memberID, alarm=own.alarm
        )
        assert disarmed.alarms == []
        await proxy.client.delete_prefix("/full/")
        while (await call(proxy, "Maintenance/Alarm")).alarms:
            await asyncio.sleep(0.02)

    with_proxy(cluster, scenario)


def test_an_alarm_that_a_client_activates_is_listed_until_one_deactivates_it(cluster: ProcessCluster) -> None:
    async def scenario(proxy: Proxy) -> None:
        corrupt = {"memberID": 5, "alarm": AlarmType.CORRUPT}
        for action in (AlarmAction.ACTIVATE, AlarmAction.GET, AlarmAction.DEACTIVATE):
            found = await call(proxy, "Maintenance/Alarm", action=action, **corrupt)
            assert found.alarms == [AlarmMember(**corrupt)]
        assert (await call(proxy, "Maintenance/Alarm")).alarms == []

    with_proxy(cluster, scenario)


def test_what_members_cannot_do_is_refused_with_a_reason(cluster: ProcessCluster) -> None:
    async def scenario(proxy: Proxy) -> None:
        for change in ("Remove", "Promote"):
            said = await refused(proxy, f"Cluster/Member{change}", ID=7)
            assert said == (NOT_FOUND, "etcdserver: member not found")
        own = {"ID": proxy.member_id}
        said = await refused(proxy, "Cluster/MemberPromote", **own)
        assert said == (FAILED_PRECONDITION, "etcdserver: can only promote a learner member")
        for urls in ([], ["127.0.0.1:1"], ["http://a:1", "http://b:1"], ["http://"], ["http://a:1/b"]):
            for change in ("Update", "Add"):
                fields = own if change == "Update" else {}
                _, text = await refused(proxy, f"Cluster/Member{change}", **fields, peerURLs=urls)
                assert text == "etcdserver: given member URLs are invalid"
        _, text = await refused(proxy, "Maintenance/Downgrade", version="3.4.0")
        assert text == "etcdserver: invalid downgrade target version"

    with_proxy(cluster, scenario)


def test_a_member_that_died_before_the_first_list_is_listed_with_its_addresses(tmp_path: Path) -> None:
    """Its disk is given back to the cluster, too: defragmenting works without it."""

    async def scenario(proxy: Proxy) -> None:
        async with asyncio.timeout(HEARD_SECONDS):
            while proxy.statuses.keys() != set(cluster.names):
                await asyncio.sleep(0.02)
        cluster.kill("n3")
        for is_linearizable in (False, True):
            listed = await call(proxy, "Cluster/MemberList", linearizable=is_linearizable)
            assert {member.name: member.peerURLs for member in listed.members} == {
                name: [endpoint.replace("tcp", "http")] for name, endpoint in cluster.peer_endpoints.items()
            }
        await call(proxy, "Maintenance/Defragment")
        removed = await call(proxy, "Cluster/MemberRemove", ID=member_number("n3"))
        assert sorted(member.name for member in removed.members) == ["n1", "n2"]

    with ProcessCluster(tmp_path, 3) as cluster:
        with_proxy(cluster, scenario)


def test_metrics_have_the_names_of_etcd(cluster: ProcessCluster) -> None:
    async def scenario(proxy: Proxy) -> None:
        proxy.traffic.start("/etcdserverpb.KV/Put")
        with proxy.traffic.call("/etcdserverpb.KV/Put") as outcome:
            outcome.code = 8
        series = dict(line.rsplit(" ", 1) for line in (await metrics.text_of(proxy)).splitlines())
        put = 'grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"'
        assert series[f"grpc_server_started_total{{{put}}}"] == "2"
        assert series[f'grpc_server_handled_total{{grpc_code="ResourceExhausted",{put}}}'] == "1"
        watch = 'grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream"'
        assert series[f'grpc_server_handled_total{{grpc_code="OK",{watch}}}'] == "0"
        assert series["etcd_debugging_mvcc_watcher_total"] == "0"
        assert series["etcd_server_has_leader"] == "1"
        assert series["etcd_server_quota_backend_bytes"] == str(QUOTA_MIB << 20)
        assert series["etcd_server_proposals_failed_total"] == "0"
        assert int(series["process_resident_memory_bytes"]) > 10 << 20
        synced = int(series["etcd_disk_wal_fsync_duration_seconds_count"])
        assert int(series['etcd_disk_wal_fsync_duration_seconds_bucket{le="+Inf"}']) == synced > 0
        assert "# TYPE etcd_disk_wal_fsync_duration_seconds" in series

    with_proxy(cluster, scenario)


def test_the_metrics_of_a_proxy_are_never_those_of_another_node(cluster: ProcessCluster) -> None:
    async def scenario(proxy: Proxy) -> None:
        text = await metrics.text_of(proxy)
        assert "\netcd_server_has_leader 0\n" in text and "etcd_server_is_leader" not in text

    with_proxy(cluster, scenario, node="silent")


def test_a_proxy_without_a_node_says_that_there_is_no_leader(tmp_path: Path) -> None:
    async def scenario(proxy: Proxy) -> None:
        alone.kill("n1")
        text = await metrics.text_of(proxy)
        assert "\netcd_server_has_leader 0\n" in text and "grpc_server_started_total" in text

    with ProcessCluster(tmp_path, 1) as alone:
        alone.wait_for_leader()
        with_proxy(alone, scenario)


def test_a_node_that_waits_is_added_by_its_url_and_one_that_does_not_run_yet_by_its_name(
    tmp_path: Path,
) -> None:
    async def scenario(proxy: Proxy) -> None:
        url = growing.peer_endpoints["n2"].replace("tcp", "http")
        code, text = await refused(proxy, "Cluster/MemberAdd", peerURLs=["http://127.0.0.1:1"])
        assert code == FAILED_PRECONDITION and "http://NAME@127.0.0.1:1" in text
        endpoint = growing.client_endpoints["n1"]
        while not (await proxy.client.status(endpoint)).waiting:
            await asyncio.sleep(0.02)
        added = await call(proxy, "Cluster/MemberAdd", peerURLs=[url], isLearner=True)
        assert (added.member.name, added.member.peerURLs, added.member.isLearner) == ("n2", [url], True)
        assert sorted(member.name for member in added.members) == ["n1", "n2"]
        exists = await refused(proxy, "Cluster/MemberAdd", peerURLs=[url])
        assert exists == (FAILED_PRECONDITION, "etcdserver: Peer URLs already exists")
        promoted = await call(proxy, "Cluster/MemberPromote", ID=member_number("n2"))
        assert not any(member.isLearner for member in promoted.members)
        later = await call(proxy, "Cluster/MemberAdd", peerURLs=["http://n3@127.0.0.1:1"])
        assert later.member.name == "n3"
        assert not (await proxy.client.status(endpoint)).waiting

    with GrowingCluster(tmp_path) as growing:
        growing.begin("n1")
        growing.join = growing.running_endpoints()
        growing.launch("n2")
        with_proxy(growing, scenario)


def test_a_backup_without_a_majority_is_refused_with_the_way_that_works(tmp_path: Path) -> None:
    async def scenario(proxy: Proxy) -> None:
        pair.kill("n2")
        pair.wait_for("n1 to miss its leader", lambda: (pair.status("n1") or {}).get("leader", "") is None)
        method = BY_PATH["/etcdserverpb.Maintenance/Snapshot"]
        with pytest.raises(Refusal, match="snapshot salvage"):
            await proxy.converse(method, _nothing(), None, Caller())

    with ProcessCluster(tmp_path, 2) as pair:
        pair.wait_for_leader()
        with_proxy(pair, scenario)
