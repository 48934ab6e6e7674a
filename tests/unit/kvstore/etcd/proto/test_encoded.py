"""What is written without messages is what the messages would be."""

from random import Random

from kvstore.client import Event, KeyValue, WatchBatch
from kvstore.etcd.proto import messages
from kvstore.etcd.proto.codec import encode
from kvstore.etcd.proto.encoders import (
    SECOND,
    EventWriter,
    HeaderWriter,
    events_response,
    range_response,
    record_parts,
    records,
    response_of_one,
)
from kvstore.etcd.proto.messages import EventType, PutResponse, RangeResponse, ResponseHeader, WatchResponse
from kvstore.etcd.proxy import record

NUMBERS = (1, 127, 128, 16_383, 16_384, 2**21, 2**35, 2**63 - 1)


def any_record(rng: Random) -> KeyValue:
    key = rng.randbytes(rng.choice((1, 20, 200, 4096)))
    value = rng.randbytes(rng.choice((0, 1, 127, 128, 20_000)))
    created = rng.choice(NUMBERS)
    changed = rng.choice((created, *NUMBERS))
    return KeyValue(key, value, created, changed, rng.choice(NUMBERS), rng.choice((0, *NUMBERS)))


def test_headers() -> None:
    for cluster_id, member_id, term in ((1, 2**64 - 1, 1), (2**63, 5, 300)):
        writer = HeaderWriter(cluster_id, member_id, term)
        for revision in NUMBERS:
            header = ResponseHeader(
                cluster_id=cluster_id, member_id=member_id, revision=revision, raft_term=term
            )
            assert writer.header(revision) == encode(PutResponse(header=header))


def test_records() -> None:
    rng = Random(1)
    items = [any_record(rng) for _ in range(300)]
    encoded = records(SECOND, items)
    assert encoded == encode(RangeResponse(kvs=list(map(record, items))))
    assert b"".join(record_parts(items)) == encoded and 4 < len(record_parts(items)) < 100
    for more, count in ((True, 300), (False, 0)):
        header = ResponseHeader(cluster_id=7, member_id=8, revision=9, raft_term=3)
        parts = range_response(HeaderWriter(7, 8, 3).header(9), [encoded], more=more, count=count)
        kvs = list(map(record, items))
        assert b"".join(parts) == encode(RangeResponse(header=header, kvs=kvs, more=more, count=count))


def test_a_response_with_one_record() -> None:
    rng = Random(3)
    writer = HeaderWriter(7, 8, 3)
    for _ in range(200):
        item, revision = any_record(rng), rng.choice(NUMBERS)
        header = ResponseHeader(cluster_id=7, member_id=8, revision=revision, raft_term=3)
        expected = encode(RangeResponse(header=header, kvs=[record(item)], count=1))
        assert response_of_one(writer.header(revision), item) == expected


def test_events() -> None:
    rng = Random(2)
    header = ResponseHeader(cluster_id=7, member_id=8, revision=9, raft_term=3)
    encoded_header = HeaderWriter(7, 8, 3).header(9)
    writer = EventWriter()
    for number in range(200):
        previous = rng.choice((None, any_record(rng)))
        put, deleted = any_record(rng), any_record(rng)
        batch = WatchBatch(
            9,
            [
                Event(0, *put, previous),
                Event(1, deleted.key, b"", 0, deleted.mod_revision, 0, 0, previous),
            ],
        )
        before = None if previous is None else record(previous)
        gone = messages.KeyValue(key=deleted.key, mod_revision=deleted.mod_revision)
        expected = WatchResponse(
            header=header,
            watch_id=number,
            fragment=number % 2 == 1,
            events=[
                messages.Event(kv=record(put), prev_kv=before),
                messages.Event(type=EventType.DELETE, kv=gone, prev_kv=before),
            ],
        )
        for _ in range(2):  # the second time, it may remember them
            events = writer.events(batch)
            response = events_response(encoded_header, number, events, is_cut=number % 2 == 1)
            assert response == encode(expected)


def test_a_response_is_shared_only_by_watches_that_need_the_same() -> None:
    rng, writer = Random(3), EventWriter()
    known = [WatchBatch(9, [Event(0, b"a", value, 9, 9, 1, 0, None)]) for value in (b"x", b"y")]
    for _ in range(200):
        header, number = HeaderWriter(7, 8, rng.randint(1, 2)).header(9), rng.randrange(2)
        batches = rng.choices(known, k=rng.randint(1, 2))
        events = [event for batch in batches for event in writer.events(batch)]
        response = writer.response(header, number, batches)
        assert response == events_response(header, number, events, is_cut=False)
        assert writer.response(header, number, [*batches]) is response
