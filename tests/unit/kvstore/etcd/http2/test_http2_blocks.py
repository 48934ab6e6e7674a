"""Header blocks, against the examples of RFC 7541 and the encoder of the `hpack` package."""

import pytest
from hpack import Decoder, Encoder
from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore.etcd.http2.frames import ConnectionFault, ErrorCode
from kvstore.etcd.http2.headers import NO_TABLE, TABLE_BYTES, BlockReader, encode_headers

WWW = [(":method", "GET"), (":scheme", "http"), (":path", "/"), (":authority", "www.example.com")]
CUSTOM = [
    (":method", "GET"),
    (":scheme", "https"),
    (":path", "/index.html"),
    (":authority", "www.example.com"),
    ("custom-key", "custom-value"),
]


@pytest.mark.parametrize(
    "blocks",
    [
        (
            "8286 8441 0f77 7777 2e65 7861 6d70 6c65 2e63 6f6d",
            "8286 84be 5808 6e6f 2d63 6163 6865",
            "8287 85bf 400a 6375 7374 6f6d 2d6b 6579 0c63 7573 746f 6d2d 7661 6c75 65",
        ),
        (
            "8286 8441 8cf1 e3c2 e5f2 3a6b a0ab 90f4 ff",
            "8286 84be 5886 a8eb 1064 9cbf",
            "8287 85bf 4088 25a8 49e9 5ba9 7d7f 8925 a849 e95b b8e8 b4bf",
        ),
    ],
    ids=["plain", "packed"],
)
def test_the_requests_of_the_specification(blocks):
    """RFC 7541, appendices C.3 and C.4"""
    reader = BlockReader()
    fields = [reader.read(bytes.fromhex(each)) for each in blocks]
    assert fields == [WWW, [*WWW, ("cache-control", "no-cache")], CUSTOM]


@pytest.mark.parametrize(
    "block",
    [
        b"\x80",  # no entry 0
        b"\xbe",  # the first of an empty table
        b"\xff",  # a number without its end
        b"\xff\xff\xff\xff\xff\xff\x00",  # a number without limit
        b"\x40",  # a name that is missing
        b"\x00\x05abc",  # a name without its end
        b"\x00\x01a\x05abc",  # a value without its end
        b"\x00\x01a",  # no value
        b"\x00\x01a\x81\x00",  # packed text that ends within a sign
        b"\x00\x01a\x84\xff\xff\xff\xff",  # the sign for the end
        b"\x82\x20",  # a table changes its size after a field
        b"\x3f\xe2\x1f",  # a table of 4097 bytes
    ],
)
def test_a_block_that_cannot_be_read_ends_the_connection(block):
    with pytest.raises(ConnectionFault) as caught:
        BlockReader().read(block)
    assert caught.value.code == ErrorCode.COMPRESSION_ERROR


def test_the_table_holds_no_more_than_its_size():
    """RFC 7541, section 4.4"""
    reader, field = BlockReader(), ("a", "x" * 95)  # 128 bytes, with what each entry counts
    for _ in range(100):
        assert reader.read(b"\x40\x01a\x5f" + b"x" * 95) == [field]
    assert reader.read(bytes([0x80 + 61 + 32])) == [field]
    with pytest.raises(ConnectionFault):
        reader.read(bytes([0x80 + 61 + 33]))


TEXT = st.text(st.characters(max_codepoint=255), max_size=30)
FIELDS = st.lists(
    st.tuples(
        st.sampled_from([":path", "content-type", "te", "grpc-timeout", "x"]) | TEXT.filter(bool),
        st.sampled_from(["", "/", "trailers", "x" * 2000, "y" * 4064]) | TEXT,
        st.booleans(),
    ),
    max_size=8,
)
SIZES = st.none() | st.sampled_from([0, 40, 100, TABLE_BYTES])


@given(st.lists(st.tuples(FIELDS, st.booleans(), SIZES), max_size=8))
@settings(max_examples=80, deadline=None, derandomize=True)
def test_what_any_encoder_writes_is_read(blocks):
    encoder, reader = Encoder(), BlockReader()
    for fields, is_packed, table_bytes in blocks:
        if table_bytes is not None:
            encoder.header_table_size = table_bytes
        wanted = [(name, value) for name, value, _ in fields]
        raw = [(name.encode("latin-1"), value.encode("latin-1"), secret) for name, value, secret in fields]
        assert reader.read(encoder.encode(raw, huffman=is_packed)) == wanted


@given(st.lists(FIELDS, max_size=5), st.sampled_from([0, 100, TABLE_BYTES]))
@settings(max_examples=60, deadline=None, derandomize=True)
def test_what_is_written_can_be_read_by_any_decoder(blocks, table_bytes):
    """Whatever table the client offers, and whichever blocks came before."""
    decoder = Decoder()
    decoder.max_allowed_table_size = table_bytes
    start = NO_TABLE
    for fields in blocks:
        headers = tuple((name, value) for name, value, _ in fields)
        assert decoder.decode(start + encode_headers(headers)) == list(headers)
        start = b""


@given(st.lists(st.binary(max_size=60), max_size=5))
@settings(max_examples=300, deadline=None, derandomize=True)
def test_any_bytes_are_read_or_refused(blocks):
    reader = BlockReader()
    for block in blocks:
        try:
            fields = reader.read(block)
        except ConnectionFault as fault:
            assert fault.code == ErrorCode.COMPRESSION_ERROR
            return
        assert len(fields) <= len(block)


def test_equal_blocks_are_known_until_the_table_changes():
    reader = BlockReader()
    first, second, newest = b"\x40\x01a\x011", b"\x40\x01b\x012", b"\xbe"
    assert reader.read(first) == [("a", "1")]
    reader.remember(first, {"a": "1"})  # in vain: read again, it adds another entry
    assert reader.known(first) is None
    assert reader.read(newest) == [("a", "1")]
    reader.remember(newest, {"a": "1"})
    assert reader.known(newest) == {"a": "1"}
    assert reader.read(second) == [("b", "2")]
    assert reader.known(newest) is None
    assert reader.read(newest) == [("b", "2")]
