"""Messages as JSON: what the gateway of etcd 3.5.1 answered to the same texts."""

import json

import pytest
from google.protobuf import json_format
from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore.etcd.proto.admin import AlarmRequest, HashResponse
from kvstore.etcd.proto.codec import Malformed
from kvstore.etcd.proto.json_mapping import Rounded, Unfinished, first_value, from_json, to_json
from kvstore.etcd.proto.messages import (
    Compare,
    CompareResult,
    CompareTarget,
    Event,
    EventType,
    KeyValue,
    PutRequest,
    RangeRequest,
    RangeResponse,
    RequestOp,
    ResponseHeader,
    SortOrder,
    TxnRequest,
    WatchRequest,
)
from tests.unit.kvstore.etcd.any_message import any_kind, as_google_has_it


def read(kind, text):
    return from_json(kind, first_value(text)[0])


def test_a_response_looks_as_from_etcd():
    response = RangeResponse(
        header=ResponseHeader(cluster_id=2**64 - 1, member_id=12360084281595299488, revision=22, raft_term=2),
        kvs=[KeyValue(key=b"foo", create_revision=6, mod_revision=22, version=16, value=b"\xff\xef")],
        more=True,
        count=1,
    )
    assert json.dumps(to_json(response), separators=(",", ":")) == (
        '{"header":{"cluster_id":"18446744073709551615","member_id":"12360084281595299488","revision":"22",'
        '"raft_term":"2"},"kvs":[{"key":"Zm9v","create_revision":"6","mod_revision":"22","version":"16",'
        '"value":"/+8="}],"more":true,"count":"1"}'
    )
    assert to_json(HashResponse(hash=3932488218)) == {"hash": 3932488218}
    assert to_json(Event(type=EventType.DELETE)) == {"type": "DELETE"}
    assert to_json(Event(type=9)) == {"type": 9}
    assert to_json(Compare(version=0, lease=None)) == {"version": "0"}


def test_a_request_may_be_written_in_many_ways():
    wanted = TxnRequest(
        compare=[Compare(result=CompareResult.LESS, target=CompareTarget.MOD, key=b"foo", mod_revision=-3)],
        success=[RequestOp(request_range=RangeRequest(key=b"foo", sort_order=SortOrder.DESCEND, limit=5))],
    )
    for text in [
        '{"compare":[{"result":"LESS","target":"MOD","key":"Zm9v","mod_revision":"-3"}],'
        '"success":[{"request_range":{"key":"Zm9v","sort_order":"DESCEND","limit":"5"}}]}',
        '{"compare":[{"result":2,"target":2,"key":"Zm\\r\\n9v","modRevision":-3}], "failure": null,'
        ' "success":[{"requestRange":{"key":[102,111,111],"sortOrder":2,"limit":" 5 "}}]} trailing',
    ]:
        assert read(TxnRequest, text) == wanted


def test_null_unknown_names_and_members_of_a_choice():
    assert read(PutRequest, "null") == PutRequest()
    assert read(PutRequest, '{"KEY":"YQ==","valeu":[5],"key":"YQ==","lease":null}') == PutRequest(key=b"a")
    assert read(TxnRequest, '{"compare":[null]}') == TxnRequest(compare=[Compare()])
    assert read(PutRequest, '{"prevKv":true,"prev_kv":false}') == PutRequest(prev_kv=True)
    both = read(RequestOp, '{"request_put":{"key":"YQ=="},"request_range":{"key":"YQ=="}}')
    assert both == RequestOp(request_put=PutRequest(key=b"a"))


# Recorded from etcd 3.5.1.
@pytest.mark.parametrize(
    ("kind", "text", "complaint"),
    [
        (PutRequest, "[]", "json: cannot unmarshal array into Go value of type map[string]json.RawMessage"),
        (PutRequest, '{"key":5}', "json: cannot unmarshal number into Go value of type []uint8"),
        (PutRequest, '{"key":"_-8="}', "illegal base64 data at input byte 0"),
        (PutRequest, '{"key":"/-8="}', "illegal base64 data at input byte 1"),
        (PutRequest, '{"key":"/+8"}', "illegal base64 data at input byte 0"),
        (PutRequest, '{"key":[300]}', "json: cannot unmarshal number 300 into Go value of type uint8"),
        (PutRequest, '{"lease":"7.5"}', "json: cannot unmarshal number 7.5 into Go value of type int64"),
        (PutRequest, '{"lease":true}', "json: cannot unmarshal bool into Go value of type int64"),
        (PutRequest, '{"lease":"abc"}', "invalid character 'a' looking for beginning of value"),
        (PutRequest, '{"lease":"0x7"}', "invalid character 'x' after top-level value"),
        (PutRequest, '{"lease":""}', "unexpected end of JSON input"),
        (
            PutRequest,
            '{"lease":"9223372036854775808"}',
            "json: cannot unmarshal number 9223372036854775808 into Go value of type int64",
        ),
        (PutRequest, '{"prev_kv":"true"}', "json: cannot unmarshal string into Go value of type bool"),
        (
            TxnRequest,
            '{"compare":{}}',
            "json: cannot unmarshal object into Go value of type []json.RawMessage",
        ),
        (
            RangeRequest,
            '{"sort_order":"descend"}',
            r'unknown value "\"descend\"" for enum etcdserverpb.RangeRequest.SortOrder',
        ),
        (AlarmRequest, '{"alarm":"x"}', r'unknown value "\"x\"" for enum etcdserverpb.AlarmType'),
        (
            RangeRequest,
            '{"sort_order":1.5}',
            "json: cannot unmarshal number 1.5 into Go value of type protoreflect.EnumNumber",
        ),
        (PutRequest, "{'a':1}", r"invalid character '\'' looking for beginning of object key string"),
        (PutRequest, '{"key":"YQ==",}', "invalid character '}' looking for beginning of object key string"),
        (PutRequest, '{"key" 5}', "invalid character '5' after object key"),
        (PutRequest, '{"key":"YQ==" "a"}', "invalid character '\"' after object key:value pair"),
        (PutRequest, '{"key":"a\nb"}', r"invalid character '\n' in string literal"),
        (PutRequest, '{"key":"a\\x"}', "invalid character 'x' in string escape code"),
        (PutRequest, '{"key":NaN}', "invalid character 'N' looking for beginning of value"),
        (PutRequest, "\ufeff{}", "invalid character 'ï' looking for beginning of value"),
        (PutRequest, '{"key"', "unexpected EOF"),
    ],
)
def test_a_refusal_has_the_text_of_etcd(kind, text, complaint):
    with pytest.raises(Malformed) as refusal:
        read(kind, text)
    assert str(refusal.value) == complaint


@pytest.mark.parametrize("number", ["60.0", '"60.0"', "1e3", "-7.0", "9007199254740991.0", "-0.0", "0.050e3"])
def test_a_whole_number_may_have_a_point_as_in_etcd_3_6(number):
    lease = read(PutRequest, f'{{"lease":{number}}}').lease
    assert type(lease) is int and lease == float(number.strip('"'))


@pytest.mark.parametrize("number", ["1e6", "-1.23457E+06", '"1.7984448410155e+15"', "9007199254740993.0"])
def test_a_whole_number_that_may_have_lost_digits_is_refused(number):
    with pytest.raises(Rounded):
        read(PutRequest, f'{{"lease":{number}}}')


@pytest.mark.parametrize(
    "number", ["4503599627370497.5", "59.99999999999999999", '"1.0000000000000000001"', "1e-400"]
)
def test_a_fraction_is_refused_even_if_its_nearest_float_is_whole(number):
    with pytest.raises(Malformed):
        read(PutRequest, f'{{"lease":{number}}}')


def test_too_much_is_refused():
    for text in ["[" * 100_000, '{"success":[{"request_txn":' * 60 + "{}" + "}]}" * 60]:
        with pytest.raises(Malformed, match="exceeded max depth"):
            read(TxnRequest, text)
    with pytest.raises(Malformed, match="cannot unmarshal number"):
        read(PutRequest, f'{{"lease":{"9" * 5000}}}')


@given(any_kind)
@settings(max_examples=100, deadline=None, derandomize=True)
def test_google_writes_the_same_json(message):
    theirs = json_format.MessageToDict(as_google_has_it(message), preserving_proto_field_name=True)
    assert theirs == to_json(message)
    assert read(type(message), json.dumps(to_json(message))) == message


@given(any_kind, st.data())
@settings(max_examples=100, deadline=None, derandomize=True)
def test_the_beginning_of_a_value_is_told_from_a_malformed_one(message, data):
    text = json.dumps(to_json(message))
    assert first_value(f" {text}{text}") == (json.loads(text), len(text) + 1)
    with pytest.raises(Unfinished):
        first_value(text[: data.draw(st.integers(0, len(text) - 1))])


def test_a_value_may_be_cut_anywhere():
    text = '{"a":[true,false,null,-1.5e-3,"\\n\\ud800\\udc00\\u00e9"]}'
    assert first_value(text)[1] == len(text)
    for length in range(len(text)):
        with pytest.raises(Unfinished):
            first_value(text[:length])


JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=8),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=8), inner, max_size=3),
    max_leaves=8,
)


@given(any_kind, st.data())
@settings(max_examples=150, deadline=None, derandomize=True)
def test_any_json_is_a_message_or_malformed(message, data):
    value = to_json(message)
    if value:
        value[data.draw(st.sampled_from(sorted(value)))] = data.draw(JSON)
    try:
        made = read(type(message), json.dumps(value))
    except Malformed:
        return
    assert from_json(type(message), to_json(made)) == made


@pytest.mark.parametrize("number", ["1.7984448410155e+15", '"1.7984448410155e+15"', "1e14", "1e+06", "1e999"])
@pytest.mark.parametrize(
    ("kind", "text"),
    [
        (RangeRequest, '{"revision":%s}'),
        (TxnRequest, '{"compare":[{"target":"MOD","mod_revision":%s}]}'),
        (WatchRequest, '{"create_request":{"start_revision":%s}}'),
    ],
)
def test_a_large_number_in_the_form_of_a_float_is_refused_as_rounded(kind, text, number):
    with pytest.raises(Rounded, match="only some digits"):
        read(kind, text % number)
