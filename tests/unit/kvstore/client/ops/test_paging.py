"""Pages name the revision that they show."""

import asyncio

import pytest

from kvstore.client import AsyncClient, Client
from kvstore.client.ops import paging
from tests.unit.kvstore.client.fake_server import FakeCluster


@pytest.mark.parametrize("path", ["", "/part"])
def test_all_pages_name_the_revision_that_they_show(monkeypatch, path):
    monkeypatch.setattr(paging, "PAGE_KEYS", 1)

    async def read_meanwhile():
        async with AsyncClient(cluster.endpoints) as whole:
            reader = whole.under(path) if path else whole
            return [(page.revision, client.put("/other", "")) async for page in reader.pages("/jobs/")]

    with FakeCluster(1) as cluster, Client(cluster.endpoints) as whole:
        client = whole.under(path) if path else whole
        *_, shown = (client.put(f"/jobs/{number}", "").revision for number in range(3))
        named = [(page.revision, client.put("/other", "")) for page in client.pages("/jobs/")]
        assert [revision for revision, _ in named] == [shown] * 3
        assert [page.revision for page in client.pages("/jobs/", revision=shown)] == [shown] * 3
        assert [revision for revision, _ in asyncio.run(read_meanwhile())] == [shown + 3] * 3
