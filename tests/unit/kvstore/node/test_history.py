"""Times, authors and kept paths in whole nodes, with a clock that the test moves."""

from itertools import pairwise
from typing import Any

import pytest

from kvstore import protocol
from kvstore.base.codes import CLIENTS, TREE_ONLY
from kvstore.protocol import Results, history
from kvstore.protocol.clients import INTRODUCE, Program, encode_verb
from kvstore.protocol.history import BY_EXPIRY, Author
from kvstore.protocol.key_paths import tree_range
from kvstore.protocol.leases import grant_body
from tests.harness.bodies import keep_body
from tests.harness.memory_cluster import DATE, MemoryCluster

DAY = 86_400


class Writer:
    """A client with a name and a session, which follows the leader."""

    def __init__(self, cluster: MemoryCluster, name: str = "") -> None:
        self._cluster, self._name, self._callers, self._sequence = cluster, name, {}, 0
        self._session = self.ask(protocol.WRITE, protocol.open_session_body(cluster.rng.randbytes(16)))[2]

    def ask(self, kind: int, body: bytes) -> Any:
        leader = self._cluster.leader()
        if leader not in self._callers:
            self._callers[leader] = self._cluster.client(leader)
            self._callers[leader].ask(CLIENTS, [encode_verb(INTRODUCE, Program(self._name, "web1", 7))])
        self._callers[leader].ask(kind, [body])
        self._cluster.run(0.05)
        [reply] = self._callers[leader].replies()
        assert isinstance(reply, Results), reply
        return protocol.split_results(reply.blob, 1)[0]

    def write(self, encode: Any, *arguments: Any) -> Any:
        self._sequence += 1
        return self.ask(protocol.WRITE, encode(self._session, self._sequence, self._sequence, *arguments))

    def put(self, key: bytes, value: bytes = b"") -> int:
        return self.write(protocol.put_body, key, value)[1]

    def keep(self, path: bytes, seconds: int) -> None:
        assert self.write(keep_body, path, seconds, 0)[0] == protocol.OK

    def log(self, path: bytes) -> list[Any]:
        """Returns the stamps, the newest first."""
        return self.ask(protocol.READ, history.log_body(*tree_range(path), TREE_ONLY))[5]


@pytest.fixture
def cluster() -> MemoryCluster:
    return MemoryCluster(1, records_history=True)


def fail_over(cluster: MemoryCluster, skew: float = 0.0) -> None:
    """The next leader's clock is wrong by `skew`."""
    old = cluster.leader()
    cluster.dates = dict.fromkeys(cluster.names, DATE + skew)
    cluster.crash(old)
    cluster.run(2.0)
    cluster.start(old)


def test_the_first_write_has_the_leaders_time_and_its_clients_name(cluster: MemoryCluster) -> None:
    one, other = Writer(cluster, "billing"), Writer(cluster, "deploy")
    began = DATE + cluster.clock.now()
    revisions = [one.put(b"/a"), other.put(b"/a"), one.put(b"/a")]
    stamps = one.log(b"/a")[::-1]
    assert [stamp[0] for stamp in stamps] == revisions
    assert [Author(*stamp[2:]) for stamp in stamps] == [
        Author(client=name, host="web1") for name in ("billing", "deploy", "billing")
    ]
    assert began - 0.01 <= stamps[0][1] / 1000 < stamps[1][1] / 1000 < DATE + cluster.clock.now()


def test_a_leader_whose_clock_is_behind_repeats_the_last_time(cluster: MemoryCluster) -> None:
    writer = Writer(cluster, "billing")
    writer.put(b"/a")
    fail_over(cluster, -DAY)
    writer.put(b"/a")
    second, first = writer.log(b"/a")
    assert second[1] - first[1] in range(1000) and second[2:] == first[2:]


def test_the_end_of_a_lease_has_its_own_time(cluster: MemoryCluster) -> None:
    writer = Writer(cluster)
    lease = writer.write(grant_body, 5)[2]
    writer.write(lambda *head: protocol.put_body(*head, b"/a", b"", lease=lease))
    cluster.run(20.0)
    end, put = writer.log(b"/a")
    assert end[2] == BY_EXPIRY and 4000 < end[1] - put[1] < 8000


def test_nothing_is_recorded_until_every_member_has_told_its_version(cluster: MemoryCluster) -> None:
    cluster.crash("n3")
    writer = Writer(cluster, "billing")
    writer.put(b"/a")
    assert writer.log(b"/a") == []
    cluster.start("n3")
    cluster.run(3.0)
    revision = writer.put(b"/a")
    assert [(stamp[0], Author(*stamp[2:]).client) for stamp in writer.log(b"/a")] == [(revision, "billing")]


def test_a_kept_change_expires_with_elapsed_time_and_not_with_the_date(cluster: MemoryCluster) -> None:
    writer = Writer(cluster)
    writer.keep(b"/a", 20)
    first, second = writer.put(b"/a", b"1"), writer.put(b"/a", b"2")
    writer.write(protocol.compact_body, writer.put(b"/b"))
    past = history.from_kept(protocol.range_body(b"/a", revision=first))
    fail_over(cluster, 400 * DAY)
    writer.put(b"/b")
    cluster.run(10.0)
    assert writer.ask(protocol.READ, past)[4][0][1] == b"1"
    assert writer.ask(protocol.READ, protocol.range_body(b"/a", revision=first))[0] == protocol.COMPACTED
    cluster.run(15.0)
    assert writer.ask(protocol.READ, past)[::2] == [protocol.COMPACTED, second]
    index = cluster.status(cluster.leader())["last_index"]
    cluster.run(5.0)
    assert cluster.status(cluster.leader())["last_index"] == index, "nothing is left to age"


def test_writes_without_a_pause_share_a_time_for_a_tenth_of_a_second(cluster: MemoryCluster) -> None:
    writer, caller = Writer(cluster), cluster.client(cluster.leader())
    for _ in range(100):
        caller.ask(protocol.WRITE, [protocol.put_body(0, 0, 0, b"/a", b"")])
        cluster.run(0.004)
    times = sorted({stamp[1] for stamp in writer.log(b"/a")})
    assert len(times) >= 4 and all(99 <= later - earlier <= 110 for earlier, later in pairwise(times))
