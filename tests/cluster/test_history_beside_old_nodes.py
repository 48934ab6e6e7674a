"""The client's history and the page, while a node of release 0.2 leads."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from kvstore.client import AsyncClient, Compacted, UpgradeNeeded
from tests.cluster.mixed_cluster import WAIT_SECONDS, MixedCluster
from tests.golden.releases import unpack_program
from tests.harness.process_cluster import ROOT
from tests.kvstore.http.asking_page import Page


async def use(cluster: MixedCluster) -> None:
    keys = cluster.keys.root_client()
    async with AsyncClient(cluster.endpoints, keys=keys, timeout_seconds=WAIT_SECONDS) as client:
        await client.cluster.move_leader("n3")
        async with client.watch("/app/a", stamps=True) as watch:
            then = (await client.put("/app/a", "1")).revision
            assert (await anext(watch)).events[0].stamp is None
        with pytest.raises(UpgradeNeeded, match="has an older one"):
            await client.put("/app/a", "2", message="why")
        with pytest.raises(UpgradeNeeded, match="has an older one"):
            await client.history.log()
        await client.delete("/app/a")
        [written] = (await client.history.revert("/app", then)).revisions
        past = await Page(client).ask("keys/history", key="/app/a", revision=written - 1, search=1)
        assert [(each["revision"], each["changed"]) for each in past["versions"]] == [
            (then + 1, None),
            (then, None),
        ]
        await client.compact(written)
        with pytest.raises(Compacted):
            await client.history.diff("/app", then)
        assert (await client.get("/app/a")).value == b"1"


def test_what_needs_no_record_works_and_the_rest_names_the_old_nodes(tmp_path: Path) -> None:
    cluster = MixedCluster(tmp_path, unpack_program(tmp_path / "released", "0.2.0"))
    cluster.programs["n1"] = ROOT
    with cluster:
        asyncio.run(use(cluster))
