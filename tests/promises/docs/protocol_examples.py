"""The example frames of docs/protocol.md, made by the code that the service itself uses.

Each entry is a name and the parts of one message; the document shows them in hexadecimal under that name.
"""

import msgpack

from kvstore import protocol
from kvstore.base.codes import CLIENTS, WAIT
from kvstore.client.locks.line import Contender
from kvstore.client.ops.txn import transaction_call
from kvstore.protocol import watch
from kvstore.protocol.admin import ListMembers, encode_admin
from kvstore.protocol.clients import LIST, encode_verb
from kvstore.protocol.locks import turn_body
from kvstore.protocol.snapshot_requests import Open, encode_snapshot_request

KEY, VALUE = b"/app/x", b"30"
LOCK = b"/lock"
PREFIX, PREFIX_END = protocol.prefix_range(b"/app/")
RECORD = (KEY, VALUE, 2, 2, 1, 0)
EVENT: protocol.Event = (protocol.EVENT_PUT, *RECORD)
TOPIC = watch.stream_topic(PREFIX, PREFIX_END)
EPOCH = 5 << 32


def _packed(value: object) -> bytes:
    packed: bytes = msgpack.packb(value)
    return packed


class _Lease:
    id = 26

    def remaining(self) -> float:
        return 10.0


def _claim_body() -> bytes:
    """How the client library takes its place in the queue of a lock."""
    claim = transaction_call(Contender(LOCK, b"me", _Lease(), 5.0)._claim(())).encode
    assert claim is not None, "to take a place is to write"
    return claim(9, 3, 3, flags=0)


def examples() -> dict[str, list[bytes]]:
    """Name to the parts of the message."""
    put = protocol.put_body(0, 0, 0, KEY, VALUE)
    get_prefix = protocol.range_body(PREFIX, PREFIX_END)
    history = protocol.watch_history_body(PREFIX, PREFIX_END, start_revision=2)
    members = encode_admin(ListMembers())
    snapshot = encode_snapshot_request(Open(bytes(range(16))))
    stored = _packed((protocol.OK, 2, None))
    not_leader = (protocol.NOT_LEADER, "another node leads", "n2", "tcp://n2:7002")
    return {
        "put request": [protocol.encode_request(protocol.WRITE, 2, 5000, [put])],
        "put reply": [protocol.encode_results(2, 1, stored)],
        "put refused": [protocol.encode_refused(2, 1, *not_leader)],
        "range request": [protocol.encode_request(protocol.READ, 3, 5000, [get_prefix])],
        "place request": [protocol.encode_request(protocol.WRITE, 9, 5000, [_claim_body()])],
        "wait request": [protocol.encode_request(WAIT, 14, 5000, [turn_body(LOCK, 0, _Lease.id, 8, 2500)])],
        "status request": [protocol.encode_request(protocol.STATUS, 4, 1000, [])],
        "metrics request": [protocol.encode_request(protocol.METRICS, 12, 1000, [])],
        "clients request": [protocol.encode_request(CLIENTS, 13, 1000, [encode_verb(LIST)])],
        "members request": [protocol.encode_request(protocol.ADMIN, 10, 5000, [members])],
        "snapshot request": [protocol.encode_request(protocol.SNAPSHOT, 11, 5000, [snapshot])],
        "history request": [protocol.encode_request(protocol.STALE_READ, 5, 5000, [history])],
        "stream subscription": [b"\x01" + TOPIC],
        "stream message": [
            TOPIC,
            watch.encode_stream_header(EPOCH, 1, 2),
            watch.encode_events([EVENT]),
        ],
        "stream heartbeat": [
            TOPIC,
            watch.encode_stream_header(EPOCH, 1, 7),
            watch.encode_events([]),
        ],
        "pulse": [b"\x00H" + bytes(range(8)), *watch.encode_pulse(7, [(TOPIC, EPOCH, 1)])],
        "path message": [KEY, watch.encode_path_header(EVENT), VALUE],
        "cluster message": [
            protocol.CLUSTER_TOPIC,
            watch.encode_cluster_event("leader_elected", 3, "n2"),
        ],
    }
