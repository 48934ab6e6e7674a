"""Watches of users at real nodes: those that are refused say so, and no other one misses anything."""

import asyncio
import subprocess
import sys

import pytest
import zmq

from kvstore.cli import exit_codes
from kvstore.client import AsyncClient, Client, PermissionDenied
from kvstore.client.engine.wire.credentials import encrypt
from kvstore.protocol import CLUSTER_TOPIC
from kvstore.system.key_files import ClientKeys, new_pair, write_client_keys
from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.process_cluster import ROOT

WAIT_SECONDS = 20.0


async def refused_by_asyncio(endpoints, keys):
    async with AsyncClient(endpoints, keys=keys) as client:
        with pytest.raises(PermissionDenied, match="web may not read"):
            await client.watch("/")


def refused_on_the_command_line(endpoints, file):
    command = [sys.executable, "-m", "kvstore.cli", "--endpoints", ",".join(endpoints), "--keys", str(file)]
    return subprocess.run(
        [*command, "watch", "--recursive", "/b"], cwd=ROOT, capture_output=True, text=True, timeout=60
    )


def subscribe_to_everything(endpoint, keys):
    """As somebody who does not use the library. Returns the first topic that something arrives of."""
    with zmq.Context() as context, context.socket(zmq.SUB) as socket:
        socket.linger, socket.rcvtimeo = 0, int(1000 * WAIT_SECONDS)
        encrypt(socket, keys, keys.cluster_keys[0])
        socket.connect(endpoint)
        for topic in (b"", b"\x00", b"\x00S", b"/app", b"/other/", CLUSTER_TOPIC):
            socket.subscribe(topic)
        return socket.recv_multipart()[0]


def test_a_watch_lasts_as_long_as_the_right_to_it(tmp_path):
    with (
        KeyedCluster(tmp_path, 3) as cluster,
        Client(cluster.endpoints, keys=cluster.keys.root_client(), timeout_seconds=WAIT_SECONDS) as root,
    ):
        keys = ClientKeys("web", new_pair(), cluster.keys.root_client().cluster_keys)
        root.users.add("web", read=["/app", "/other"])
        root.users.add_key("web", "host", keys.pair.public)
        with Client(cluster.endpoints, keys=keys, timeout_seconds=WAIT_SECONDS) as web:
            with pytest.raises(PermissionDenied, match="it may read /app, read /other"):
                web.watch("/app", prefix=True)  # it has /app-x, too
            with web.watch_tree("/app") as app, web.watch_tree("/other") as other, web.watch_cluster():
                for key in ("/app-x", "/app/1", "/other/1"):
                    root.put(key, "1")
                assert [event.key for event in app.next(WAIT_SECONDS).events] == [b"/app/1"]
                assert [event.key for event in other.next(WAIT_SECONDS).events] == [b"/other/1"]
                root.users.revoke("web", read="/app")
                for key in ("/app/2", "/other/2", "/other/3"):
                    root.put(key, "2")
                with pytest.raises(PermissionDenied, match="it may read /other"):
                    app.next(WAIT_SECONDS)
                heard = [other.next(WAIT_SECONDS).events[0].key for _ in range(2)]
                assert heard == [b"/other/2", b"/other/3"]
        asyncio.run(refused_by_asyncio(cluster.endpoints, keys))
        write_client_keys(tmp_path / "web.key", keys)
        refused = refused_on_the_command_line(cluster.endpoints, tmp_path / "web.key")
        assert (refused.returncode, refused.stdout) == (exit_codes.REFUSED, "")
        assert 'web may not read all that begins with "/b/": it may read /other' in refused.stderr
        assert subscribe_to_everything(cluster.watch_endpoints["n1"], keys) == CLUSTER_TOPIC
