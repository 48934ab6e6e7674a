"""Users and their logins at a proxy, and further proxies of the same cluster."""

from contextlib import asynccontextmanager

import pytest

from kvstore.client import AsyncClient
from kvstore.etcd import identity
from kvstore.etcd.proto.admin import AuthenticateRequest, AuthUserAddRequest
from kvstore.etcd.proxy import Proxy
from tests.unit.kvstore.etcd.called_proxy import CalledProxy


@pytest.fixture(autouse=True)
def fresh(monkeypatch):
    """Proxies ask more often who may log in, so that no test waits for seconds."""
    monkeypatch.setattr(identity, "FRESH_SECONDS", 0.05)
    monkeypatch.setattr("kvstore.etcd.services.auth.FRESH_SECONDS", 0.05)
    monkeypatch.setattr("kvstore.process.passwords.COST", (1 << 8, 8, 1))


async def add_users(proxy: CalledProxy) -> None:
    """Root, and ann, who may read and write what begins with "a"."""
    users = proxy.proxy.client.users
    await proxy.call("Auth/UserAdd", AuthUserAddRequest(name="root", password="r"))
    await users.grant("root", admin=True)
    await proxy.call("Auth/UserAdd", AuthUserAddRequest(name="ann", password="a"))
    await users.grant("ann", write_prefix="a")


async def log_in(proxy: CalledProxy, name: str, password: str) -> None:
    """The calls after this one have the token."""
    proxy.headers = {}
    request = AuthenticateRequest(name=name, password=password)
    proxy.headers = {"token": (await proxy.call("Auth/Authenticate", request)).token}


@asynccontextmanager
async def another(proxy: CalledProxy, node: str = "n1", **options):
    """Another proxy of the same cluster, with a client of its own that begins at this node."""
    async with AsyncClient(proxy.cluster.nodes[node].client_endpoint) as client:
        other = Proxy(client, **options)
        await other.start()
        try:
            yield CalledProxy(other, proxy.cluster)
        finally:
            await other.close()
