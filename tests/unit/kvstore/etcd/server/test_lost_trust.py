"""A connection lasts only while its client's certificate is trusted."""

import asyncio
from types import SimpleNamespace

import pytest

from kvstore.etcd.proto.messages import PutRequest
from kvstore.process import tls
from tests.harness.waiting import until
from tests.unit.kvstore.etcd.real_server import CERTIFICATES, name_of, trusting, with_server
from tests.unit.kvstore.etcd.served_methods import GrpcClient

FAR_FUTURE = 1e12


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(unix=tls.time.time(), seconds=1000.0)
    monkeypatch.setattr(
        tls, "time", SimpleNamespace(time=lambda: clock.unix, monotonic=lambda: clock.seconds)
    )
    return clock


@pytest.fixture
def trust(tmp_path):
    """Writes the file of the clients' authorities. Returns the server's certificate, which has read it."""
    made = []

    def trust(*names):
        (tmp_path / "new").write_bytes(b"".join((CERTIFICATES / f"{it}.pem").read_bytes() for it in names))
        (tmp_path / "new").replace(tmp_path / "ca")
        if not made:
            made.append(
                tls.Certificate(CERTIFICATES / "server.pem", CERTIFICATES / "server.key", tmp_path / "ca")
            )
        made[0].renew()
        return made[0]

    return trust


async def connect(port, name):
    client = GrpcClient(*await asyncio.open_connection("127.0.0.1", port, ssl=trusting(name)))
    assert (await client.call("/etcdserverpb.KV/Put", PutRequest(key=b"a"))).refusal == (0, "")
    return client


def trusted(server):
    return sorted(each.certified_name for each in server.connections if server.trusts(each))


def test_an_open_connection_ends_when_its_certificate_expires(clock, trust, monkeypatch, caplog):
    monkeypatch.setattr("kvstore.etcd.server.server.RENEWAL_SECONDS", 0.01)

    async def scenario(server, port):
        client = await connect(port, "client")
        clock.unix = FAR_FUTURE
        await until(lambda: not server.connections)
        assert "event=tls_refused" in caplog.text and "has expired" in caplog.text
        await client.close()

    with_server(scenario, trust("authority"))


def test_an_expired_certificate_gets_no_answer_although_its_handshake_succeeds(clock, trust, monkeypatch):
    """As in a resumed session: here, OpenSSL has another clock."""
    monkeypatch.setattr("kvstore.etcd.server.server.RENEWAL_SECONDS", 3600)

    async def scenario(server, port):
        clock.unix = FAR_FUTURE
        with pytest.raises((ConnectionError, asyncio.IncompleteReadError)):
            await name_of(port, trusting("client"))

    with_server(scenario, trust("authority"))


def test_only_clients_of_an_authority_that_stays_out_of_the_file_lose_their_trust(clock, trust):
    async def scenario(server, port):
        clients = [await connect(port, name) for name in ("client", "below")]
        both = trusted(server)
        assert len(both) == 2
        for names, seconds in [
            (("intermediate", "renewed", "authority"), 6),  # in another order, and one more
            (("intermediate",), 4),  # a script writes the file in two steps
            (("intermediate", "authority"), 6),
        ]:
            trust(*names)
            clock.seconds += seconds
            assert trusted(server) == both
        trust("intermediate")
        clock.seconds += 6
        assert trusted(server) == [name for name in both if name != "client"]
        for client in clients:
            await client.close()

    with_server(scenario, trust("authority", "intermediate"))
