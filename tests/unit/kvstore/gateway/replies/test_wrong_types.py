"""Clients in other languages: a wrong type is named, and the numbers of a node fit into a float."""

from random import Random

import pytest
from msgpack import packb

from kvstore import protocol
from kvstore.gateway.replies import wrong_types
from kvstore.protocol.arguments import BAD_ARGUMENTS
from kvstore.protocol.operations import OPERATIONS, WRITES
from kvstore.watch.hub import MAX_INCARNATION, WatchHub
from tests.harness.memory_cluster import MemoryCluster
from tests.harness.watch_host import FakeHost
from tests.system.cluster.garbage import PAYLOADS

PUT = [0, 0, 0, 1, b"k", b"v", 0, 0]
GET = [16, b"k", b"", 0, 0, 0]


@pytest.fixture
def cluster():
    made = MemoryCluster(1, 1)
    made.leader()
    return made


@pytest.mark.parametrize(
    ("body", "said"),
    [
        ([0, 0, 0, 1, "k", b"v", 0, 0], "PUT: key must be bin, not str"),
        ([0, 0, 0, 1, b"k", [1], 0, 0], "PUT: value must be bin, not array"),
        ([0, 0, 0, 1, b"k", bytes(99_000), 6e12, 0], "PUT: lease must be int, not float"),
        ([0, 0, 0, 1, b"k", b"v"], "PUT takes 4 arguments (key, value, lease, flags), not 2"),
        ([0, 1.0, *PUT[2:]], "sequence must be int, not float"),
        ([0, 0, 0, 7, "60", 0], "LEASE_GRANT: ttl must be int, not str"),
        ([0, 0, 0, 9, 1, 2, True], "LEASE_KEEPALIVE: id must be int, not bool"),
        ([0, 0, 0, 15, "why", 2, b"k", None, 0], "DELETE: range_end must be bin, not nil"),
        ([0, 0, 0, 6, packb([3, 0, b"k", b"", 2.0]), b"", b""], "compare: operand must be int, not float"),
        ([0, 0, 0, 6, b"", packb(GET) + packb([1, b"k", 5, 0, 0]), b""], "PUT: value must be bin, not int"),
        ([16, b"k", None, 0, 0, 0], "RANGE: range_end must be bin, not nil"),
        ([21, "/", 0, b"", 0], "CHILDREN: path must be bin, not str"),
    ],
)
def test_a_wrong_argument_among_right_requests_is_named(cluster, body, said):
    kind, right = (protocol.READ, GET) if body[0] else (protocol.WRITE, PUT)
    before, (code, message), after = cluster.client("n1").call(kind, [*map(packb, [right, body, right])])
    assert (before[0], code, after[0], message.partition("; ")[2]) == (0, protocol.BAD_REQUEST, 0, said)


def test_a_value_that_looks_like_an_error_stays_as_it_is(cluster):
    client = cluster.client("n1")
    client.call(protocol.WRITE, [protocol.put_body(0, 0, 0, b"k", BAD_ARGUMENTS)])
    assert [each[4][0][1] for each in client.call(protocol.READ, [packb(GET)] * 2)] == [BAD_ARGUMENTS] * 2


def test_a_library_without_bin_is_told_so(cluster):
    client = cluster.client("n1")
    client._connection.send(b"\x01" + packb([1, 1, 5000, [packb(PUT)]], use_bin_type=False))
    cluster.run(0.01)
    assert client.replies()[0].message.endswith("each body must be bin, not str")


def test_the_name_of_each_argument_tells_its_type():
    samples = {"int": [0, 1, 3, 4], "bin": [b"/a", b"1"], "str": ["a"]}
    for row in OPERATIONS.values():
        for name, kind in (row.arguments or {}).items():
            assert None in map(kind, samples[wrong_types._WANTED.get(name, "int")]), (row.name, name)


def test_no_bytes_make_the_explanation_fail():
    rng = Random(1)
    items = [
        0,
        1,
        6,
        15,
        31,
        None,
        1.5,
        "a",
        b"",
        b"\xc1",
        b"\x90",
        b"\xdd\xff\xff\xff\xff\x09",
        packb(GET),
        {},
    ]
    for _ in range(3000):
        code = rng.choice(list(OPERATIONS))
        body = packb([0, 0, 0] * (code in WRITES) + [code, *rng.choices(items, k=rng.randrange(6))])
        kind = protocol.WRITE if code in WRITES else protocol.READ
        request = protocol.Request(kind, 7, 0, [body, body[: rng.randrange(len(body))]])
        results = protocol.split_results(wrong_types.explained(BAD_ARGUMENTS * 2, request, 7), 2)
        assert [each[0] for each in results] == [protocol.BAD_REQUEST] * 2
    for draw in PAYLOADS * 20:
        assert wrong_types.explained_frame(draw(rng), "wrong").startswith("wrong")


def test_javascript_can_compare_epochs_and_watch_ids(cluster):
    assert WatchHub(MAX_INCARNATION, FakeHost())._next_epoch <= 2**52
    assert 0 < cluster.status("n1")["watch_id"] < 2**53
