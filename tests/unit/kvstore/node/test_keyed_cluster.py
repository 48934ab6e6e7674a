"""Three whole nodes whose clients have keys: what users may not do, and what ends with their rights.

The clients send frames of their own making, with nothing of the library.
"""

import pytest

from actors.memory_transport import MemoryFrame
from kvstore import protocol
from kvstore.base import codes
from kvstore.protocol import Refusal, admin, clients, snapshot_requests
from kvstore.protocol.leases import grant_body, keepalive_body, revoke_body, time_to_live_body
from kvstore.protocol.locks import turn_body
from kvstore.protocol.users import user_body, user_tag_of
from kvstore.system.key_files import ClusterKeys, key_text, pair_of
from tests.harness.memory_cluster import STEP_SECONDS, Caller, MemoryCluster
from tests.unit.kvstore.node.admin_requests import ADMIN_REQUESTS
from tests.unit.kvstore.node.snapshot_cluster import INTERVAL, converge, core_of, machine_of

KEYS = ClusterKeys(pair_of(b"the secret of nodes of one test."))
WEB, OTHER, OPERATOR = (name * 32 for name in (b"w", b"o", b"p"))
EVERYTHING = codes.KEY_RANGE, b"\0", b"\0"
WRITES = codes.READS | codes.WRITES
RIGHTS = {
    WEB: ("web", WRITES, codes.TREE, b"/app", b""),
    OTHER: ("other", WRITES, *EVERYTHING),
    OPERATOR: ("operator", codes.OPERATES, codes.NO_KEYS, b"", b""),
}


def make(seed: int) -> MemoryCluster:
    """With three users, and guards that know them."""
    cluster = MemoryCluster(seed, keys=KEYS, snapshot_interval_entries=INTERVAL, trailing_entries=5)
    for key, (name, *right) in RIGHTS.items():
        change(cluster, codes.ADD_USER, name)
        change(cluster, codes.GRANT, name, *right)
        change(cluster, codes.ADD_KEY, name, b"a", key)
    cluster.run(1.0)
    return cluster


def change(cluster: MemoryCluster, action: int, name: str, *arguments: int | bytes) -> list[object]:
    """As root."""
    body = user_body(0, 0, 0, action, name, *arguments)
    [result] = cluster.client(cluster.leader()).call(protocol.WRITE, [body])
    assert result[0] == codes.OK, result
    return result


def leader_of(cluster: MemoryCluster, key: bytes) -> Caller:
    return cluster.client(cluster.leader(), key)


def codes_of(client: Caller, kind: int, *bodies: bytes) -> list[object]:
    return [result[0] for result in client.call(kind, list(bodies))]


@pytest.fixture(scope="module")
def cluster() -> MemoryCluster:
    """For tests that change nothing."""
    return make(1)


def test_every_request_about_members_needs_the_right_to_operate(cluster: MemoryCluster) -> None:
    requests = (*ADMIN_REQUESTS, admin.MoveLeader(cluster.leader()))
    assert set(map(type, requests)) == set(admin._VERBS.values()), "a request has no test here"
    for request in requests:
        body = admin.encode_admin(request)
        found = {
            name: codes_of(leader_of(cluster, key), protocol.ADMIN, body) == [codes.PERMISSION_DENIED]
            for key, (name, *_) in RIGHTS.items()
        }
        may_operate = not isinstance(request, admin.Initialise)
        assert found == {"web": True, "other": True, "operator": not may_operate}, request


def test_every_request_for_the_content_of_a_snapshot_needs_to_read_everything(cluster: MemoryCluster) -> None:
    nonce = b"of the snapshot."
    requests = (
        snapshot_requests.Open(nonce),
        snapshot_requests.Read(nonce, 0),
        snapshot_requests.Close(nonce),
        snapshot_requests.Purge(nonce),
        snapshot_requests.Follow(nonce, 1, 1, 0, 0),
        snapshot_requests.TellKey(nonce, 1, 2),
    )
    assert set(map(type, requests)) == set(snapshot_requests._OPERATIONS.values()), (
        "a request has no test here"
    )
    for request in requests:
        body = snapshot_requests.encode_snapshot_request(request)
        is_upkeep = isinstance(
            request, snapshot_requests.Open | snapshot_requests.Close | snapshot_requests.Purge
        )
        for key, may in ((WEB, False), (OPERATOR, is_upkeep), (OTHER, True)):
            is_denied = codes_of(leader_of(cluster, key), protocol.SNAPSHOT, body) == [
                codes.PERMISSION_DENIED
            ]
            assert is_denied is not may, (request, key)


def test_the_status_has_the_keys_of_the_archives_that_were_told_last(cluster: MemoryCluster) -> None:
    client = leader_of(cluster, OTHER)
    told = {f"/{number}": f"{number << 28:016x}" for number in range(1, 20)} | {"/plain": ""}
    for name, key_id in told.items():
        body = snapshot_requests.encode_snapshot_request(snapshot_requests.TellKey.of(name, key_id))
        assert codes_of(client, protocol.SNAPSHOT, body) == [codes.OK]
    last = list(told)[-codes.MAX_ARCHIVES :]
    [[_, status]] = client.call(protocol.STATUS, [])
    assert status["archive_keys"] == {snapshot_requests.digest_of(name).hex(): told[name] for name in last}


def test_any_known_key_may_ask_for_the_status_and_no_other(
    cluster: MemoryCluster, caplog: pytest.LogCaptureFixture
) -> None:
    assert codes_of(leader_of(cluster, OPERATOR), protocol.STATUS) == [codes.OK]
    stranger = leader_of(cluster, b"?" * 32)
    stranger.ask(protocol.STATUS, [])
    stranger.ask(protocol.WRITE, [protocol.put_body(0, 0, 0, b"/app", b"v")])
    cluster.run(0.5)
    assert stranger.replies() == []
    refused = f"event=key_refused port=client key={key_text(b'?' * 32)}"
    assert [record.getMessage() for record in caplog.records if record.name == "assent.audit"] == [
        refused
    ] * 2


def test_the_observer_may_ask_nodes_about_themselves_and_nothing_else(cluster: MemoryCluster) -> None:
    observer = leader_of(cluster, KEYS.observer_client().pair.public)
    assert codes_of(observer, protocol.STATUS) == codes_of(observer, protocol.METRICS) == [codes.OK]
    nonce = b"of the observer."
    requests = {
        protocol.WRITE: [protocol.put_body(0, 0, 0, b"/app", b"v"), protocol.open_session_body(nonce)],
        protocol.READ: [protocol.range_body(b"/app")],
        protocol.STALE_READ: [protocol.range_body(b"/app")],
        protocol.ADMIN: [admin.encode_admin(admin.ListMembers())],
        protocol.SNAPSHOT: [snapshot_requests.encode_snapshot_request(snapshot_requests.Open(nonce))],
        codes.CLIENTS: [clients.encode_verb(clients.LIST)],
        codes.WAIT: [turn_body(b"/app", 0, 1, 1, 1000)],
    }
    assert {*requests, protocol.STATUS, protocol.METRICS} == {*codes.REQUEST_KINDS}
    for kind, bodies in requests.items():
        assert codes_of(observer, kind, *bodies) == [codes.PERMISSION_DENIED] * len(bodies), kind


def test_nobody_uses_the_session_or_the_lease_of_another_user(cluster: MemoryCluster) -> None:
    web, other = leader_of(cluster, WEB), leader_of(cluster, OTHER)
    [[_, _, session], [_, _, lease, _]] = web.call(
        protocol.WRITE, [protocol.open_session_body(b"nonce of a user."), grant_body(0, 0, 0, 600)]
    )
    assert isinstance(session, int) and isinstance(lease, int)
    in_session = protocol.put_body(session, 1, 1, b"/app/a", b"v"), protocol.close_session_body(session, 2, 1)
    assert codes_of(other, protocol.WRITE, *in_session) == [codes.SESSION_EXPIRED] * 2
    with_lease = (
        revoke_body(0, 0, 0, lease),
        keepalive_body([lease]),
        protocol.put_body(0, 0, 0, b"/app/a", b"v", lease=lease),
    )
    for body in with_lease:  # a renewal has its own way through the gateway if it is alone
        assert codes_of(other, protocol.WRITE, body) == [codes.PERMISSION_DENIED]
    assert codes_of(other, protocol.READ, time_to_live_body(lease)) == [codes.PERMISSION_DENIED]
    assert codes_of(web, protocol.WRITE, *in_session, *with_lease[1:], with_lease[0]) == [codes.OK] * 5


def test_a_user_who_marks_its_requests_acts_for_nobody(cluster: MemoryCluster) -> None:
    numbers = machine_of(cluster, cluster.leader()).users.public_keys()
    put, get = protocol.put_body(0, 0, 0, b"/b", b"v"), protocol.range_body(b"/b")
    for number in (0, numbers[WEB], numbers[OTHER]):
        assert codes_of(leader_of(cluster, WEB), protocol.WRITE, user_tag_of(number) + put) == [
            codes.BAD_REQUEST
        ]
        assert codes_of(leader_of(cluster, WEB), protocol.READ, user_tag_of(number) + get) == [
            codes.BAD_REQUEST
        ]
    root = cluster.client(cluster.leader())
    assert codes_of(root, protocol.WRITE, user_tag_of(numbers[WEB]) + put) == [codes.PERMISSION_DENIED]
    assert codes_of(root, protocol.READ, user_tag_of(numbers[OTHER]) + get) == [codes.OK]


@pytest.mark.parametrize("seed", range(3))
def test_nothing_is_written_behind_the_end_of_a_right_on_any_node(seed: int) -> None:
    """The user goes on writing. A node that replays its log, or gets a snapshot, has the same state."""
    cluster = make(seed)
    leader = cluster.leader()
    late, again = (name for name in cluster.names if name != leader)
    cluster.crash(late)
    writer, root = cluster.client(leader, WEB), cluster.client(leader)
    revoke = user_body(0, 0, 0, codes.REVOKE, *RIGHTS[WEB])  # type: ignore[arg-type]  # name, then the right
    ends_at = cluster.rng.randrange(20, 60)
    for number in range(100):
        if number == ends_at:
            root.ask(protocol.WRITE, [revoke])
        writer.ask(protocol.WRITE, [protocol.put_body(0, 0, 0, b"/app/%03d" % number, b"v")])
        cluster.run(cluster.rng.choice((0.0, STEP_SECONDS)))
    cluster.run(0.5)
    results = []
    for reply in writer.replies():
        assert not isinstance(reply, Refusal), reply
        results += protocol.split_results(reply.blob, reply.request_count)
    [answer] = root.replies()
    assert not isinstance(answer, Refusal)
    [[code, end, *_]] = protocol.split_results(answer.blob, 1)
    written = [result[1] for result in results if result[0] == codes.OK]
    assert code == codes.OK and len(results) == 100 and 20 <= len(written) < 100
    assert max(written) <= end
    assert {result[0] for result in results} == {codes.OK, codes.PERMISSION_DENIED}
    assert codes_of(writer, protocol.READ, protocol.range_body(b"/app/000")) == [codes.PERMISSION_DENIED]
    cluster.crash(again)
    cluster.start(late)  # its leader's log has no longer what it lacks
    cluster.start(again)
    converge(cluster)
    assert core_of(cluster, late).snapshots.index > INTERVAL
    for name in cluster.names:
        kept = cluster.client(name).call(protocol.READ, [protocol.range_body(b"/app/", b"/app0")])
        assert kept[0][2] == len(written), name


def test_a_node_that_lags_does_not_refuse_a_key_that_was_just_added() -> None:
    """Its client was given the key after the others knew it, and may have been told of no other node."""
    cluster = make(2)
    leader = cluster.leader()
    late = next(name for name in cluster.names if name != leader)
    deliver = cluster.network.deliver

    def cut_off(frame: MemoryFrame) -> None:
        if frame.plane != "peer" or late not in (frame.source, frame.destination):
            deliver(frame)

    cluster.network.route = cut_off
    change(cluster, codes.ADD_USER, "new")
    change(cluster, codes.ADD_KEY, "new", b"a", b"n" * 32)
    client = cluster.client(late, b"n" * 32)
    client.ask(protocol.STATUS, [], timeout_ms=60_000)
    cluster.run(0.5)
    assert client.replies() == []
    cluster.network.route = deliver
    cluster.run(2.0)
    assert len(client.replies()) == 1


def test_a_removed_user_is_heard_by_no_node(cluster: MemoryCluster) -> None:
    change(cluster, codes.ADD_USER, "short")
    change(cluster, codes.ADD_KEY, "short", b"a", b"s" * 32)
    cluster.run(0.5)
    clients = [cluster.client(name, b"s" * 32) for name in cluster.names]
    assert [codes_of(client, protocol.STATUS) for client in clients] == [[codes.OK]] * 3
    change(cluster, codes.REMOVE_USER, "short")
    cluster.run(0.5)
    for client in clients:
        client.ask(protocol.STATUS, [])
    cluster.run(0.5)
    assert [client.replies() for client in clients] == [[], [], []]
