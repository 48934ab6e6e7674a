"""A user on a real node, from the command that adds it to the removal of its key."""

import asyncio
from dataclasses import replace

import pytest
from click.testing import CliRunner

from kvstore.cli import cli
from kvstore.client import AsyncClient, Client, KeyRefused, PermissionDenied
from kvstore.system.key_files import write_client_keys
from tests.harness.encrypted_cluster import KeyedCluster

WAIT_SECONDS = 20.0


def test_a_key_serves_from_the_moment_it_is_made_until_it_is_removed(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("ASSENT_ENDPOINTS", raising=False)  # the key files have them
    with KeyedCluster(tmp_path, 1) as cluster:
        root = replace(cluster.keys.root_client(), endpoints=tuple(cluster.endpoints))
        write_client_keys("root.key", root)

        def run(*words):
            done = CliRunner().invoke(cli, ["--keys", "root.key", *words], env={"ASSENT_ENDPOINTS": None})
            assert done.exit_code == 0, done.output

        run("user", "add", "web", "--read", "/app", "--write", "/app/web")
        run("user", "key", "add", "web", "host-b")
        with (
            Client(keys="web.key", timeout_seconds=WAIT_SECONDS) as first,
            Client(keys="web-host-b.key", timeout_seconds=WAIT_SECONDS) as second,
        ):
            for client in (first, second):
                client.put("/app/web/a", "1")
                with pytest.raises(PermissionDenied, match='web may not read "/b"'):
                    client.get("/b")
                with pytest.raises(PermissionDenied, match="web may not operate"):
                    client.cluster.members()
                assert client.users.show("web").name == "web"
            asyncio.run(remove_key("web", "main"))
            with pytest.raises(KeyRefused, match="unknown there"):
                first.get("/app/web/a")
            assert second.get("/app/web/a").value == b"1"


async def remove_key(name, label):
    async with AsyncClient(keys="root.key") as root:
        assert [user.name for user in (await root.users.list()).users] == [name]
        assert (await root.users.remove_key(name, label)).changed
        assert [key.label for key in (await root.users.show(name)).keys] == ["host-b"]
