"""The quick path accepts only what the general one accepts, and makes the same call and the same answer."""

from random import Random
from types import SimpleNamespace

import pytest

from kvstore.etcd.counters import CallCounters
from kvstore.etcd.method import Caller
from kvstore.etcd.own_writes import OwnWrites
from kvstore.etcd.proto.codec import decode, encode
from kvstore.etcd.proto.encoders import HeaderWriter
from kvstore.etcd.proto.messages import (
    Compare,
    CompareTarget,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
)
from kvstore.etcd.services import quick
from kvstore.etcd.services.table import BY_PATH
from kvstore.protocol import MalformedFrame

PROXY = SimpleNamespace(own_writes=OwnWrites(CallCounters(), 1), encoded_header=HeaderWriter(7, 8, 3).header)
NUMBERS = (0, 1, 127, 128, 16_384, 2**63 - 1, -1)
SIZES = (0, 1, 1, 20, 20, 100, 127, 128, 4096, 4097, 16_383, 16_384)
RECORD = [b"k", b"v", 2, 3, 1, 0]


def any_request(rng):
    key, value = rng.randbytes(rng.choice(SIZES)), rng.randbytes(rng.choice(SIZES))

    def rarely(other, usual):
        return other if rng.random() < 0.08 else usual

    put = PutRequest(key=rarely(b"other", key), value=value, lease=rarely(5, 0), prev_kv=rarely(True, False))
    get = RangeRequest(
        key=rarely(b"other", key), range_end=rarely(b"z", b""), serializable=rarely(True, False)
    )
    target = rarely(CompareTarget.CREATE, CompareTarget.MOD)
    compare = Compare(target=target, result=rarely(1, 0), key=key, mod_revision=rng.choice(NUMBERS))
    return TxnRequest(
        compare=[compare] * rarely(2, 1),
        success=[RequestOp(request_put=put)] * rarely(2, 1),
        failure=[RequestOp(request_range=get)] * rng.choice((0, 1, 1, 2)),
    )


def any_lock(rng):
    def rarely(other, usual):
        return other if rng.random() < 0.05 else usual

    directory = rng.randbytes(rng.choice((0, 1, 20, 20, 109, 110, 111, 200))) + rarely(b"", b"/")
    key, end = directory + b"7", directory[:-1] + rarely(b"1", b"0")
    put = PutRequest(key=rarely(b"other", key), value=rarely(b"v", b""), lease=rng.choice(NUMBERS))
    order = {"limit": rarely(2, 1), "sort_order": rarely(2, 1), "sort_target": rarely(3, 2)}
    oldest = RequestOp(request_range=RangeRequest(key=directory, range_end=end, **order))
    return TxnRequest(
        compare=[Compare(target=CompareTarget.CREATE, key=key, create_revision=rarely(1, 0))],
        success=[RequestOp(request_put=put), oldest],
        failure=[RequestOp(request_range=RangeRequest(key=key)), *[oldest] * rarely(2, 1)],
    )


def damaged(rng, data):
    at = rng.choice(
        (rng.randrange(min(len(data), 60) + 1), len(data) - rng.randrange(min(len(data), 40) + 1))
    )
    byte = bytes([rng.choice((0, 1, 0x0A, 0x12, 0x1A, 0x80, rng.randrange(256)))])
    return rng.choice((data[:at], data[:at] + byte + data[at:], data[:at] + byte + data[at + 1 :]))


def answer_of(call, result):
    try:
        return call.decode(result)
    except MalformedFrame:
        return None


def results(revision):
    put, found = [0, revision, None], [0, revision, 1, False, [RECORD]]
    outcomes = [(True, [put]), (False, [found]), (False, []), (1, [put]), (True, [[0, 9, None]]), (True, [])]
    for count, more in ((1, False), (300, True), (0, False), (True, False), (2, 1)):
        outcomes += [(True, [put, [0, revision, count, more, items]]) for items in ([RECORD], [], [[b"k"]])]
    outcomes += [(False, [found, found]), (True, [put, [0, 9, 1, False, [RECORD]]])]
    return [
        put,
        found,
        [0],
        [0, "x", True, []],
        *([0, revision, *outcome] for outcome in outcomes),
    ]


@pytest.mark.parametrize("make", [any_request, any_lock])
def test_the_quick_path_does_what_the_general_one_does(make):
    rng, method, taken = Random(41), BY_PATH[quick.PATH], 0
    for _ in range(1500):
        data = encode(make(rng))
        data = damaged(rng, data) if rng.random() < 0.5 else data
        call = quick.transaction(PROXY, data)
        if call is None:
            continue
        taken += 1
        request = decode(method.request, data)
        method.check(request)
        general = method.answer(PROXY, request, Caller())
        assert (call.kind, call.size_bytes) == (general.kind, general.size_bytes)
        assert call.next_body(1) == general.next_body(1)
        for result in results(rng.choice((2, 127, 128, 2**40, 2**63 - 1))):
            assert answer_of(call, result) == answer_of(general, result)
    assert 100 < taken < 1400
