"""The proxy answers as etcd 3.5.1 did: the same calls over JSON, word for word."""

import asyncio
import socket
from functools import partial

import pytest

from bench.peers.etcd_cluster import find_etcd
from kvstore.etcd.server.server import Server
from tests.system.etcd.dialogue import answers
from tests.system.etcd.runner import ETCDCTL, WITHOUT_NODES, difference, expected_of_assent
from tests.unit.kvstore.etcd.called_proxy import with_proxy

BINARY = find_etcd()
etcdctl = None if BINARY is None else BINARY.with_name("etcdctl")


@pytest.mark.parametrize("path", [*WITHOUT_NODES, *(ETCDCTL if etcdctl else [])], ids=lambda path: path.stem)
def test_the_proxy_answers_as_etcd_did(path, monkeypatch):
    monkeypatch.setattr("kvstore.process.passwords.COST", (1 << 8, 8, 1))  # hashing is not the subject

    async def scenario(called):
        listener = socket.create_server(("127.0.0.1", 0))
        server = Server(called.proxy, listener)
        await server.start()
        try:
            play = partial(answers, f"http://{server.address}", etcdctl=etcdctl)
            found.append(await asyncio.to_thread(difference, path, expected_of_assent, play))
        finally:
            await server.stop()

    found = []
    with_proxy(scenario)
    assert found == [""], f"\n{found[0]}"
