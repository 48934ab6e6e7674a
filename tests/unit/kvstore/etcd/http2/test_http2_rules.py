"""What a client may not do, and what it is told (RFC 9113; each test names the section)."""

import pytest

from kvstore.etcd.http2.connection import (
    CONNECTION_WINDOW_BYTES,
    MAX_IDLE_FRAMES,
    MAX_STREAMS,
    MAX_UNREAD_REPLIES,
    RESET_COST,
    STREAM_WINDOW_BYTES,
    DataReceived,
    Http2Connection,
    RequestStarted,
    StreamReset,
)
from kvstore.etcd.http2.rules import MAX_HEADER_LIST_BYTES
from tests.unit.kvstore.etcd.http2_client import (
    ACK,
    CALM,
    CANCEL,
    CLOSED,
    COMPRESSION,
    CONTINUATION,
    DATA,
    END_HEADERS,
    END_STREAM,
    FLOW_CONTROL,
    GOAWAY,
    HAS_PRIORITY,
    HEADERS,
    NO_ERROR,
    PADDED,
    PING,
    POST,
    PREFACE,
    PRIORITY,
    PROTOCOL,
    PUSH_PROMISE,
    REFUSED,
    RESPONSE,
    RST_STREAM,
    SETTINGS,
    SIZE,
    TRAILERS,
    WHOLE,
    WINDOW_UPDATE,
    Frame,
    Talk,
    block,
    number,
    request,
    respond,
    setting,
)

OPEN = request(flags=END_HEADERS)  # a request whose data follows
MAX_WINDOW = 2**31 - 1


@pytest.mark.parametrize(
    ("section", "sent", "code"),
    [
        ("4.2 a frame is too large", [OPEN, Frame(DATA, 0, 1, bytes(16385))], SIZE),
        ("4.3 a block cannot be read", [Frame(HEADERS, WHOLE, 1, b"\x80")], COMPRESSION),
        (
            "4.3 nor can one whose stream was reset",
            [request(), Frame(HEADERS, WHOLE, 1, b"\x80")],
            COMPRESSION,
        ),
        ("5.1 data on an idle stream", [Frame(DATA, 0, 1, b"x")], PROTOCOL),
        ("5.1 a reset of an idle stream", [Frame(RST_STREAM, 0, 1, number(CANCEL))], PROTOCOL),
        ("5.1 a window for an idle stream", [Frame(WINDOW_UPDATE, 0, 1, number(1))], PROTOCOL),
        (
            "5.1 data after a reset",
            [OPEN, Frame(RST_STREAM, 0, 1, number(CANCEL)), Frame(DATA, 0, 1)],
            CLOSED,
        ),
        ("5.1.1 a stream of the server's", [request(2)], PROTOCOL),
        ("5.1.1 a stream below the last one", [request(3), request(1)], PROTOCOL),
        ("6.1 data on no stream", [Frame(DATA, 0, 0, b"x")], PROTOCOL),
        ("6.1 more padding than data", [OPEN, Frame(DATA, PADDED, 1, b"\x05xxxx")], PROTOCOL),
        ("6.1 padding without its length", [OPEN, Frame(DATA, PADDED, 1)], PROTOCOL),
        ("6.2 headers on no stream", [request(0)], PROTOCOL),
        ("6.2 more padding than headers", [Frame(HEADERS, WHOLE | PADDED, 1, b"\x05xxxx")], PROTOCOL),
        ("6.2 headers without their priority", [Frame(HEADERS, WHOLE | HAS_PRIORITY, 1, b"1234")], SIZE),
        ("6.3 a priority of no stream", [Frame(PRIORITY, 0, 0, bytes(5))], PROTOCOL),
        ("6.4 a reset of no stream", [Frame(RST_STREAM, 0, 0, number(CANCEL))], PROTOCOL),
        ("6.4 a reset of a wrong size", [OPEN, Frame(RST_STREAM, 0, 1, b"123")], SIZE),
        ("6.5 settings of a stream", [Frame(SETTINGS, 0, 1)], PROTOCOL),
        ("6.5 settings of a wrong size", [Frame(SETTINGS, 0, 0, b"12345")], SIZE),
        ("6.5 an acknowledgement with settings", [Frame(SETTINGS, ACK, 0, setting(1, 1))], SIZE),
        ("6.5.2 ENABLE_PUSH is 2", [Frame(SETTINGS, 0, 0, setting(2, 2))], PROTOCOL),
        ("6.5.2 INITIAL_WINDOW_SIZE is too large", [Frame(SETTINGS, 0, 0, setting(4, 2**31))], FLOW_CONTROL),
        ("6.5.2 MAX_FRAME_SIZE is too small", [Frame(SETTINGS, 0, 0, setting(5, 2**14 - 1))], PROTOCOL),
        ("6.5.2 MAX_FRAME_SIZE is too large", [Frame(SETTINGS, 0, 0, setting(5, 2**24))], PROTOCOL),
        (
            "6.6 a client pushes",
            [OPEN, Frame(PUSH_PROMISE, END_HEADERS, 1, number(2) + block(*POST))],
            PROTOCOL,
        ),
        ("6.7 a ping of a stream", [OPEN, Frame(PING, 0, 1, bytes(8))], PROTOCOL),
        ("6.7 a ping of a wrong size", [Frame(PING, 0, 0, bytes(7))], SIZE),
        ("6.8 a farewell of a stream", [OPEN, Frame(GOAWAY, 0, 1, bytes(8))], PROTOCOL),
        ("6.8 a farewell of a wrong size", [Frame(GOAWAY, 0, 0, bytes(7))], SIZE),
        ("6.9 a window grows by nothing", [Frame(WINDOW_UPDATE, 0, 0, number(0))], PROTOCOL),
        ("6.9 a window of a wrong size", [Frame(WINDOW_UPDATE, 0, 0, b"123")], SIZE),
        (
            "6.9.1 the connection's window is too large",
            [Frame(WINDOW_UPDATE, 0, 0, number(MAX_WINDOW))],
            FLOW_CONTROL,
        ),
        (
            "6.9.2 a setting makes a window too large",
            [
                OPEN,
                Frame(WINDOW_UPDATE, 0, 1, number(MAX_WINDOW - 65_535)),
                Frame(SETTINGS, 0, 0, setting(4, 65_536)),
            ],
            FLOW_CONTROL,
        ),
        ("6.10 a continuation of nothing", [Frame(CONTINUATION, END_HEADERS, 1)], PROTOCOL),
        (
            "6.10 a continuation of another stream",
            [Frame(HEADERS, 0, 1), Frame(CONTINUATION, END_HEADERS, 3)],
            PROTOCOL,
        ),
        (
            "6.10 another frame before the continuation",
            [Frame(HEADERS, 0, 1), Frame(PING, 0, 0, bytes(8))],
            PROTOCOL,
        ),
        ("5.5 even one of an unknown kind", [Frame(HEADERS, 0, 1), Frame(99, 0, 1)], PROTOCOL),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_an_error_that_ends_the_connection(section, sent, code):
    talk = Talk()
    talk.say(*sent)
    assert talk.end() == code
    assert talk.say(request(101)) == []
    assert talk.hear() == []


@pytest.mark.parametrize(
    ("section", "sent", "code"),
    [
        ("5.1 data after the end", [request(), Frame(DATA, 0, 1, b"x")], CLOSED),
        ("5.1 headers after the end", [request(), request()], CLOSED),
        ("6.3 a priority of a wrong size", [request(), Frame(PRIORITY, 0, 1, bytes(4))], SIZE),
        ("6.9 a window grows by nothing", [request(), Frame(WINDOW_UPDATE, 0, 1, number(0))], PROTOCOL),
        (
            "6.9.1 a window is too large",
            [request(), Frame(WINDOW_UPDATE, 0, 1, number(MAX_WINDOW))],
            FLOW_CONTROL,
        ),
        (
            "8.1 trailers that do not end the stream",
            [OPEN, Frame(HEADERS, END_HEADERS, 1, block(("a", "b")))],
            PROTOCOL,
        ),
        (
            "8.1 a pseudo-header in trailers",
            [OPEN, Frame(HEADERS, WHOLE, 1, block((":path", "/")))],
            PROTOCOL,
        ),
        ("8.2.1 upper case in trailers", [OPEN, Frame(HEADERS, WHOLE, 1, block(("A", "b")))], PROTOCOL),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_an_error_that_ends_a_stream(section, sent, code):
    talk = Talk()
    events = talk.say(*sent)
    assert events[0].stream_id == 1
    assert events[-1] == StreamReset(1, code)
    assert talk.resets() == {1: code}
    respond(talk.server, 1, b"too late")
    assert talk.hear() == []
    assert talk.say(request(3)) == [RequestStarted(3, dict(POST), True)]


def without(name):
    return tuple(field for field in POST if field[0] != name)


@pytest.mark.parametrize(
    ("section", "headers"),
    [
        ("8.2.1 upper case", (*POST, ("User-Agent", "x"))),
        ("8.2.1 a space in a name", (*POST, ("a b", "x"))),
        ("8.2.1 a colon in a name", (*POST, ("a:b", "x"))),
        ("8.2.1 no name", (*POST, ("", "x"))),
        ("8.2.1 a line feed in a value", (*POST, ("a", "x\ny: z"))),
        ("8.2.1 a zero in a value", (*POST, ("a", "x\0"))),
        ("8.2.1 a space before a value", (*POST, ("a", " x"))),
        ("8.2.1 a space after the last value", (*POST, ("a", "x "))),
        ("8.2.1 a space after another value", (*POST, ("a", "x "), ("b", "y"))),
        ("8.2.2 connection", (*POST, ("connection", "close"))),
        ("8.2.2 transfer-encoding", (*POST, ("transfer-encoding", "chunked"))),
        ("8.2.2 te is not trailers", (*without("te"), ("te", "gzip"))),
        ("8.3 an unknown pseudo-header", ((":version", "2"), *POST)),
        ("8.3 a pseudo-header of a response", ((":status", "200"), *POST)),
        ("8.3 a pseudo-header after the others", (*without(":path"), (":path", "/"))),
        ("8.3 a pseudo-header twice", ((":path", "/"), *POST)),
        ("8.3.1 no method", without(":method")),
        ("8.3.1 no scheme", without(":scheme")),
        ("8.3.1 no path", without(":path")),
        ("8.3.1 an empty path", ((":path", ""), *without(":path"))),
        ("8.1.1 a length that is no number", (*POST, ("content-length", "-1"))),
        ("8.1.1 two lengths", (*POST, ("content-length", "0"), ("content-length", "0"))),
        ("8.1.1 a length without data", (*POST, ("content-length", "1"))),
        ("8.5 CONNECT with a path", ((":method", "CONNECT"), *without(":method"))),
        ("8.5 CONNECT without a host", ((":method", "CONNECT"),)),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_malformed_request_is_reset_and_not_seen(section, headers):
    talk = Talk()
    assert talk.say(request(headers=headers)) == []
    assert talk.resets() == {1: PROTOCOL}
    assert talk.say(request(3)) == [RequestStarted(3, dict(POST), True)]


def test_values_may_hold_what_is_not_ascii_and_the_first_of_a_name_counts():
    headers = (*POST, ("a", "é"), ("a", "x|y |"), ("token", "b"), ("token", "c"))
    [event] = Talk().say(request(headers=headers))
    assert event.headers == {**dict(POST), "a": "Ã©", "token": "b"}


@pytest.mark.parametrize(
    ("length", "pieces", "is_right"),
    [
        (3, [b"abc"], True),
        (3, [b"a", b"bc"], True),
        (3, [b"ab"], False),
        (3, [b"ab", b"cd"], False),
        (0, [b""], True),
    ],
)
def test_data_has_the_length_that_the_headers_promise(length, pieces, is_right):
    """§8.1.1"""
    talk = Talk()
    talk.say(request(flags=END_HEADERS, headers=(*POST, ("content-length", str(length)))))
    last = len(pieces) - 1
    events = talk.say(*(Frame(DATA, index == last, 1, piece) for index, piece in enumerate(pieces)))
    if is_right:
        assert events == [DataReceived(1, piece, index == last) for index, piece in enumerate(pieces)]
    else:
        assert events[-1] == StreamReset(1, PROTOCOL)
        assert talk.resets() == {1: PROTOCOL}


def test_trailers_do_not_make_up_for_missing_data():
    """§8.1.1"""
    talk = Talk()
    talk.say(request(flags=END_HEADERS, headers=(*POST, ("content-length", "1"))))
    assert talk.say(Frame(HEADERS, WHOLE, 1, block(("a", "b")))) == [StreamReset(1, PROTOCOL)]


def test_a_tunnel_is_not_implemented():
    """§8.5"""
    talk = Talk()
    assert talk.say(request(flags=END_HEADERS, headers=((":method", "CONNECT"), (":authority", "a:1")))) == []
    headers, reset = talk.hear()
    assert headers.flags == WHOLE and headers.payload.endswith(b"\x03501")
    assert reset == Frame(RST_STREAM, 0, 1, number(NO_ERROR))
    assert talk.say(Frame(DATA, 0, 1, b"through the tunnel")) == []
    assert talk.end() is None


@pytest.mark.parametrize("size", range(len(PREFACE)))
def test_the_preface_is_told_from_anything_else_at_its_first_wrong_byte(size):
    """§3.4"""
    server = Http2Connection()
    assert server.receive(PREFACE[:size], 0.0) == []
    server.take()
    assert not server.is_over
    server.receive(b"~", 0.0)
    server.take()
    assert server.is_over


@pytest.mark.parametrize(
    "first", [Frame(PING, 0, 0, bytes(8)), request(), Frame(SETTINGS, ACK, 0), Frame(99, 0, 0)]
)
def test_settings_are_the_first_frame(first):
    """§3.4"""
    server = Http2Connection()
    assert server.receive(PREFACE + bytes(first), 0.0) == []
    server.take()
    assert server.is_over


def test_what_has_no_meaning_is_ignored():
    """§4.1 (the first bit of a stream's number), §5.3 (priorities), §5.5 (unknown frames), §6.5.2"""
    talk = Talk()
    assert (
        talk.say(
            Frame(99, 255, 7, b"?"), Frame(PRIORITY, 0, 9, bytes(5)), Frame(SETTINGS, 0, 0, setting(99, 1))
        )
        == []
    )
    assert talk.hear() == [Frame(SETTINGS, ACK, 0)]
    payload = b"\x03" + bytes(5) + request().payload + b"pad"
    events = talk.say(Frame(HEADERS, WHOLE | PADDED | HAS_PRIORITY | 0x52, 1 | 1 << 31, payload))
    assert events == [RequestStarted(1, dict(POST), True)]


def test_a_ping_is_answered_with_its_data():
    """§6.7"""
    talk = Talk()
    talk.say(Frame(PING, 0, 0, b"whatever"), Frame(PING, ACK, 0, b"whatever"))
    assert talk.hear() == [Frame(PING, ACK, 0, b"whatever")]


def test_padding_is_not_data_but_counts_for_the_window():
    """§6.1"""
    talk = Talk()
    talk.say(OPEN)
    for _ in range(CONNECTION_WINDOW_BYTES // 256 * 2):
        events = talk.say(Frame(DATA, PADDED, 1, b"\xfe" + b"x" + bytes(254)))
        assert events == [DataReceived(1, b"x", False)]
        talk.server.consumed(1, 1)
    windows = {0: 0, 1: 0}
    for frame in talk.hear():
        assert frame.kind == WINDOW_UPDATE
        windows[frame.stream_id] += int.from_bytes(frame.payload, "big")
    assert windows[0] == windows[1] == CONNECTION_WINDOW_BYTES * 2


def test_a_block_may_come_in_pieces():
    """§4.3"""
    whole = request().payload
    talk = Talk()
    talk.say(Frame(HEADERS, END_STREAM, 1, whole[:1]), Frame(CONTINUATION, 0, 1, whole[1:9]))
    assert talk.say(Frame(CONTINUATION, END_HEADERS, 1, whole[9:])) == [RequestStarted(1, dict(POST), True)]


# -- streams that have ended --------------------------------------------------------------------------------


def test_what_was_sent_before_a_reset_arrived_is_ignored():
    """§5.1"""
    talk = Talk()
    talk.say(OPEN)
    talk.server.reset(1)
    assert talk.resets() == {1: CANCEL}
    late = [
        Frame(DATA, 0, 1, b"x"),
        Frame(WINDOW_UPDATE, 0, 1, number(0)),
        Frame(HEADERS, WHOLE, 1, block(("a", "b"))),
    ]
    assert talk.say(*late) == []
    assert talk.hear() == []
    talk.say(Frame(DATA, 0, 1, b"after the end"))
    assert talk.end() == CLOSED


def test_of_very_many_resets_the_oldest_are_still_ignored():
    talk = Talk()
    for stream_id in range(1, 10_001, 2):
        talk.seconds += 1
        talk.say(request(stream_id, END_HEADERS))
        talk.server.reset(stream_id)
    assert talk.say(Frame(DATA, 0, 1, b"x"), Frame(DATA, 0, 9_999, b"x")) == []
    talk.hear()
    assert not talk.server.is_over


def test_data_on_a_stream_that_was_reset_counts_for_the_connection():
    """§5.1"""
    talk = Talk()
    talk.say(OPEN)
    talk.server.reset(1)
    talk.hear()
    for _ in range(CONNECTION_WINDOW_BYTES // 16_384 * 2):
        talk.say(Frame(DATA, 0, 1, bytes(16_384)))
    returned = [int.from_bytes(frame.payload, "big") for frame in talk.hear()]
    assert sum(returned) == CONNECTION_WINDOW_BYTES * 2


def test_a_response_that_ends_before_its_request_asks_for_no_more():
    """§8.1"""
    talk = Talk()
    talk.say(OPEN)
    talk.server.send_headers(1, (*RESPONSE, *TRAILERS), end_stream=True)
    headers, reset = talk.hear()
    assert (headers.kind, headers.flags) == (HEADERS, WHOLE)
    assert reset == Frame(RST_STREAM, 0, 1, number(NO_ERROR))


def test_a_client_that_resets_a_stream_is_sent_no_more_of_it():
    talk = Talk()
    talk.say(request())
    talk.server.send_headers(1, RESPONSE)
    talk.server.send_data(1, bytes(1_000_000))
    assert talk.say(Frame(RST_STREAM, 0, 1, number(CANCEL))) == [StreamReset(1, CANCEL)]
    assert talk.server.waiting_bytes() == 0
    assert [frame.kind for frame in talk.hear()] == [HEADERS]


# -- windows ------------------------------------------------------------------------------------------------


def test_a_client_keeps_to_the_windows():
    """§6.9.1"""
    talk = Talk()
    talk.say(OPEN, *[Frame(DATA, 0, 1, bytes(16_384))] * (STREAM_WINDOW_BYTES // 16_384))
    assert talk.say(Frame(DATA, 0, 1, b"x")) == [StreamReset(1, FLOW_CONTROL)]
    talk = Talk()
    streams = range(1, 2 * CONNECTION_WINDOW_BYTES // STREAM_WINDOW_BYTES, 2)
    for stream_id in streams:
        talk.say(request(stream_id, END_HEADERS))
        talk.say(*[Frame(DATA, 0, stream_id, bytes(16_384))] * (STREAM_WINDOW_BYTES // 16_384))
    talk.say(request(99, END_HEADERS), Frame(DATA, 0, 99, b"x"))
    assert talk.end() == FLOW_CONTROL


def data_of(frames):
    return b"".join(frame.payload for frame in frames if frame.kind == DATA)


def test_a_smaller_window_of_new_streams_shrinks_that_of_open_ones_below_nothing():
    """§6.9.2"""
    talk = Talk()
    talk.say(request())
    talk.server.send_headers(1, RESPONSE)
    talk.server.send_data(1, bytes(40_000))
    assert len(data_of(talk.hear())) == 40_000
    talk.say(Frame(SETTINGS, 0, 0, setting(4, 10_000)))
    talk.server.send_data(1, b"0123456789")
    assert data_of(talk.hear()) == b""
    talk.say(Frame(WINDOW_UPDATE, 0, 1, number(30_000)))
    assert data_of(talk.hear()) == b""
    talk.say(Frame(WINDOW_UPDATE, 0, 1, number(4)))
    assert data_of(talk.hear()) == b"0123"
    talk.say(Frame(SETTINGS, 0, 0, setting(4, 10_006)))
    assert data_of(talk.hear()) == b"456789"


def test_trailers_and_empty_data_need_no_room():
    """§6.9.1"""
    talk = Talk()
    talk.say(Frame(SETTINGS, 0, 0, setting(4, 4)), request(1), request(3), request(5))
    talk.hear()
    for stream_id in (1, 3):
        talk.server.send_headers(stream_id, RESPONSE)
        talk.server.send_data(stream_id, b"1234")
    talk.server.send_headers(1, TRAILERS, end_stream=True)
    talk.server.send_data(3, b"", end_stream=True)
    talk.server.send_headers(5, RESPONSE)
    talk.server.send_data(5, b"12345")
    talk.server.send_data(5, b"", end_stream=True)
    ends = [frame.stream_id for frame in talk.hear() if frame.flags & END_STREAM]
    assert ends == [1, 3]
    talk.say(Frame(WINDOW_UPDATE, 0, 5, number(1)))
    assert talk.hear() == [Frame(DATA, END_STREAM, 5, b"5")]


def test_trailers_follow_the_last_data_though_the_connection_has_no_more_room():
    """A client may want the whole response before it makes room."""
    talk = Talk()
    talk.say(Frame(SETTINGS, 0, 0, setting(4, 1 << 20)), request(1), request(3))
    for stream_id, size in ((1, 65_535), (3, 32_767)):
        talk.server.send_headers(stream_id, RESPONSE)
        talk.server.send_data(stream_id, bytes(size))
        talk.server.send_headers(stream_id, TRAILERS, end_stream=True)
    frames = talk.hear()
    assert len(data_of(frames)) == 65_535
    assert frames[-1] == Frame(HEADERS, WHOLE, 3, frames[-1].payload)


def test_streams_take_turns():
    talk = Talk()
    talk.say(Frame(SETTINGS, 0, 0, setting(4, 1 << 20)), request(1), request(3))
    for stream_id in (1, 3):
        talk.server.send_headers(stream_id, RESPONSE)
        talk.server.send_data(stream_id, bytes(100_000))
    sizes = [(frame.stream_id, len(frame.payload)) for frame in talk.hear() if frame.kind == DATA]
    assert sizes == [(1, 16_384), (3, 16_384), (1, 16_384), (3, 16_383)]


# -- the end of the connection ------------------------------------------------------------------------------


def test_a_client_that_leaves_gets_its_answers():
    """§6.8"""
    talk = Talk()
    talk.say(request(), Frame(GOAWAY, 0, 0, bytes(8)))
    respond(talk.server, 1, b"x")
    assert [frame.kind for frame in talk.hear()] == [HEADERS, DATA, HEADERS]


def test_a_server_that_leaves_answers_what_was_sent_before_the_client_knew():
    """§6.8"""
    talk = Talk()
    talk.say(request(1))
    talk.server.close()
    talk.server.close()
    first, ping = talk.hear()
    assert first == Frame(GOAWAY, 0, 0, number(MAX_WINDOW) + number(NO_ERROR))
    assert len(talk.say(request(3))) == 1
    talk.say(Frame(PING, ACK, 0, ping.payload))
    assert talk.hear() == [Frame(GOAWAY, 0, 0, number(3) + number(NO_ERROR))]
    assert talk.say(request(5)) == []
    assert talk.resets() == {5: REFUSED}
    respond(talk.server, 1, b"x")
    talk.hear()
    assert not talk.server.is_over
    respond(talk.server, 3, b"x")
    assert not talk.server.is_over  # before the answer is taken
    talk.hear()
    assert talk.server.is_over


# -- bounds -------------------------------------------------------------------------------------------------


def test_streams_beyond_the_limit_are_refused():
    """§5.1.2"""
    talk = Talk()
    ids = range(1, 2 * MAX_STREAMS, 2)
    assert len(talk.say(*map(request, ids))) == MAX_STREAMS
    assert talk.say(request(ids[-1] + 2)) == []
    assert talk.resets() == {ids[-1] + 2: REFUSED}
    respond(talk.server, 1, b"x")
    assert len(talk.say(request(ids[-1] + 4))) == 1


@pytest.mark.parametrize(
    ("frame", "cost"),
    [
        (Frame(PING, 0, 0, bytes(8)), 1),
        (Frame(SETTINGS, 0, 0), 1),
        (Frame(SETTINGS, ACK, 0), 1),
        (Frame(PRIORITY, 0, 1, bytes(5)), 1),
        (Frame(DATA, 0, 1), 1),
        (Frame(99, 0, 0), 1),
        (Frame(GOAWAY, 0, 0, bytes(8)), 1),
        (Frame(RST_STREAM, 0, 1, number(CANCEL)), RESET_COST),
    ],
    ids=["ping", "settings", "acknowledgement", "priority", "empty data", "unknown", "farewell", "reset"],
)
def test_a_flood_of_idle_frames_ends_the_connection_and_a_trickle_does_not(frame, cost):
    """§10.5"""
    talk = Talk()
    talk.say(OPEN)
    for _ in range(30):
        talk.say(*[frame] * (MAX_IDLE_FRAMES // cost // 10))
        assert talk.end() is None
        talk.seconds += 0.1
    for _ in range(30):
        talk.say(*[frame] * (MAX_IDLE_FRAMES // cost // 10))
        talk.server.take()
    assert talk.server.is_over


def test_streams_that_are_reset_as_soon_as_they_are_opened_end_the_connection():
    talk = Talk()
    for stream_id in range(1, 3 * MAX_IDLE_FRAMES // RESET_COST, 2):
        talk.say(request(stream_id), Frame(RST_STREAM, 0, stream_id, number(CANCEL)))
    assert talk.end() == CALM


def test_faults_that_make_the_server_reset_streams_end_the_connection():
    talk = Talk()
    for stream_id in range(1, 3 * MAX_IDLE_FRAMES // RESET_COST, 2):
        talk.say(request(stream_id), Frame(WINDOW_UPDATE, 0, stream_id, number(0)))
    assert talk.end() == CALM


def test_a_client_that_does_not_read_its_replies_is_ended():
    talk = Talk()
    for _ in range(MAX_UNREAD_REPLIES + 1):
        talk.seconds += 1
        talk.say(Frame(PING, 0, 0, bytes(8)))
    assert talk.end() == CALM


def test_an_endless_header_block_ends_the_connection():
    talk = Talk()
    talk.say(Frame(HEADERS, 0, 1, bytes(16_384)))
    for _ in range(MAX_HEADER_LIST_BYTES // 16_384):
        talk.say(Frame(CONTINUATION, 0, 1, bytes(16_384)))
    assert talk.end() == CALM


def test_empty_continuations_end_the_connection():
    talk = Talk()
    talk.say(Frame(HEADERS, 0, 1), *[Frame(CONTINUATION, 0, 1)] * (MAX_IDLE_FRAMES * 2 + 1))
    assert talk.end() == CALM


def test_a_small_block_that_means_many_headers_is_refused():
    """A field of 4000 bytes, and a thousand references to it."""
    headers = block(*POST) + b"\x40\x01a\x7f\xa1\x1e" + b"x" * 4000 + b"\xbe" * 1000
    talk = Talk()
    assert talk.say(Frame(HEADERS, WHOLE, 1, headers)) == []
    assert talk.resets() == {1: CALM}
    assert len(talk.say(request(3))) == 1


def test_many_changes_of_a_window_in_one_frame_cost_no_more_than_one():
    talk = Talk()
    talk.say(*map(request, range(1, 2001, 2)))
    talk.say(Frame(SETTINGS, 0, 0, b"".join(setting(4, size) for size in range(2000))))
    assert talk.hear() == [Frame(SETTINGS, ACK, 0)]
    talk.server.send_data(1, bytes(2000))
    assert len(data_of(talk.hear())) == 1999
