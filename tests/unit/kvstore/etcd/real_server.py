"""A proxy's server on a real socket: its certificates, and plain clients of it."""

import asyncio
import ssl
from pathlib import Path

from kvstore.etcd.proto.messages import PutRequest
from kvstore.etcd.server.server import Server
from kvstore.process.listen import bind
from tests.unit.kvstore.etcd.called_proxy import CalledProxy, with_proxy
from tests.unit.kvstore.etcd.served_methods import GrpcClient

CERTIFICATES = Path(__file__).with_name("certificates")
AUTHORITY = CERTIFICATES / "authority.pem"


def with_server(scenario, certificate=None, **options):
    async def main(called: CalledProxy) -> None:
        [listener] = bind("127.0.0.1", 0)
        server = Server(called.proxy, listener, certificate, **options)
        await server.start()
        try:
            await scenario(server, int(server.address.rpartition(":")[2]))
        finally:
            await server.stop()

    with_proxy(main)


def trusting(certificate: str = "") -> ssl.SSLContext:
    """What a client has: the authority, and perhaps a certificate of its own."""
    context = ssl.create_default_context(cafile=AUTHORITY)
    context.set_alpn_protocols(["h2"])
    if certificate:
        context.load_cert_chain(CERTIFICATES / f"{certificate}.pem", CERTIFICATES / f"{certificate}.key")
    return context


async def name_of(port: int, context: ssl.SSLContext) -> str:
    """The name in the certificate of the server, after a call has succeeded."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=context)
    client = GrpcClient(reader, writer)
    try:
        assert (await client.call("/etcdserverpb.KV/Put", PutRequest(key=b"a"))).refusal == (0, "")
        assert writer.get_extra_info("ssl_object").selected_alpn_protocol() == "h2"
        [[[_, name]]] = writer.get_extra_info("peercert")["subject"]
        return name
    finally:
        await client.close()


async def status_of(port: int, path: str) -> int:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(f"GET {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n".encode())
    answer = await reader.read()
    writer.close()
    await writer.wait_closed()
    return int(answer.split()[1])
