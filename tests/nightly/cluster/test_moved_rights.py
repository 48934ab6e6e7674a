"""Random roles move between a real etcd and a real node, and each user may read and write the same keys."""

import subprocess
from contextlib import suppress
from itertools import product

from click.testing import CliRunner

from bench.peers.etcd_cluster import EtcdCluster, find_etcd
from kvstore.base.codes import KEY_RANGE, READS, TREE, WRITES
from kvstore.cli import cli
from kvstore.client import Client
from kvstore.errors import BadRequest
from kvstore.move.etcd_access import Access
from kvstore.move.etcd_gateway import EtcdFailed, Gateway
from kvstore.protocol.users import Right
from kvstore.testing.ports import free_ports
from tests.harness.process_cluster import ProcessCluster
from tests.system.etcd.dialogue import wait_until_served
from tests.unit.kvstore.backup.etcd_files import draws

WAIT_SECONDS = 60
USERS, ROLES = ("ann", "bob", "cid"), ("r1", "r2", "r3", "r4")
STARTS = (b"", b"\0", b"/a", b"/a", b"/a/", b"/b", b"\xff")  # few, so that permissions share their first key
ENDS = (b"", b"", b"\0", b"/a", b"/a0", b"/b", b"/c")
KEYS = (
    b"\0",
    b"/",
    b"/a",
    b"/a\0",
    b"/a-",
    b"/a/",
    b"/a/x",
    b"/a0",
    b"/b",
    b"/b/x",
    b"/c",
    b"\xff",
    b"\xff\xff",
)
ROOT = "root:secret"


class RestoredNode(ProcessCluster):
    def __init__(self, directory, file, port):
        self._file = file
        super().__init__(directory, 1, arguments=["--etcd", f"127.0.0.1:{port}"])

    def membership_flags(self):
        [peer] = self.peer_endpoints.values()
        founding = {"--seeds": peer.removeprefix("tcp://"), "--founders": self.names[0]}
        return {**founding, "--restore-from": str(self._file)}


def allowed(url):
    """Returns each user, call and key that the store lets through."""
    found = set()
    for user in USERS:
        store = Gateway(url, Access(user=f"{user}:secret"), WAIT_SECONDS)
        assert store.is_logged_in
        for method, key in product(("kv/range", "kv/put"), KEYS):
            try:
                store.ask(method, key=key)
                found.add((user, method, key))
            except EtcdFailed as error:
                assert "permission denied" in str(error)
    return found


def draw_in_etcd(etcd, random):
    for _ in range(12):
        kind = random.choice(("READ", "WRITE", "READWRITE"))
        permission = {"permType": kind, "key": random.choice(STARTS), "range_end": random.choice(ENDS)}
        with suppress(EtcdFailed):  # newer releases refuse a range that covers no key
            etcd.ask("auth/role/grant", name=random.choice(ROLES), perm=permission)
    for user in USERS:
        for role in random.sample(ROLES, random.randint(1, 2)):
            etcd.ask("auth/user/grant", user=user, role=role)


def draw_in_assent(users, random):
    """Lowers rights, and adds what etcd lacks: trees, rights of users, and roles in roles."""
    roles = [f"role:{name}" for name in (*ROLES, "root")]
    for role in roles[:-1]:
        for right in users.show(role).rights:
            if random.random() < 0.6:
                users.revoke(role, rights=[right._replace(allows=random.choice((READS, WRITES)))])
    for _ in range(5):
        tree = TREE, random.choice((b"", b"/a", b"/b")), b""
        place = random.choice((tree, (KEY_RANGE, random.choice(STARTS[1:]), b"")))
        users.grant(random.choice((*roles, *USERS)), rights=[Right(random.choice((READS, WRITES)), *place)])
    for _ in range(3):
        with suppress(BadRequest):  # a circle
            users.include(random.choice((*roles, *USERS)), random.choice((*roles, *USERS)))
    users.include(random.choice(USERS), "role:root")  # which has no special meaning here


def move(node, *words):
    words = *words, f"--endpoints={node.endpoints[0]}", f"--etcd-user={ROOT}"
    done = CliRunner().invoke(cli, words, catch_exceptions=False)
    assert done.exit_code == 0, done.output


def moves(directory, random):
    binary, file, [port] = find_etcd(), directory / "etcd.db", free_ports(1)
    flags = "--heartbeat-interval=10", "--election-timeout=100", "--bcrypt-cost=4"
    with EtcdCluster(binary, directory / "etcd", 1, flags) as cluster:
        theirs, ours = cluster.urls["e1"], f"http://127.0.0.1:{port}"
        etcd = Gateway(theirs, Access(user=ROOT), WAIT_SECONDS)
        for role in ROLES:
            etcd.ask("auth/role/add", name=role)
        for user in ("root", *USERS):
            etcd.ask("auth/user/add", name=user, password="secret")
        etcd.ask("auth/user/grant", user="root", role="root")
        draw_in_etcd(etcd, random)
        etcd.ask("auth/enable")
        before = allowed(theirs)
        save = (
            binary.with_name("etcdctl"),
            f"--endpoints={theirs}",
            f"--user={ROOT}",
            "snapshot",
            "save",
            file,
        )
        subprocess.run(save, check=True, capture_output=True, timeout=WAIT_SECONDS)
        with (
            RestoredNode(directory / "node", file, port) as node,
            Client(node.endpoints, timeout_seconds=WAIT_SECONDS) as client,
        ):
            client.users.add("role:root")
            wait_until_served(ours)
            assert allowed(ours) == before, "after the snapshot"
            for _ in range(2):
                draw_in_assent(client.users, random)
                wanted = allowed(ours)
                move(node, "export", f"--to-etcd={theirs}", "--replace")
                assert allowed(theirs) == wanted, "after the export"
                draw_in_etcd(etcd, random)
                move(node, "import", f"--from-etcd={theirs}", "--replace")
                assert allowed(ours) == wanted, "after the import, which takes no rights along"


def test_no_move_gives_or_takes_a_right(tmp_path):
    for number, random in enumerate(draws(2)):
        moves(tmp_path / str(number), random)
