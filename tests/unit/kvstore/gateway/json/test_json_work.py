"""How much of a node's turn a transaction in JSON takes."""

import json

import pytest

from kvstore.gateway.admission.frame_work import extra_work
from kvstore.node.node import LIMITS


def txn(value, steps=1):
    return json.dumps({"op": "txn", "then": [{"op": "put", "key": "/a", "value": value}] * steps}).encode()


@pytest.mark.parametrize("text", ["x", '"', "\\", '\\"[1,'])
def test_the_length_of_a_value_is_no_work(text):
    assert extra_work(txn(text * 33_000)) == extra_work(txn("x" * 200)) < LIMITS.drain_bytes / 100


@pytest.mark.parametrize(
    "frame",
    [txn([[]] * 10_000), txn(["\\", *[[]] * 10_000]), txn("x" * 100, steps=300), txn("x" * (600 << 10))],
    ids=["an array", "an array after a backslash", "many steps", "too long to weigh"],
)
def test_what_is_slow_to_read_takes_a_whole_turn(frame):
    assert extra_work(frame) >= LIMITS.drain_bytes


def test_the_conditions_of_a_put_weigh_as_those_of_a_txn():
    put = {"op": "put", "key": "/a", "value": "", "ttl": 5, "when": [[]] * 10_000}
    assert extra_work(json.dumps(put).encode()) >= LIMITS.drain_bytes
