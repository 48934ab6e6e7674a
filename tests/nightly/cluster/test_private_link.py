"""The etcd proxy of a node reaches it without a network connection, also after a restart of the proxy."""

import asyncio
import base64
import json
import sys
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

import psutil
import pytest

from actors.private_stream import make_door
from kvstore.client import AsyncClient
from kvstore.testing.ports import free_ports
from tests.harness.process_cluster import ProcessCluster

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has the door")


def post(port: int, path: str, **fields: bytes) -> Any:
    """Returns None while no proxy answers."""
    body = json.dumps({name: base64.b64encode(value).decode() for name, value in fields.items()}).encode()
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(f"http://127.0.0.1:{port}/v3/kv/{path}", body, timeout=30) as answer:
            return json.load(answer)
    except urllib.error.HTTPError as refusal:
        refusal.close()  # it holds the connection
        return None
    except OSError:
        return None


def test_a_proxy_and_its_successor_use_the_door(tmp_path: Path) -> None:
    [port] = free_ports(1)
    with ProcessCluster(tmp_path, size=1, arguments=["--etcd", f"127.0.0.1:{port}"]) as cluster:
        client_port = int(cluster.client_endpoints["n1"].rpartition(":")[2])
        for value in (b"a" * 1_000_000, b"b" * 1_000_000):
            cluster.wait_for("a proxy", lambda: post(port, "range", key=b"k"))
            assert post(port, "put", key=b"k", value=value)
            assert base64.b64decode(post(port, "range", key=b"k")["kvs"][0]["value"]) == value
            [proxy] = psutil.Process(cluster.pid("n1")).children()
            assert client_port not in [each.raddr.port for each in proxy.net_connections() if each.raddr]
            proxy.kill()


def test_behind_a_closed_door_the_endpoint_serves(tmp_path: Path) -> None:
    async def main(endpoints: list[str]) -> None:
        parents, door = make_door()
        parents.close()
        with door:
            async with AsyncClient(endpoints, timeout_seconds=30) as client:
                client.lowlevel.use_door(door)
                assert (await client.put("k", "v")).revision

    with ProcessCluster(tmp_path, size=1) as cluster:
        asyncio.run(main(cluster.endpoints))
