"""HTTP/2 as a server speaks it, with the `h2` package as the client."""

import itertools
import os
import time

import h2.config
import h2.connection
import h2.events
import h2.settings
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore.etcd.http2.connection import DataReceived, Http2Connection, RequestStarted
from kvstore.etcd.http2.responses import WINDOW_PING, WINDOW_PING_BYTES
from tests.unit.kvstore.etcd.http2_client import POST, PREFACE, RESPONSE, SETTINGS, TRAILERS, Frame
from tests.unit.kvstore.etcd.http2_garbage import Onlooker
from tests.unit.kvstore.etcd.http2_talks import Conversation

# `make campaign NAME=fuzz SECONDS=600 FIRST=7` goes on for ten minutes, with other seeds.
FUZZ_SECONDS = float(os.environ.get("ASSENT_FUZZ_SECONDS", "0"))
FUZZ_SEED = int(os.environ.get("ASSENT_FUZZ_SEED", "1"))


def pair():
    """A client that has begun, and the server's side."""
    client = h2.connection.H2Connection(h2.config.H2Configuration(client_side=True, header_encoding="utf-8"))
    client.initiate_connection()
    return client, Http2Connection()


def exchange(client, server):
    """Lets both talk until neither has anything to say; returns the events of server and client."""
    at_server, at_client = [], []
    while True:
        sent = client.data_to_send()
        at_server += server.receive(sent, 0.0) if sent else []
        answered = server.take()
        events = client.receive_data(answered) if answered else []
        for event in events:
            if isinstance(event, h2.events.DataReceived):
                client.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
        at_client += events
        if not sent and not answered:
            return at_server, at_client


def test_a_call_of_grpc_is_answered_with_headers_data_and_trailers():
    client, server = pair()
    client.send_headers(1, POST)
    client.send_data(1, b"\0\0\0\0\2xy", end_stream=True)
    events, _ = exchange(client, server)
    assert events == [RequestStarted(1, dict(POST), False), DataReceived(1, b"\0\0\0\0\2xy", True)]
    server.send_headers(1, RESPONSE)
    server.send_data(1, b"\0\0\0\0\1z")
    server.send_headers(1, TRAILERS, end_stream=True)
    _, events = exchange(client, server)
    kinds = [type(event).__name__ for event in events]
    assert kinds == ["ResponseReceived", "DataReceived", "TrailersReceived", "StreamEnded"]
    assert events[0].headers == list(RESPONSE)
    assert events[1].data == b"\0\0\0\0\1z"
    assert events[2].headers == list(TRAILERS)


def test_a_response_larger_than_all_windows_arrives_whole():
    client, server = pair()
    client.send_headers(1, POST, end_stream=True)
    exchange(client, server)
    sent = bytes(range(256)) * 10_000
    server.send_headers(1, RESPONSE)
    server.send_data(1, sent)
    server.send_headers(1, TRAILERS, end_stream=True)
    assert server.waiting_bytes(1) == len(sent)
    _, events = exchange(client, server)
    assert b"".join(event.data for event in events if isinstance(event, h2.events.DataReceived)) == sent
    assert isinstance(events[-1], h2.events.StreamEnded)
    assert server.waiting_bytes(1) == 0


def test_a_request_larger_than_all_windows_arrives_whole_if_it_is_consumed():
    client, server = pair()
    client.send_headers(1, POST)
    sent, got = bytes(range(256)) * 30_000, b""
    left = sent
    while len(got) < len(sent):
        while size := min(len(left), client.local_flow_control_window(1), client.max_outbound_frame_size):
            client.send_data(1, left[:size], end_stream=size == len(left))
            left = left[size:]
        events, _ = exchange(client, server)
        for event in events:
            if isinstance(event, DataReceived):
                got += event.data
                server.consumed(1, len(event.data))
    assert got == sent


@pytest.mark.parametrize("seed", range(40))
def test_what_arrives_is_what_was_sent(seed):
    """With any windows, any order of the streams, and a network that cuts the bytes anywhere."""
    Conversation(seed).run()


@pytest.mark.parametrize("seed", range(60))
def test_a_broken_client_gets_short_answers_and_does_no_harm(seed):
    Onlooker(seed).run()


def test_new_seeds_for_as_long_as_somebody_asks_for():
    until = time.monotonic() + FUZZ_SECONDS
    for seed in itertools.count(FUZZ_SEED * 1_000_000):
        try:
            Conversation(seed).run()
            Onlooker(seed).run()
        except Exception as error:
            error.add_note(f"seed {seed}")
            raise
        if time.monotonic() >= until:
            return


@given(st.lists(st.binary(max_size=100), max_size=5), st.booleans())
@settings(max_examples=200, deadline=None, derandomize=True)
def test_any_bytes_are_taken(pieces, has_begun):
    server = Http2Connection()
    if has_begun:
        server.receive(PREFACE + bytes(Frame(SETTINGS, 0, 0)), 0.0)
    for piece in pieces:
        server.receive(piece, 0.0)
    assert len(server.take()) < 200 + 3 * sum(map(len, pieces))


def test_the_ping_by_which_go_sizes_its_windows_is_answered_at_once():
    client, server = pair()
    client.ping(ping := bytes((2, 4, 16, 16, 9, 14, 7, 7)))
    events = exchange(client, server)[1]
    assert [each.ping_data for each in events if isinstance(each, h2.events.PingAckReceived)] == [ping]


def holding_pair():
    client, server = pair()
    server.may_hold_pong = True
    client.send_headers(1, POST)
    exchange(client, server)
    server.send_headers(1, RESPONSE)
    return client, server


def pongs(client, server, *pings):
    for ping in pings:
        client.ping(ping)
    events = exchange(client, server)[1]
    return [each.ping_data for each in events if isinstance(each, h2.events.PingAckReceived)]


def test_between_small_messages_one_ping_of_go_may_wait_and_no_other():
    client, server = holding_pair()
    assert pongs(client, server, WINDOW_PING, bytes(8)) == [bytes(8)]
    for wanted in [], [], [WINDOW_PING]:
        server.send_data(1, bytes(WINDOW_PING_BYTES // 3))
        assert pongs(client, server) == wanted
    assert pongs(client, server, WINDOW_PING, WINDOW_PING) == [WINDOW_PING]
    for wanted in [WINDOW_PING], []:
        server.answer_window_ping()
        assert pongs(client, server) == wanted


@pytest.mark.parametrize(("window", "size"), [(65_535, WINDOW_PING_BYTES), (100, 200)])
def test_after_a_large_message_or_a_full_window_no_ping_waits_again(window, size):
    client, server = holding_pair()
    client.update_settings({h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: window})
    assert pongs(client, server, WINDOW_PING) == []
    server.send_data(1, bytes(size))
    assert pongs(client, server) == [WINDOW_PING]
    assert pongs(client, server, WINDOW_PING) == [WINDOW_PING]
