"""Users on whole nodes: all of them refuse the same writes, whether they had the log or a snapshot."""

import msgpack
import pytest

from kvstore import protocol
from kvstore.base import codes
from kvstore.protocol.users import user_body, user_tag_of
from tests.harness.memory_cluster import MemoryCluster
from tests.unit.kvstore.node.snapshot_cluster import INTERVAL, converge, machine_of, make, write

APP = (codes.TREE, b"/app", b"")


def add_user(cluster: MemoryCluster) -> bytes:
    """Returns the mark of a user that may write /app."""
    caller = cluster.client(cluster.leader())
    [added, granted] = caller.call(
        protocol.WRITE,
        [
            user_body(0, 0, 0, codes.ADD_USER, "web"),
            user_body(0, 0, 0, codes.GRANT, "web", codes.WRITES, *APP),
        ],
    )
    assert added[0] == granted[0] == protocol.OK and isinstance(added[2], int)
    return user_tag_of(added[2])


@pytest.mark.parametrize("seed", range(2))
def test_no_write_behind_a_removal_is_applied_on_any_node(seed: int) -> None:
    """One node is away meanwhile, and gets a snapshot."""
    cluster = make(seed)
    mark = add_user(cluster)
    leader = cluster.leader()
    caller = cluster.client(leader)
    away = next(name for name in cluster.names if name != leader)
    cluster.crash(away)
    puts = [mark + protocol.put_body(0, 0, 0, b"/app/%d" % number, b"v") for number in range(60)]
    remove = user_body(0, 0, 0, codes.REMOVE_USER, "web")
    results = caller.call(protocol.WRITE, [*puts[:30], remove, *puts[30:]])
    assert [result[0] for result in results] == [protocol.OK] * 31 + [protocol.PERMISSION_DENIED] * 30
    write(caller, 3 * INTERVAL)
    cluster.start(away)
    converge(cluster)
    for name in cluster.names:
        [counted] = machine_of(cluster, name).query([protocol.range_body(b"/app/", b"/app0")])
        assert msgpack.unpackb(counted)[2] == 30
        assert cluster.status(name)["fenced"] is None and cluster.status(name)["users"] == 0


def test_users_are_there_after_a_restart_of_all_nodes() -> None:
    cluster = make(2)
    mark = add_user(cluster)
    write(cluster.client(cluster.leader()), 2 * INTERVAL)
    cluster.run(0.5)
    for name in cluster.names:
        cluster.crash(name)
    for name in cluster.names:
        cluster.start(name)
    caller = cluster.client(cluster.leader())
    puts = [mark + protocol.put_body(0, 0, 0, key, b"v") for key in (b"/app/a", b"/b")]
    assert [result[0] for result in caller.call(protocol.WRITE, puts)] == [
        protocol.OK,
        protocol.PERMISSION_DENIED,
    ]
    converge(cluster)
