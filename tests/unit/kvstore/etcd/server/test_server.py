"""The listening sockets: what is told apart by the first bytes, TLS with renewed files, and the port."""

import asyncio
import errno
import os
import shutil
import socket
import ssl
from types import SimpleNamespace

import pytest

from actors import host_lookup
from bench.peers.etcd_cluster import call
from kvstore.etcd.errors import DENIED
from kvstore.etcd.http2.responses import WINDOW_PING
from kvstore.etcd.proto.codec import decode
from kvstore.etcd.proto.json_mapping import from_json
from kvstore.etcd.proto.messages import PutRequest, RangeRequest, RangeResponse
from kvstore.etcd.server import http2
from kvstore.etcd.server.server import Server
from kvstore.process.listen import AddressUnusable, bind
from kvstore.process.tls import Certificate, CertificateUnusable
from tests.harness.waiting import until
from tests.unit.actors.backlog import has_room_for
from tests.unit.actors.name_server import name_server
from tests.unit.kvstore.etcd.called_proxy import CalledProxy, with_proxy
from tests.unit.kvstore.etcd.http2_client import PING, PREFACE, SETTINGS, Frame, request
from tests.unit.kvstore.etcd.real_server import AUTHORITY, CERTIFICATES, name_of, trusting, with_server
from tests.unit.kvstore.etcd.served_methods import GrpcClient


def test_both_versions_of_http_are_served_at_one_port_though_the_first_bytes_come_one_by_one():
    async def scenario(server: Server, port: int) -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        client = GrpcClient(reader, Trickle(writer))
        assert (await client.call("/etcdserverpb.KV/Put", PutRequest(key=b"a"))).refusal == (0, "")
        await client.close()
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        Trickle(writer).write(b"PUT /version HTTP/1.1\r\nHost: a\r\n\r\n")  # begins as HTTP/2 does
        assert (await reader.readline()).startswith(b"HTTP/1.1 405 ")
        writer.close()
        await writer.wait_closed()

    with_server(scenario)


def test_a_crowd_of_clients_finds_room():
    async def scenario(server: Server, port: int) -> None:
        assert has_room_for(4096, server._listener)

    with_server(scenario)


@pytest.mark.parametrize("many", [1, 2])
def test_the_ping_of_go_waits_only_among_many_connections_and_not_for_ever(monkeypatch, many):
    monkeypatch.setattr(http2, "MANY_CONNECTIONS", many)

    async def scenario(server: Server, port: int) -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        frames = Frame(SETTINGS, 0, 0), Frame(PING, 0, 0, WINDOW_PING), Frame(PING, 0, 0, b"any ping")
        writer.write(PREFACE + b"".join(map(bytes, frames)))
        has_waited = WINDOW_PING not in await reader.readuntil(b"any ping")
        assert has_waited == (many == 1)
        if has_waited:
            [connection] = server.connections
            connection._look_for_silence()
            await reader.readuntil(WINDOW_PING)
        writer.close()

    with_server(scenario)


async def is_served(port: int) -> bool:
    """Whether a new client gets an answer."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        writer.write(b"GET /livez HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
        return (await reader.read()).endswith(b"ok\n")
    except ConnectionError:
        return False
    finally:
        writer.close()


@pytest.mark.parametrize("is_encrypted", [False, True])
def test_a_connection_above_the_limit_is_closed_and_one_that_ends_makes_room(is_encrypted, caplog):
    """The clients stall: with TLS, they have not even shaken hands."""

    async def scenario(server: Server, port: int) -> None:
        crowd = [await asyncio.open_connection("127.0.0.1", port) for _ in range(3)]
        for _, writer in crowd if is_encrypted else ():
            writer.write(b"\x16")
        await until(lambda: len(server.connections) == 3)
        for _ in range(5):
            assert not await is_served(port)
        assert len(server.connections) == 3
        assert caplog.text.count("event=connection_refused") == 1
        for _, writer in crowd[:2]:
            writer.close()
        await until(lambda: len(server.connections) == 1)
        if is_encrypted:
            assert await name_of(port, trusting()) == "server"
        else:
            assert await is_served(port)
        crowd[2][1].close()

    certificate = (
        Certificate(CERTIFICATES / "server.pem", CERTIFICATES / "server.key") if is_encrypted else None
    )
    with_server(scenario, certificate, most_connections=3)


@pytest.mark.parametrize("leaves", [True, False])
def test_newcomers_wait_for_a_few_handshakes_while_the_connected_are_served(leaves, monkeypatch):
    """One gets its turn when a handshake ends, or has taken too long."""
    monkeypatch.setattr("kvstore.etcd.server.server.MAX_HANDSHAKES", 2)
    monkeypatch.setattr("kvstore.etcd.server.server.HANDSHAKE_SECONDS", 3600 if leaves else 0.05)

    async def scenario(server, port):
        connected = GrpcClient(*await asyncio.open_connection("127.0.0.1", port, ssl=trusting()))
        silent = [(await asyncio.open_connection("127.0.0.1", port))[1] for _ in range(2)]
        for writer in silent:
            writer.write(b"\x16")  # Linux holds back a connection until its first byte
        newcomer = asyncio.create_task(name_of(port, trusting()))
        for _ in range(20):
            assert (await connected.call("/etcdserverpb.KV/Put", PutRequest(key=b"a"))).refusal == (0, "")
        if leaves:
            assert len(server.connections) == 3 and not newcomer.done()
            silent[0].close()
        await newcomer
        for writer in silent:
            writer.close()
        await connected.close()

    with_server(scenario, Certificate(CERTIFICATES / "server.pem", CERTIFICATES / "server.key"))


def test_a_server_without_descriptors_says_so_once_and_goes_on(monkeypatch, caplog):
    monkeypatch.setattr("kvstore.etcd.server.server.AGAIN_SECONDS", 0.01)

    async def scenario(server: Server, port: int) -> None:
        listener, asked = server._listener, []

        class Full:
            fileno = listener.fileno
            close = listener.close

            def accept(self):
                asked.append(1)
                raise OSError(errno.EMFILE, "Too many open files")

        server._listener = Full()
        _, writer = await asyncio.open_connection("127.0.0.1", port)
        await until(lambda: len(asked) > 3)
        server._listener = listener
        assert await is_served(port)
        assert caplog.text.count("Too many open files") == 1
        writer.close()

    with_server(scenario)


class Trickle:
    """Sends each of the first bytes by itself."""

    def __init__(self, writer: asyncio.StreamWriter) -> None:
        self._writer = writer
        writer.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def write(self, data: bytes) -> None:
        for number in range(min(20, len(data))):
            self._writer.write(data[number : number + 1])
        self._writer.write(data[20:])

    def close(self) -> None:
        self._writer.close()

    async def wait_closed(self) -> None:
        await self._writer.wait_closed()


def test_renewed_files_are_used_and_a_wrong_pair_is_not(tmp_path, caplog):
    def install(name: str, suffix: str) -> None:
        shutil.copy(CERTIFICATES / f"{name}.{suffix}", tmp_path / "new")
        os.replace(tmp_path / "new", tmp_path / suffix)

    async def scenario(server: Server, port: int) -> None:
        assert await name_of(port, trusting()) == "server"
        install("renewed", "pem")
        await until(lambda: "does not belong to the certificate" in caplog.text)
        assert await name_of(port, trusting()) == "server"
        install("renewed", "key")
        await until(lambda: "certificate_renewed" in caplog.text)
        assert await name_of(port, trusting()) == "renewed"

    caplog.set_level("INFO", "assent.etcd")
    install("server", "pem")
    install("server", "key")
    with_server(scenario, Certificate(tmp_path / "pem", tmp_path / "key"))


def test_with_an_authority_for_clients_they_need_a_certificate():
    async def scenario(server: Server, port: int) -> None:
        assert await name_of(port, trusting("client")) == "server"
        with pytest.raises((ssl.SSLError, ConnectionError)):
            await name_of(port, trusting())

    files = CERTIFICATES / "server.pem", CERTIFICATES / "server.key", AUTHORITY
    with_server(scenario, Certificate(*files))


def test_an_intermediate_authority_is_enough_and_both_sides_learn_why_others_are_refused(caplog):
    async def scenario(server: Server, port: int) -> None:
        assert await name_of(port, trusting("below")) == "server"
        for name, alert, reason in [
            ("client", "unknown ca", "does not vouch for its certificate"),
            ("expired", "certificate expired", "the client's certificate has expired"),
            ("", "certificate required", "has sent no certificate"),
        ]:
            reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=trusting(name))
            address = f"127.0.0.1:{writer.get_extra_info('sockname')[1]}"
            with pytest.raises(ssl.SSLError, match=alert):
                await reader.read()
            writer.close()
            [line] = [each for each in caplog.messages if reason in each]
            assert f"event=tls_refused address={address} " in line
        await until(lambda: not server.connections)

    files = CERTIFICATES / "server.pem", CERTIFICATES / "server.key", CERTIFICATES / "intermediate.pem"
    with_server(scenario, Certificate(*files))


def test_an_expired_certificate_replaces_no_good_one_and_is_named_at_the_start(tmp_path, caplog):
    def install(name: str) -> None:
        for suffix in ("pem", "key"):
            shutil.copy(CERTIFICATES / f"{name}.{suffix}", tmp_path / "new")
            os.replace(tmp_path / "new", tmp_path / suffix)

    install("expired")
    certificate = Certificate(tmp_path / "pem", tmp_path / "key")
    assert "event=certificate_out_of_date" in caplog.text
    install("server")
    assert certificate.renew()
    install("expired")
    assert not certificate.renew()
    assert "event=certificate_refused" in caplog.text and "has expired" in caplog.messages[-1]


def test_a_client_is_the_user_that_its_certificate_names():
    async def scenario(server: Server, port: int) -> None:
        await server.proxy.client.users.add("client", write_prefix="a")
        await server.proxy.client.users.require_login()
        reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=trusting("client"))
        client = GrpcClient(reader, writer)
        assert (await client.call("/etcdserverpb.KV/Put", PutRequest(key=b"a"))).refusal == (0, "")
        assert (await client.call("/etcdserverpb.KV/Put", PutRequest(key=b"b"))).refusal == DENIED
        await client.close()

    files = CERTIFICATES / "server.pem", CERTIFICATES / "server.key", AUTHORITY
    with_server(scenario, Certificate(*files))


@pytest.mark.parametrize(
    ("certificate", "key", "authority", "reason"),
    [
        ("server.pem", "client.key", None, "does not belong to the certificate"),
        ("server.key", "server.key", None, "are not a certificate and its key"),
        ("server.key", "server.pem", None, "are swapped"),
        ("none.pem", "server.key", None, "none.pem: No such file"),
        ("server.pem", "server.key", "server.key", "server.key has no certificate"),
    ],
)
def test_files_that_cannot_be_used_are_named(certificate, key, authority, reason):
    files = [None if name is None else CERTIFICATES / name for name in (certificate, key, authority)]
    with pytest.raises(CertificateUnusable, match=reason):
        Certificate(*files)


def test_a_key_with_a_passphrase_is_named(tmp_path):
    key = (CERTIFICATES / "server.key").read_text().replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY")
    (tmp_path / "key").write_text(key)
    with pytest.raises(CertificateUnusable, match="has a passphrase"):
        Certificate(CERTIFICATES / "server.pem", tmp_path / "key")


def test_a_taken_port_is_named_also_for_several_processes():
    with socket.create_server(("127.0.0.1", 0)) as first:
        port = first.getsockname()[1]
        for processes in (1, 2):
            with pytest.raises(AddressUnusable, match=f"port {port} of 127.0.0.1 is taken"):
                bind("127.0.0.1", port, processes)
    with pytest.raises(AddressUnusable, match="is no address of this machine"):
        bind("192.0.2.1", port)


def test_of_the_addresses_of_a_name_that_of_this_machine_is_bound(monkeypatch):
    monkeypatch.setattr(host_lookup, "_own_addresses", {})
    with name_server(monkeypatch) as server:
        server.addresses = {"proxy.test": ("192.0.2.1", "127.0.0.1")}
        [listener] = bind("proxy.test", 0)
        with listener:
            assert listener.getsockname()[0] == "127.0.0.1"
        with pytest.raises(AddressUnusable, match=r"cannot listen at other.test:1: .*not known"):
            bind("other.test", 1)


def test_a_small_answer_does_not_wait_until_the_client_has_acknowledged_the_one_before():
    async def main() -> None:
        [listener] = bind("127.0.0.1", 0)
        accepted: asyncio.Future[asyncio.StreamWriter] = asyncio.get_running_loop().create_future()
        async with await asyncio.start_server(lambda _, writer: accepted.set_result(writer), sock=listener):
            _, client = await asyncio.open_connection(*listener.getsockname())
            served = await accepted
            assert served.get_extra_info("socket").getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)
            for writer in (client, served):
                writer.close()
                await writer.wait_closed()

    asyncio.run(main())


@pytest.mark.parametrize(
    ("host", "address"),
    [("0.0.0.0", "127.0.0.1:2379"), ("::", "127.0.0.1:2379"), ("::1", "[::1]:2379")],
)
def test_the_example_names_an_address_to_which_a_client_can_connect(host, address):
    listener = SimpleNamespace(getsockname=lambda: (host, 2379))
    assert Server(None, listener).example == f"etcdctl --endpoints={address} endpoint status"


def test_of_two_servers_that_start_together_the_second_one_says_that_the_port_is_taken():
    async def scenario(called: CalledProxy) -> None:
        [first] = bind("127.0.0.1", 0)
        [second] = bind(*first.getsockname())
        servers = [Server(called.proxy, listener) for listener in (first, second)]
        await servers[0].start()
        with pytest.raises(AddressUnusable, match="is taken"):
            await servers[1].start()
        for server in servers:
            await server.stop()

    with_proxy(scenario)


GREETED = PREFACE + bytes(Frame(SETTINGS, 0, 0))


@pytest.mark.parametrize(
    "begun",
    [
        b"",
        b"PRI * HT",
        b"POST /v3/kv/put HTTP/1.1\r\nHost",
        PREFACE[:20],
        PREFACE,
        GREETED + bytes(Frame(SETTINGS, 0, 0))[:5],
        GREETED + bytes(request(1, 0)),  # a header block that goes on
    ],
)
def test_a_client_that_begins_and_says_no_more_is_disconnected(begun, monkeypatch):
    monkeypatch.setattr("kvstore.etcd.server.server.FIRST_BYTES_SECONDS", 0.1)
    for module in ("http1", "http2"):
        monkeypatch.setattr(f"kvstore.etcd.server.{module}.SILENCE_SECONDS", 0.1)

    async def scenario(server: Server, port: int) -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(begun)
        try:
            said = await reader.read()  # until the end
            assert said == b"" or begun.startswith(PREFACE[:20])
        except ConnectionResetError:
            pass
        writer.close()

    with_server(scenario)


def test_a_client_of_http_1_may_pause_between_two_requests(monkeypatch):
    monkeypatch.setattr("kvstore.etcd.server.http1.SILENCE_SECONDS", 0.01)

    async def scenario(server: Server, port: int) -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        for _ in range(2):
            writer.write(b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n")
            assert (await reader.readuntil(b"ok\n")).startswith(b"HTTP/1.1 200 ")
            await asyncio.sleep(0.05)
        writer.close()

    with_server(scenario)


def test_a_long_list_is_the_same_for_clients_of_grpc_and_of_json():
    """It comes from the nodes in pages, and is sent in as many parts."""

    async def scenario(server: Server, port: int) -> None:
        client = GrpcClient(*await asyncio.open_connection("127.0.0.1", port))
        values = {b"a%d" % number: bytes([number]) * 1_500_000 for number in range(4)}
        for key, value in values.items():
            await client.call("/etcdserverpb.KV/Put", PutRequest(key=key, value=value))
        answer = await client.call("/etcdserverpb.KV/Range", RangeRequest(key=b"a", range_end=b"b"))
        [message] = answer.messages
        found = decode(RangeResponse, message)
        assert {item.key: item.value for item in found.kvs} == values and found.count == 4
        await client.close()
        url, body = f"http://127.0.0.1:{port}", {"key": "YQ==", "range_end": "Yg=="}
        assert from_json(RangeResponse, await asyncio.to_thread(call, url, "kv/range", body)) == found

    with_server(scenario)
