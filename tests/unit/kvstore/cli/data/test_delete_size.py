"""`del` warns of a large delete without reading a value, and deletes even if it cannot learn the size."""

import pytest
from click.testing import CliRunner

from kvstore.cli import cli
from kvstore.client import Client
from kvstore.errors import Unreachable
from tests.unit.kvstore.client.fake_server import FakeCluster


@pytest.fixture
def delete(monkeypatch):
    with FakeCluster(1) as cluster, Client(cluster.endpoints) as client:
        for number in range(3):
            for name, size_bytes in ("/a/large", 10_000), ("/a/small", 1), ("bare", 10_000):
                client.put(f"{name}/{number}", bytes(size_bytes))
        status = client.status()._replace(history_limit_bytes=20_000, store_bytes=60_081)
        monkeypatch.setattr(Client, "status", lambda *_, **__: status)
        monkeypatch.setattr(Client, "pages", None)
        monkeypatch.setattr("kvstore.cli.data.kv._ASK_SECONDS", 30)
        yield lambda *words: CliRunner().invoke(cli, ["del", f"--endpoints={cluster.endpoints[0]}", *words])


@pytest.mark.parametrize("prefix", ["/", "/a/large/", "/a/large", "/a/l", "bare", "/a/small/", "/a/s"])
def test_only_a_large_delete_warns(delete, prefix):
    done = delete("--prefix", prefix)
    assert done.exit_code == 0 and ("larger than the history" in done.stderr) == ("/s" not in prefix)


def test_keys_of_unknown_size_are_deleted(delete, monkeypatch):
    def fail(*_, **__):
        raise Unreachable(())

    monkeypatch.setattr(Client, "usage", fail)
    assert delete("--recursive", "/a").stdout == "deleted 6\n"


def test_a_delete_in_a_full_memory_says_that_history_goes(delete, monkeypatch):
    assert delete("--recursive", "/a/small").stderr == ""
    status = Client.status(None)._replace(memory_full=("n2",))
    monkeypatch.setattr(Client, "status", lambda *_, **__: status)
    assert "the memory of n2 is full" in delete("--recursive", "/a").stderr
