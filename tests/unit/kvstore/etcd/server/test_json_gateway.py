"""Requests of the JSON gateway, as bytes over HTTP/1.1 and through a client of HTTP/2."""

import asyncio
import json
from collections.abc import Awaitable, Callable

import pytest

from kvstore.etcd.errors import UNFINISHED
from kvstore.etcd.proto.codec import MAX_MESSAGES
from tests.harness.waiting import until
from tests.unit.kvstore.etcd.served_methods import Served, with_served

ECHOED = '{"header":{"revision":"3"}}'
THREE_BYTES = '{"value":"YWJj"}'


class Http1Client:
    """Writes and reads text. Each response has to have a length or chunks."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer

    def ask(self, start: str, body: str = "", **headers: str) -> None:
        fields = {"Host": "localhost"} | {name.replace("_", "-"): value for name, value in headers.items()}
        if body and "Transfer-Encoding" not in fields:
            fields["Content-Length"] = str(len(body))
        lines = [f"{start} HTTP/1.1", *(f"{name}: {value}" for name, value in fields.items()), "", body]
        self.writer.write("\r\n".join(lines).encode())

    async def head(self) -> tuple[int, dict[str, str]]:
        text = (await self.reader.readuntil(b"\r\n\r\n")).decode()
        first, *lines = text.strip().split("\r\n")
        return int(first.split()[1]), dict(line.lower().split(": ", 1) for line in lines)

    async def response(self) -> tuple[int, str]:
        status, headers = await self.head()
        return status, (await self.reader.readexactly(int(headers["content-length"]))).decode()

    async def chunk(self) -> str:
        size = int(await self.reader.readline(), 16)
        return (await self.reader.readexactly(size + 2))[:-2].decode()


def with_client(scenario: Callable[[Served, Http1Client], Awaitable[None]]) -> None:
    async def main(served: Served) -> None:
        client = Http1Client(*await asyncio.open_connection("127.0.0.1", served.http1_port))
        try:
            await scenario(served, client)
        finally:
            client.writer.close()
            await client.writer.wait_closed()

    with_served(main)


@pytest.mark.parametrize(
    ("start", "body", "status", "answer"),
    [
        ("POST /v3/echo", THREE_BYTES, 200, ECHOED),
        ("POST /v3beta/echo", THREE_BYTES, 200, ECHOED),
        ("POST /v3/echo", THREE_BYTES + "{", 200, ECHOED),  # what follows the first value is ignored
        ("POST /v3/echo", "", 200, '{"header":{}}'),
        ("POST /v3/echo", "x", 400, "invalid character 'x' looking for beginning of value"),
        ("POST /v3/echo", "{", 400, "unexpected EOF"),
        ("POST /v3/echo", '{"key":"cmVmdXNl"}', 400, "100 % wrong, très"),
        ("POST /v3/none", "{}", 404, "Not Found\n"),
        ("GET /v3/echo", "", 405, "Method Not Allowed\n"),
        ("GET /", "", 404, "404 page not found\n"),
        ("OPTIONS /v3/echo", "", 200, ""),
        ("POST /version", "", 405, "Method Not Allowed\n"),
        ("GET /livez", "", 200, "ok\n"),
    ],
)
def test_a_request_is_answered_as_etcd_answers_it(start, body, status, answer):
    async def scenario(served: Served, client: Http1Client) -> None:
        client.ask(start, body)
        found, text = await client.response()
        if status == 400:
            assert json.loads(text)["error"] == json.loads(text)["message"] == answer
        else:
            assert text == answer
        assert found == status

    with_client(scenario)


@pytest.mark.parametrize("path", ["/v3/echo", "/v3/talk"])
def test_a_rounded_number_is_a_bad_request_also_in_a_stream(path):
    async def scenario(served: Served, client: Http1Client) -> None:
        client.ask(f"POST {path}", '{"lease":1.7984448410155e+15}')
        status, text = await client.response()
        assert (status, json.loads(text)["code"]) == (400, 3)
        assert "only some digits" in text and "Revisions with 16 digits" in text

    with_client(scenario)


def test_a_page_in_a_browser_can_neither_ask_nor_write():
    """Its browser names the page's site. Without a refusal, reading any page could change the store."""

    async def scenario(served: Served, client: Http1Client) -> None:
        client.ask("POST /v3/echo", THREE_BYTES, Origin="http://example.com")
        assert await client.response() == (403, "no page in a browser may call this port\n")

    with_client(scenario)


def test_a_request_of_very_many_messages_is_refused():
    async def scenario(served: Served, client: Http1Client) -> None:
        client.ask("POST /v3/echo", '{"key":[' + "{}," * MAX_MESSAGES + "{}]}")
        status, text = await client.response()
        assert (status, json.loads(text)["error"]) == (429, f"received more than {MAX_MESSAGES} messages")

    with_client(scenario)


def test_a_connection_takes_one_request_after_the_other():
    async def scenario(served: Served, client: Http1Client) -> None:
        client.ask("GET /version")
        client.ask(
            "POST /v3/echo", THREE_BYTES, Authorization="token", Grpc_Timeout="2S", Grpc_Metadata_A="b"
        )
        assert "etcdserver" in (await client.response())[1]
        assert await client.response() == (200, ECHOED)
        [caller] = served.desk.callers
        assert caller.timeout_seconds == 2
        assert caller.metadata == {"authorization": "token", "a": "b"}
        client.ask(
            "POST /v3/echo", f"5\r\n{THREE_BYTES[:5]}\r\nb\r\n{THREE_BYTES[5:]}\r\n0\r\n\r\n", **CHUNKED
        )
        assert await client.response() == (200, ECHOED)
        client.ask("HEAD /version")
        assert (await client.head())[0] == 405
        client.ask("GET /version", Connection="close")
        assert (await client.response())[0] == 200
        assert await client.reader.read() == b""

    with_client(scenario)


CHUNKED = {"Transfer_Encoding": "chunked"}


def test_a_client_that_asks_whether_it_may_send_its_body_is_told_to():
    async def scenario(served: Served, client: Http1Client) -> None:
        client.ask("POST /v3/echo", Expect="100-continue", Content_Length=str(len(THREE_BYTES)))
        assert (await client.head())[0] == 100
        client.writer.write(THREE_BYTES.encode())
        assert await client.response() == (200, ECHOED)

    with_client(scenario)


@pytest.mark.parametrize(("key", "is_whole"), [("", True), ("ZmFpbA==", False)])
def test_a_long_answer_is_no_json_if_its_rest_cannot_be_read(key, is_whole):
    async def scenario(served, client):
        client.ask("POST /v3/long", f'{{"key":"{key}"}}')
        assert (await client.head())[0] == 200
        text = ""
        while chunk := await client.chunk():
            text += chunk
        if is_whole:
            assert len(json.loads(text)["kvs"]) == 10
        else:
            assert text.count('"key"') == 5 and "the rest is gone" in text
            with pytest.raises(ValueError, match="delimiter"):
                json.loads(text)

    with_client(scenario)


def test_a_conversation_has_a_line_for_each_message_and_ends_with_its_client():
    async def scenario(served: Served, client: Http1Client) -> None:
        client.ask("POST /v3/talk", "8\r\n" + '{"key":"\r\n', **CHUNKED)
        client.writer.write(b'6\r\nYQ=="}\r\n')
        status, headers = await client.head()
        assert (status, headers["transfer-encoding"]) == (200, "chunked")
        assert await client.chunk() == '{"result":{"key":"YQ=="}}\n'
        client.writer.write(b'e\r\n{"key":"Yg=="}\r\n')
        assert await client.chunk() == '{"result":{"key":"Yg=="}}\n'
        client.writer.close()
        await until(lambda: served.desk.cancelled == 1)

    with_client(scenario)


def test_a_call_that_may_wait_for_days_ends_with_its_client():
    async def scenario(served: Served, client: Http1Client) -> None:
        client.ask("POST /v3/queue", '{"key":"d2FpdA=="}')
        await until(lambda: served.desk.callers)
        client.writer.close()
        await until(lambda: served.desk.cancelled == 1)

    with_client(scenario)


def test_a_method_whose_client_has_gone_does_not_keep_others_from_their_turn():
    async def scenario(served: Served, client: Http1Client) -> None:
        await until(lambda: served.connections)
        [connection] = served.connections
        connection.transport.abort()

        async def send_all() -> None:
            for _ in range(100):
                await connection.room()

        sending = asyncio.create_task(send_all())
        await asyncio.sleep(0)
        assert not sending.done()
        await sending

    with_client(scenario)


def test_the_end_of_the_server_is_told_in_the_last_line():
    async def scenario(served: Served, client: Http1Client) -> None:
        client.ask("POST /v3/talk", "e\r\n" + '{"key":"YQ=="}\r\n', **CHUNKED)
        await client.head()
        assert await client.chunk() == '{"result":{"key":"YQ=="}}\n'
        [connection] = served.connections
        connection.stop()
        error = json.loads(await client.chunk())["error"]
        assert (error["code"], error["grpc_code"], error["http_status"]) == (14, 14, "Service Unavailable")
        assert await client.reader.read() == b"0\r\n\r\n"

    with_client(scenario)


def test_garbage_is_refused_and_ends_the_connection():
    async def scenario(served: Served, client: Http1Client) -> None:
        client.writer.write(b"garbage\r\n\r\n")
        assert (await client.head())[0] == 400
        assert b"400" in await client.reader.read()

    with_client(scenario)


def test_the_gateway_also_speaks_http2():
    async def scenario(served: Served) -> None:
        client = await served.connect()
        answer = await client.call("/v3/echo", THREE_BYTES.encode(), content_type="application/json")
        assert (answer.headers[":status"], answer.data.decode()) == ("200", ECHOED)
        answer = await client.call("/v3/talk", b'{"key":"YQ=="}', content_type="application/json")
        assert answer.data == b'{"result":{"key":"YQ=="}}\n'

    with_served(scenario)


def test_a_body_that_is_too_large_is_taken_to_its_end_before_it_is_refused(monkeypatch):
    monkeypatch.setattr("kvstore.etcd.server.json_gateway.DISCARD_SECONDS", 60.0)

    async def scenario(served: Served) -> None:
        client = await served.connect()
        answer = await client.call("/v3/echo", b" " * (12 << 20), content_type="application/json")
        assert answer.headers[":status"] == "429" and b"received more than" in answer.data

    with_served(scenario)


@pytest.mark.parametrize("path", ["/v3/echo", "/v3/queue"])  # the answer of the second may take days
def test_half_a_body_is_refused_over_both_versions_of_http(path, monkeypatch):
    monkeypatch.setattr("kvstore.etcd.server.json_gateway.SILENCE_SECONDS", 0.1)

    async def scenario(served: Served, client: Http1Client) -> None:
        client.ask(f"POST {path}", Content_Length=str(len(THREE_BYTES)))
        client.writer.write(THREE_BYTES[:5].encode())
        status, text = await client.response()
        assert (status, json.loads(text)["error"]) == (504, UNFINISHED[1])
        other = await served.connect()
        stream_id = other.begin(path, content_type="application/json")
        await other.send(stream_id, THREE_BYTES[:5].encode())
        answer = await other.end_of(stream_id)
        assert (answer.headers[":status"], answer.data.decode()) == ("504", text)

    with_client(scenario)
