"""Conversations in HTTP/2, drawn from a seed: with the `h2` package as the client, or with a broken one."""

from random import Random

import h2.config
import h2.connection
import h2.events
from h2.settings import SettingCodes

from kvstore.etcd.http2.connection import DataReceived, Http2Connection, RequestStarted, StreamReset
from tests.unit.kvstore.etcd.http2_client import POST, RESPONSE, TRAILERS, respond

WINDOWS = [0, 1, 100, 20_000, 65_535, 1 << 20]
SIZES = [0, 1, 5, 300, 16_384, 16_385, 70_000]


class Call:
    """One stream: what both sides have still to send, and what has arrived."""

    def __init__(self, random: Random) -> None:
        self.request = random.randbytes(random.choice(SIZES))
        self.pieces = [random.randbytes(random.choice(SIZES)) for _ in range(random.randrange(4))]
        self.response = b"".join(self.pieces)
        self.has_begun = False  # the response
        self.left = self.request
        self.at_server = bytearray()
        self.unread = 0
        self.at_client = bytearray()
        self.is_asked = self.is_whole = self.has_arrived = self.is_answered = False
        self.trailers: list[tuple[str, str]] | None = None


class Conversation:
    """Both sides speak when chance lets them, and the network cuts what they say into pieces of any size."""

    def __init__(self, seed: int) -> None:
        self.random = random = Random(seed)
        config = h2.config.H2Configuration(client_side=True, header_encoding="utf-8")
        self.client = h2.connection.H2Connection(config)
        self.client.local_settings = h2.settings.Settings(
            client=True,
            initial_values={
                SettingCodes.INITIAL_WINDOW_SIZE: random.choice(WINDOWS),
                SettingCodes.MAX_FRAME_SIZE: random.choice([16_384, 20_000, 1 << 20]),
                SettingCodes.HEADER_TABLE_SIZE: random.choice([0, 4096]),
            },
        )
        self.client.max_inbound_frame_size = self.client.local_settings.max_frame_size
        self.client.decoder.max_allowed_table_size = self.client.local_settings.header_table_size
        self.client.initiate_connection()
        self.server = Http2Connection()
        self.calls = {2 * number + 1: Call(random) for number in range(random.randrange(1, 6))}
        self.to_server = self.to_client = b""
        self.has_agreed = False  # on the client's latest settings: the package does not tell several apart

    def run(self) -> None:
        steps = [
            self.ask,
            self.widen,
            self.deliver_to_server,
            self.answer,
            self.deliver_to_client,
            self.change,
        ]
        for _ in range(self.random.choice([0, 50, 400])):
            self.random.choice(steps)()
        for _ in range(20_000):
            if all(call.is_answered for call in self.calls.values()):
                break
            for step in steps[:-1]:
                step()
        for call in self.calls.values():
            assert call.at_server == call.request
            assert call.at_client == call.response
            assert call.trailers == list(TRAILERS)
        assert not self.server.is_over
        assert self.server.waiting_bytes() == 0

    def ask(self) -> None:
        """The client sends the headers of a call, or as much of its data as it may."""
        call_id = self.random.choice(list(self.calls))
        for stream_id, call in self.calls.items():
            if not call.is_asked:  # in the order of their numbers
                self.client.send_headers(stream_id, POST)
                call.is_asked = True
                return
            if stream_id == call_id and not call.is_whole:
                room = min(
                    self.client.local_flow_control_window(stream_id), self.client.max_outbound_frame_size
                )
                piece = call.left[: min(room, self.random.choice([1, 1000, 1 << 20]))]
                call.left = call.left[len(piece) :]
                call.is_whole = not call.left
                if piece or call.is_whole:
                    self.client.send_data(stream_id, piece, end_stream=call.is_whole)
                return

    def widen(self) -> None:
        """The client makes room for more of a response, and for more of all."""
        stream_id, call = self.random.choice(list(self.calls.items()))
        size = self.random.choice([1, 500, 30_000])
        if (
            call.is_asked
            and not call.is_answered
            and self.client.remote_flow_control_window(stream_id) < 1 << 20
        ):
            self.client.increment_flow_control_window(size, stream_id)
        if self.client.inbound_flow_control_window < 1 << 20:
            self.client.increment_flow_control_window(size)

    def change(self) -> None:
        """The client changes the window of all streams."""
        if self.has_agreed:
            self.has_agreed = False
            self.client.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: self.random.choice(WINDOWS)})

    def deliver_to_server(self) -> None:
        self.to_server += self.client.data_to_send()
        size = self.random.choice([1, 9, 100, 1 << 20])
        piece, self.to_server = self.to_server[:size], self.to_server[size:]
        for event in self.server.receive(piece, 0.0):
            call = self.calls[event.stream_id]
            assert not isinstance(event, StreamReset)
            if isinstance(event, RequestStarted):
                assert event.headers == dict(POST)
            elif isinstance(event, DataReceived):
                call.has_arrived = event.is_last
                call.at_server += event.data
                call.unread += len(event.data)

    def answer(self) -> None:
        """The application reads some of a request. Once it has all, it sends a part of the response."""
        stream_id, call = self.random.choice(list(self.calls.items()))
        size = self.random.randint(0, call.unread)
        self.server.consumed(stream_id, size)
        call.unread -= size
        if not call.has_arrived or call.trailers is not None:
            return
        if not call.has_begun:
            call.has_begun = True
            if len(call.pieces) == 1 and self.random.random() < 0.5:
                respond(self.server, stream_id, call.pieces.pop())
                call.trailers = []
            else:
                self.server.send_headers(stream_id, RESPONSE)
        elif call.pieces:
            self.server.send_data(stream_id, call.pieces.pop(0))
        else:
            self.server.send_headers(stream_id, TRAILERS, end_stream=True)
            call.trailers = []

    def deliver_to_client(self) -> None:
        if self.random.random() < 0.5:
            self.to_client += self.server.take()
        size = self.random.choice([1, 9, 100, 1 << 20])
        piece, self.to_client = self.to_client[:size], self.to_client[size:]
        for event in self.client.receive_data(piece):
            if isinstance(event, h2.events.ResponseReceived):
                assert event.headers == list(RESPONSE)
            elif isinstance(event, h2.events.DataReceived):
                self.calls[event.stream_id].at_client += event.data
            elif isinstance(event, h2.events.TrailersReceived):
                self.calls[event.stream_id].trailers = event.headers
            elif isinstance(event, h2.events.StreamEnded):
                self.calls[event.stream_id].is_answered = True
            elif isinstance(event, h2.events.SettingsAcknowledged):
                self.has_agreed = True
            else:
                assert not isinstance(event, (h2.events.StreamReset, h2.events.ConnectionTerminated))
