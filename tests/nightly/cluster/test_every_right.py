"""Every operation at a real node, tried by each user that has all kinds of rights but the one that it needs.

The users and their rights are those of `test_judging.py`, which says for each operation of the protocol who
may do it. Here each refusal has to come through a whole node: to a bare socket, to the methods of the client,
and to clients of etcd. A method that is missing from these tables fails its test.
"""

import json
from collections.abc import Callable, Iterator
from itertools import chain
from typing import Any, Final

import pytest
import zmq

from kvstore import protocol
from kvstore.base import codes
from kvstore.client import Client, Compare, KeyChange, KeyValue, Operation, PermissionDenied, Plan, Right
from kvstore.client.engine.wire.credentials import encrypt
from kvstore.etcd.passwords import hashed
from kvstore.etcd.proxy import member_number
from kvstore.etcd.services.table import BY_GATEWAY_PATH
from kvstore.protocol import Results, admin, clients, snapshot_requests
from kvstore.protocol.leases import grant_body
from kvstore.protocol.locks import turn_body
from kvstore.protocol.operations import WRITES
from kvstore.system.key_files import ClientKeys, key_text, new_pair
from kvstore.testing.ports import free_ports
from tests.harness.encrypted_cluster import KeyedCluster
from tests.system.etcd.dialogue import answers, wait_until_served
from tests.unit.kvstore.node.admin_requests import ADMIN_REQUESTS
from tests.unit.kvstore.state_machine.rights_table import (
    BOTH,
    EVERYBODY,
    FOREIGN_LEASE,
    OPERATORS,
    READERS,
    RIGHTS,
    TABLE,
    WRITERS,
    Asker,
)

WAIT_SECONDS = 30.0
ADMIN: Final = {"admin"}  # who may also read and write everything
ROOT_ALONE: Final[set[str]] = set()
RECORD = KeyValue(b"/app/a", b"v", 2, 2, 1, 0)
PLAN = Plan([KeyChange(b"/app/a", RECORD, None, "deleted")], [], {})
NONCE = b"of the snapshot."


class World:
    """A node with keys and a proxy for clients of etcd, and the users. Owned by the tests of this module."""

    def __init__(self, cluster: KeyedCluster, url: str) -> None:
        self.cluster = cluster
        self.url = url
        root = cluster.keys.root_client()
        self.root = Client(cluster.endpoints, keys=root, timeout_seconds=WAIT_SECONDS)
        stranger = ClientKeys("stranger", new_pair(), root.cluster_keys)
        self.root.users.add("stranger")
        self.root.users.add_key("stranger", "test", stranger.pair.public)
        with Client(cluster.endpoints, keys=stranger, timeout_seconds=WAIT_SECONDS) as client:
            client.grant_lease(600, id=FOREIGN_LEASE)
        self.root.put("/app/a", "v")
        self.root.put("/b", "v", lease=FOREIGN_LEASE)
        self.keys: dict[str, ClientKeys] = {}
        self.askers: dict[str, Asker] = {}
        password = hashed("secret")
        for name, rights in RIGHTS.items():
            self.keys[name] = keys = ClientKeys(name, new_pair(), root.cluster_keys)
            number = self.root.users.add(name, rights=[Right(*right) for right in rights]).number
            self.root.users.add_key(name, "test", keys.pair.public)
            self.root.users.set_password(name, password)
            bodies = [
                grant_body(0, 0, 0, 600, 1000 + number),
                protocol.open_session_body(b"%016d" % number),
            ]
            [_, [_, _, session]] = self.ask(name, protocol.WRITE, bodies)
            self.askers[name] = Asker(name, 1000 + number, session)

    def ask(self, name: str, kind: int, bodies: list[bytes]) -> list[list[Any]]:
        """Returns the results for a frame of this user, which uses nothing of the library but its codec."""
        with zmq.Context() as context, context.socket(zmq.DEALER) as socket:
            socket.linger, socket.rcvtimeo = 0, int(1000 * WAIT_SECONDS)
            encrypt(socket, self.keys[name], self.keys[name].cluster_keys[0])
            socket.connect(self.cluster.endpoints[0])
            socket.send(protocol.encode_request(kind, 1, int(1000 * WAIT_SECONDS), bodies))
            results: list[list[Any]] = []
            while len(results) < len(bodies):
                reply = protocol.decode_reply(socket.recv())
                assert isinstance(reply, Results), reply
                results += protocol.split_results(reply.blob, reply.request_count)
            return results


def check_that_no_secret_stands_in_the_status_or_the_log(world: World) -> None:
    """After the last test, the log has all that was refused, and that the users were added."""
    cluster = world.cluster
    pairs = [cluster.keys.pair, cluster.keys.root(), *(keys.pair for keys in world.keys.values())]
    forms = [(key_text(pair.secret), pair.secret.hex(), repr(pair.secret)[2:-1]) for pair in pairs]
    stored = {user.password.decode() for user in world.root.users.list().users} - {""}
    log = cluster.log("n1").read_text()
    said = f"{log} {cluster.status('n1')}"
    assert "event=user_changed" in log and stored
    assert not [secret for secret in (*chain(*forms), *stored) if secret in said]


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    [port] = free_ports(1)
    directory = tmp_path_factory.mktemp("rights")
    with KeyedCluster(directory, 1, ("--etcd", f"127.0.0.1:{port}")) as cluster:
        world = World(cluster, f"http://127.0.0.1:{port}")
        with world.root:
            yield world
            check_that_no_secret_stands_in_the_status_or_the_log(world)


def others(allowed: set[str]) -> set[str]:
    return EVERYBODY - allowed


# ---------------------------------------------------------------- a bare socket


def test_each_operation_is_refused_to_a_bare_socket(world: World) -> None:
    before = world.root.range("\0", "\0")
    tried = set()
    for name, asker in world.askers.items():
        bodies: dict[int, list[bytes]] = {protocol.WRITE: [], protocol.READ: []}
        for row in TABLE.values():
            if name not in row.allowed and row.operation != codes.MAY:  # which no client may send
                is_write = row.operation in WRITES
                bodies[protocol.WRITE if is_write else protocol.READ].append(row.body(asker))
                tried.add(row.operation)
        bodies[protocol.STALE_READ] = bodies[protocol.READ]
        for kind, some in bodies.items():
            refused = [result[0] for result in world.ask(name, kind, some)] if some else []
            assert refused == [codes.PERMISSION_DENIED] * len(some), (name, kind)
    assert tried == {row.operation for row in TABLE.values() if row.allowed != EVERYBODY} - {codes.MAY}
    assert world.root.range("\0", "\0") == before


def test_each_request_beside_the_log_is_refused_to_a_bare_socket(world: World) -> None:
    rows = [
        (protocol.ADMIN, admin.encode_admin(request), OPERATORS)
        for request in (*ADMIN_REQUESTS[:-1], admin.MoveLeader("n1"))
    ]
    rows.append((protocol.ADMIN, admin.encode_admin(admin.Initialise(bytes(16))), ROOT_ALONE))
    for request in (
        snapshot_requests.Open(NONCE),
        snapshot_requests.Read(NONCE, 0),
        snapshot_requests.Close(NONCE),
    ):
        allowed = ADMIN if isinstance(request, snapshot_requests.Read) else OPERATORS
        rows.append((protocol.SNAPSHOT, snapshot_requests.encode_snapshot_request(request), allowed))
    rows.append((codes.CLIENTS, clients.encode_verb(clients.LIST), OPERATORS))
    rows.append((codes.CLIENTS, clients.encode_verb(clients.PATHS), ADMIN))
    rows.append((codes.WAIT, turn_body(b"/app/lock", 0, 1, 1, 1000), READERS))
    for kind, body, allowed in rows:
        for name in others(allowed):
            assert world.ask(name, kind, [body])[0][0] == codes.PERMISSION_DENIED, (name, kind, body)
    log = {protocol.WRITE, protocol.READ, protocol.STALE_READ}
    judged = {kind for kind, _, _ in rows} | log
    assert judged == protocol.REQUEST_KINDS.keys() - {protocol.STATUS, protocol.METRICS}, "for everybody"


# ---------------------------------------------------------------- the client

Method = Callable[[Client], object]


def read_and_write(store: Any) -> None:
    store.get("/app/a")
    store.put("/app/a", "new")


CLIENT: dict[str, tuple[Method, set[str]]] = {
    "get": (lambda client: client.get("/app/a"), READERS),
    "range": (lambda client: client.range("/app/a", "/app/b"), READERS),
    "prefix": (lambda client: client.prefix("/app/"), READERS),
    "pages": (lambda client: list(client.pages("/app/")), READERS),
    "children": (lambda client: client.children("/app"), READERS),
    "walk": (lambda client: list(client.walk("/app")), READERS),
    "watch": (lambda client: client.watch("/app/a"), READERS),
    "watch_tree": (lambda client: client.watch_tree("/app"), READERS),
    "under": (lambda client: client.under("/app").get("/a"), READERS),
    "put": (lambda client: client.put("/app/a", "new"), WRITERS),
    "delete": (lambda client: client.delete("/app/a"), WRITERS),
    "delete_prefix": (lambda client: client.delete_prefix("/app/"), WRITERS),
    "delete_all": (lambda client: client.delete_all("/app/"), WRITERS),
    "delete_tree": (lambda client: client.delete_tree("/app"), WRITERS),
    "txn": (
        lambda client: (
            client.txn().when(Compare.exists("/app/a")).then(Operation.put("/app/a", "new")).commit()
        ),
        BOTH,
    ),
    "atomically": (lambda client: client.atomically(read_and_write), BOTH),
    "lock": (lambda client: client.lock("/app/lock").acquire(), BOTH),
    "election": (lambda client: client.election("/app/chief").campaign("new"), BOTH),
    "compact": (lambda client: client.compact(2), OPERATORS),
    "leases": (lambda client: client.leases(), OPERATORS),
    "lease_info": (lambda client: client.lease_info(FOREIGN_LEASE), OPERATORS),
    "keep_alive": (lambda client: client.keep_alive(FOREIGN_LEASE), OPERATORS),
    "revoke_lease": (lambda client: client.revoke_lease(FOREIGN_LEASE), OPERATORS),
    "cluster.members": (lambda client: client.cluster.members(), OPERATORS),
    "cluster.add_member": (lambda client: client.cluster.add_member("n9", "tcp://127.0.0.1:1"), OPERATORS),
    "cluster.promote_member": (lambda client: client.cluster.promote_member("n9"), OPERATORS),
    "cluster.demote_member": (lambda client: client.cluster.demote_member("n9"), OPERATORS),
    "cluster.remove_member": (lambda client: client.cluster.remove_member("n9"), OPERATORS),
    "cluster.replace_member": (lambda client: client.cluster.replace_member("n9", "n8"), OPERATORS),
    "cluster.update_member": (
        lambda client: client.cluster.update_member("n9", "tcp://127.0.0.1:1"),
        OPERATORS,
    ),
    "cluster.set_members": (lambda client: client.cluster.set_members({"n1": ""}), OPERATORS),
    "cluster.want_voters": (lambda client: client.cluster.want_voters(3), OPERATORS),
    "cluster.move_leader": (lambda client: client.cluster.move_leader(), OPERATORS),
    "cluster.take_snapshot": (lambda client: client.cluster.take_snapshot(endpoint_of(client)), OPERATORS),
    "cluster.clients": (lambda client: client.cluster.clients(endpoint_of(client)), OPERATORS),
    "cluster.busiest_paths": (lambda client: client.cluster.busiest_paths(endpoint_of(client)), ADMIN),
    "cluster.raise_revision": (lambda client: client.cluster.raise_revision(9), ADMIN),
    "cluster.save_snapshot": (lambda client: client.cluster.save_snapshot("unused"), ADMIN),
    "users.list": (lambda client: client.users.list(), ADMIN),
    "users.show": (lambda client: client.users.show("admin"), ADMIN),
    "users.add": (lambda client: client.users.add("new"), ADMIN),
    "users.remove": (lambda client: client.users.remove("admin"), ADMIN),
    "users.grant": (lambda client: client.users.grant("nobody", admin=True), ADMIN),
    "users.revoke": (lambda client: client.users.revoke("admin", admin=True), ADMIN),
    "users.include": (lambda client: client.users.include("nobody", "admin"), ADMIN),
    "users.exclude": (lambda client: client.users.exclude("nobody", "admin"), ADMIN),
    "users.add_key": (lambda client: client.users.add_key("admin", "mine", b"k" * 32), ADMIN),
    "users.remove_key": (lambda client: client.users.remove_key("admin", "test"), ADMIN),
    "users.set_password": (lambda client: client.users.set_password("admin", ""), ADMIN),
    "users.require_login": (lambda client: client.users.require_login(), ADMIN),
    "users.limit": (lambda client: client.users.limit("admin", leases=1), ADMIN),
    "users.limits": (lambda client: client.users.limits(), ADMIN),
    "usage": (lambda client: client.usage("/app"), READERS),
    "lease_owners": (lambda client: client.lease_owners(), OPERATORS),
    "quotas": (lambda client: client.quotas.set("/app", keys=1), OPERATORS),
    "history.log": (lambda client: client.history.log("/app"), READERS),
    "history.as_of": (lambda client: client.history.as_of(2).get("/app/a"), READERS),
    "history.diff": (lambda client: client.history.diff("/app", 1), READERS),
    "history.stamps": (lambda client: client.history.stamps([RECORD]), READERS),
    "history.plan_undo": (lambda client: client.history.plan_undo(2), READERS),
    "history.plan_revert": (lambda client: client.history.plan_revert("/app", 1), READERS),
    "history.plan_restore": (lambda client: client.history.plan_restore("/app", []), READERS),
    "history.plan_rest": (lambda client: client.history.plan_rest(PLAN), READERS),
    "history.check": (lambda client: client.history.check(PLAN), BOTH),
    "history.set_time": (lambda client: client.history.set_time(), OPERATORS),
    "history.apply": (lambda client: client.history.apply(PLAN), BOTH),
    "history.undo": (lambda client: client.history.undo(2), BOTH),
    "history.revert": (lambda client: client.history.revert("/app", 1, message=""), BOTH),
    "history.keep": (lambda client: client.history.keep("/app", 60), OPERATORS),
    "history.release": (lambda client: client.history.release("/app"), OPERATORS),
    "history.purge": (lambda client: client.history.purge("/app/a"), OPERATORS),
    "initialise": (lambda client: client.initialise(endpoint_of(client)), ROOT_ALONE),
}
# What concerns the client itself, what every user may do, and the names of the groups.
FREE = {"add_listener", "remove_listener", "state", "counters", "close"}
FREE |= {"status", "status_all", "metrics", "watch_cluster", "grant_lease", "lease", "cluster", "users"}
FREE |= {"history", "history.revision_at", "history.kept"}  # which tell of a path only those who may read it
FREE |= {"lowlevel"}  # sends the same requests as the rows above


def endpoint_of(client: Client) -> str:
    return client.status().client_endpoint


def public_names(item: object, prefix: str = "") -> set[str]:
    return {prefix + name for name in dir(item) if not name.startswith("_")}


def test_each_method_of_the_client_is_refused(world: World) -> None:
    groups = public_names(world.root.cluster, "cluster.") | public_names(world.root.users, "users.")
    groups |= public_names(world.root.history, "history.")
    assert CLIENT.keys() == (public_names(world.root) | groups) - FREE, "a method has no row"
    for name, keys in world.keys.items():
        with Client(world.cluster.endpoints, keys=keys, timeout_seconds=WAIT_SECONDS) as client:
            for what, (call, allowed) in CLIENT.items():
                if name not in allowed:
                    with pytest.raises(PermissionDenied, match=r" may not |root"):
                        call(client)
                        pytest.fail(f"{name} may use {what}")


# ---------------------------------------------------------------- clients of etcd

MEMBER = f'{{"ID": "{member_number("n1")}"}}'
LEASE = f'{{"ID": "{FOREIGN_LEASE}"}}'
LEADER = '{"leader": {"name": "/app/chief", "key": "/app/a", "rev": 1}}'
ETCD: dict[str, tuple[str, set[str]]] = {
    "kv/range": ('{"key": "/app/a"}', READERS),
    "kv/put": ('{"key": "/app/a"}', WRITERS),
    "kv/deleterange": ('{"key": "/app/a"}', WRITERS),
    "kv/txn": ('{"failure": [{"request_put": {"key": "/app/a"}}]}', WRITERS),
    "kv/compaction": ('{"revision": 2}', OPERATORS),
    "watch": ('{"create_request": {"key": "/app/a"}}', READERS),
    "lease/keepalive": (LEASE, OPERATORS),
    "lease/revoke": (LEASE, OPERATORS),
    "lease/timetolive": (LEASE, OPERATORS),
    "lease/leases": ("{}", OPERATORS),
    "kv/lease/revoke": (LEASE, OPERATORS),
    "kv/lease/timetolive": (LEASE, OPERATORS),
    "kv/lease/leases": ("{}", OPERATORS),
    "cluster/member/add": ('{"peerURLs": ["http://n9@127.0.0.1:1"]}', OPERATORS),
    "cluster/member/remove": (MEMBER, OPERATORS),
    "cluster/member/update": (MEMBER.replace("}", ', "peerURLs": ["http://127.0.0.1:1"]}'), OPERATORS),
    "cluster/member/promote": (MEMBER, OPERATORS),
    "maintenance/defragment": ("{}", OPERATORS),
    "maintenance/transfer-leadership": (MEMBER.replace("ID", "targetID"), OPERATORS),
    "maintenance/alarm": ('{"action": "ACTIVATE", "alarm": "NOSPACE"}', OPERATORS),
    "maintenance/hash": ("{}", ADMIN),
    "maintenance/hashkv": ("{}", ADMIN),
    "maintenance/snapshot": ("{}", ADMIN),
    "auth/enable": ("{}", ADMIN),
    "auth/disable": ("{}", ADMIN),
    "auth/user/add": ('{"name": "new", "password": "p"}', ADMIN),
    "auth/user/get": ('{"name": "admin"}', ADMIN),
    "auth/user/list": ("{}", ADMIN),
    "auth/user/delete": ('{"name": "admin"}', ADMIN),
    "auth/user/changepw": ('{"name": "admin", "password": "p"}', ADMIN),
    "auth/user/grant": ('{"user": "nobody", "role": "root"}', ADMIN),
    "auth/user/revoke": ('{"name": "admin", "role": "root"}', ADMIN),
    "auth/role/add": ('{"name": "new"}', ADMIN),
    "auth/role/get": ('{"role": "root"}', ADMIN),
    "auth/role/list": ("{}", ADMIN),
    "auth/role/delete": ('{"role": "new"}', ADMIN),
    "auth/role/grant": ('{"name": "new", "perm": {"key": "/b"}}', ADMIN),
    "auth/role/revoke": ('{"role": "new", "key": "/b"}', ADMIN),
    "lock/lock": ('{"name": "/app/lock"}', BOTH),
    "lock/unlock": ('{"key": "/app/a"}', WRITERS),
    "election/campaign": ('{"name": "/app/chief"}', BOTH),
    "election/proclaim": (LEADER, BOTH),
    "election/leader": ('{"name": "/app/chief"}', READERS),
    "election/observe": ('{"name": "/app/chief"}', READERS),
    "election/resign": (LEADER, BOTH),
}
# What every user may do, and what nobody can do here.
FREE_OF_ETCD = {
    "cluster/member/list",
    "maintenance/status",
    "auth/status",
    "auth/authenticate",
    "lease/grant",
}
FREE_OF_ETCD |= {"maintenance/downgrade"}


def test_each_call_of_etcd_is_refused(world: World) -> None:
    streams = {path[4:] for path, method in BY_GATEWAY_PATH.items() if method.converse is not None}
    known = {path[4:] for path in BY_GATEWAY_PATH}
    assert ETCD.keys() == known - FREE_OF_ETCD, "a call has no row"
    world.root.users.add("root", admin=True)  # without it, `auth enable` is refused to everybody
    wait_until_served(world.url)
    for name in RIGHTS:
        login = f'auth/authenticate {{"name": "{name}", "password": "secret"}}'
        token = json.loads(answers(world.url, login)[0])["token"]
        for path, (body, allowed) in ETCD.items():
            if name not in allowed:
                command = f"stream 1 {path}" if path in streams else path
                [answer] = answers(world.url, f"{command} {body}", token=token)
                assert "etcdserver: permission denied" in answer, (name, path)


@pytest.mark.parametrize("name", ["nobody", "reader"])
def test_a_user_needs_no_right_to_settle_an_unknown_outcome(
    world: World, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    with Client(world.cluster.endpoints, keys=world.keys[name], timeout_seconds=WAIT_SECONDS) as client:
        with pytest.raises(PermissionDenied):
            client.put("/app/a", "mine")
        session = client._engine.core.opener.session
        session.mark_in_doubt(session.next_sequence - 1)  # as if that answer had been lost
        assert client.txn().commit().revision == world.root.txn().commit().revision
        assert not session.in_doubt and "write_unsettled" not in caplog.text
