"""The binary format: what Google's protobuf writes and reads, and any bytes give a message or Malformed."""

import typing

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore.etcd.proto.admin import AuthUserListResponse
from kvstore.etcd.proto.codec import MAX_DEPTH, Malformed, append, decode, encode
from kvstore.etcd.proto.fields import BOOL, BYTES, STRING, Message, Scalar, kind_of
from kvstore.etcd.proto.messages import (
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
    FilterType,
    KeyValue,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    RequestOp,
    ResponseHeader,
    ResponseOp,
    SortOrder,
    SortTarget,
    TxnRequest,
    TxnResponse,
    WatchCreateRequest,
)
from tests.unit.kvstore.etcd.any_message import ALL, any_kind, as_google_has_it, google_classes


def test_each_field_is_annotated_as_what_it_holds():
    python_types = {BOOL: bool, BYTES: bytes, STRING: str}
    for kind in ALL:
        hints = typing.get_type_hints(kind)
        numbers = [field.number for field in kind.FIELDS.values()]
        assert sorted(set(numbers)) == numbers, kind
        for name, field in kind.FIELDS.items():
            held = kind_of(kind, field)
            wanted = python_types.get(held, int) if isinstance(held, Scalar) else held
            if field.is_repeated:
                wanted = list[wanted]
            elif field.is_choice or issubclass(wanted, Message):
                wanted = wanted | None
            assert hints[name] == wanted, (kind, name)


HEADER = ResponseHeader(
    cluster_id=13566314636029691121, member_id=0xAB87D72AE66086A0, revision=4, raft_term=2
)
# What etcdctl 3.5.1 and etcd 3.5.1 sent to each other.
RECORDED = {
    b"\n\x05greet\x12\x05greeu\x18\x05(\x020\x03": RangeRequest(
        key=b"greet", range_end=b"greeu", limit=5, sort_order=SortOrder.DESCEND, sort_target=SortTarget.MOD
    ),
    b"\n\x10\x08\x01\x10\x02\x1a\x08greeting0\x00\x12\x13\x12\x11\n\x08greeting\x12\x05hallo\x12\x0c\n\n\n\x08greeting"
    b"\x1a\x0c\x1a\n\n\x08greeting": TxnRequest(
        compare=[
            Compare(result=CompareResult.GREATER, target=CompareTarget.MOD, key=b"greeting", mod_revision=0)
        ],
        success=[
            RequestOp(request_put=PutRequest(key=b"greeting", value=b"hallo")),
            RequestOp(request_range=RangeRequest(key=b"greeting")),
        ],
        failure=[RequestOp(request_delete_range=DeleteRangeRequest(key=b"greeting"))],
    ),
    b"\n\x1a\x08\xf1\x89\xee\xbd\x8b\xe9\xce\xa2\xbc\x01\x10\xa0\x8d\x82\xb3\xae\xe5\xf5\xc3\xab\x01\x18\x04"
    b" \x02\x10\x01\x1a\x06\x12\x04\n\x02\x18\x04\x1a!\n\x1f\n\x02\x18\x04\x12\x17\n\x08greeting\x10\x02"
    b"\x18\x04 \x03*\x05hallo \x01": TxnResponse(
        header=HEADER,
        succeeded=True,
        responses=[
            ResponseOp(response_put=PutResponse(header=ResponseHeader(revision=4))),
            ResponseOp(
                response_range=RangeResponse(
                    header=ResponseHeader(revision=4),
                    kvs=[
                        KeyValue(
                            key=b"greeting", create_revision=2, mod_revision=4, version=3, value=b"hallo"
                        )
                    ],
                    count=1,
                )
            ),
        ],
    ),
}


@pytest.mark.parametrize("data", RECORDED, ids=lambda data: type(RECORDED[data]).__name__)
def test_what_etcd_sends_is_read_and_written_alike(data):
    assert decode(type(RECORDED[data]), data) == RECORDED[data]
    assert encode(RECORDED[data]) == data


@given(any_kind)
@settings(max_examples=100, deadline=None, derandomize=True)
def test_google_reads_and_writes_the_same_bytes(message):
    theirs = as_google_has_it(message)
    data = theirs.SerializeToString(deterministic=True)
    assert encode(message) == data
    assert decode(type(message), data) == message


@given(st.sampled_from(ALL), st.binary(max_size=60))
@settings(max_examples=300, deadline=None, derandomize=True)
def test_any_bytes_are_a_message_or_malformed(kind, data):
    try:
        message = decode(kind, data)
    except Malformed:
        return
    assert decode(kind, encode(message)) == message


@given(any_kind, st.data())
@settings(max_examples=150, deadline=None, derandomize=True)
def test_harmed_messages_are_read_as_google_reads_them(message, data):
    sound = encode(message)
    at = data.draw(st.integers(0, len(sound)))
    harmed = sound[:at] + data.draw(st.binary(max_size=3)) + sound[at + data.draw(st.integers(0, 3)) :]
    try:
        ours = decode(type(message), harmed)
    except Malformed:
        return  # it may be stricter: a field of the wrong type is refused, as by etcd
    assert as_google_has_it(ours) == _known(google_classes()[type(message)].FromString(harmed))


def _known(message):
    message.DiscardUnknownFields()
    return message


@pytest.mark.parametrize(
    ("kind", "data", "complaint"),
    [
        (PutRequest, b"\x0a\x05key", "PutRequest: key is longer than its message"),
        (PutRequest, b"\x0a", "PutRequest ends within a number"),
        (PutRequest, b"\x08\x01", "PutRequest: key has the wrong wire type 0"),
        (PutRequest, b"\x7f", "PutRequest: there is no field 15 of wire type 7"),
        (PutRequest, b"\x18" + b"\xff" * 10 + b"\x01", "PutRequest: a number has more than ten bytes"),
        (PutRequest, b"\x7b\x08\x01", "PutRequest: group 15 does not end"),
        (PutRequest, b"\x7a\x05abc", "PutRequest: field 15 is longer than its message"),
        (AuthUserListResponse, b"\x12\x01\xff", "AuthUserListResponse: a text is not UTF-8"),
        # The length of the inner message ends within its number, which goes on behind it.
        (PutResponse, b"\x0a\x02\x18\x80\x01", "PutResponse: a number is longer than its message"),
    ],
)
def test_a_malformed_message_is_refused_with_its_reason(kind, data, complaint):
    with pytest.raises(Malformed) as refusal:
        decode(kind, data)
    assert str(refusal.value) == complaint


def test_unknown_fields_are_skipped():
    unknown = b"\x78\x05" + b"\x79" + b"8" * 8 + b"\x7a\x02ab" + b"\x7d" + b"4" * 4 + b"\x7b\x08\x01\x7c"
    assert decode(PutRequest, unknown + b"\x0a\x01k" + unknown) == PutRequest(key=b"k")


def test_numbers_of_a_list_come_packed_or_one_by_one():
    wanted = WatchCreateRequest(filters=[FilterType.NODELETE, FilterType.NOPUT, FilterType.NODELETE])
    assert decode(WatchCreateRequest, b"\x2a\x02\x01\x00\x28\x01") == wanted
    assert encode(wanted) == b"\x2a\x03\x01\x00\x01"
    with pytest.raises(Malformed, match="a number is longer than its list"):
        decode(WatchCreateRequest, b"\x2a\x01\x80\x01")


def test_the_last_value_counts_and_messages_merge():
    assert decode(PutRequest, b"\x0a\x01a\x0a\x01b") == PutRequest(key=b"b")
    header = encode(PutResponse(header=ResponseHeader(revision=7)))
    header += encode(PutResponse(header=ResponseHeader(raft_term=3)))
    assert decode(PutResponse, header) == PutResponse(header=ResponseHeader(revision=7, raft_term=3))


def test_one_member_of_a_choice_replaces_another():
    both = encode(Compare(mod_revision=5)) + encode(Compare(value=b""))
    assert decode(Compare, both) == Compare(value=b"")
    assert decode(Compare, both).mod_revision is None
    assert encode(Compare(version=0)) == b"\x20\x00"


def test_an_enum_keeps_a_number_without_a_name():
    message = decode(Compare, b"\x08\x09")
    assert message.result == 9
    assert encode(message) == b"\x08\x09"
    assert decode(Compare, b"\x08\x02").result is CompareResult.LESS


def test_messages_within_each_other_have_a_bound():
    def nested(levels):
        request = TxnRequest()
        for _ in range(levels):
            request = TxnRequest(success=[RequestOp(request_txn=request)])
        return request

    deepest = nested(MAX_DEPTH // 2)
    assert decode(TxnRequest, encode(deepest)) == deepest
    with pytest.raises(Malformed, match="more than 100 messages within each other"):
        decode(TxnRequest, encode(nested(MAX_DEPTH // 2 + 1)))
    with pytest.raises(Malformed, match="more than 100 messages within each other"):
        decode(TxnRequest, b"\x7b" * 5000)


def test_the_number_of_messages_has_a_bound():
    data = encode(TxnRequest(compare=[Compare()] * 3, success=[RequestOp(request_txn=TxnRequest())]))
    assert len(decode(TxnRequest, data, max_messages=5).compare) == 3
    with pytest.raises(Malformed, match="too many messages"):
        decode(TxnRequest, data, max_messages=4)


def test_a_buffer_takes_one_message_after_another():
    buffer = bytearray(b"first")
    append(KeyValue(key=b"k", lease=-1), buffer)
    assert bytes(buffer) == b"first\x0a\x01k\x30" + b"\xff" * 9 + b"\x01"
    assert decode(KeyValue, memoryview(buffer)[5:]).lease == -1


def test_a_message_is_made_of_its_own_fields():
    with pytest.raises(TypeError, match="PutRequest has no field kye"):
        PutRequest(kye=b"")
    assert repr(Compare(key=b"k", mod_revision=0)) == "Compare(key=b'k', mod_revision=0)"
    request = WatchCreateRequest()
    request.filters.append(FilterType.NOPUT)
    assert (request.filters, WatchCreateRequest().filters) == ([FilterType.NOPUT], [])
