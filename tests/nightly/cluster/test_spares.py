"""Real processes, one of them of the last release: a spare takes the place of a dead voter."""

import asyncio
from pathlib import Path
from shutil import unpack_archive

from kvstore.client import AsyncClient, Membership
from tests.harness.members import roles
from tests.harness.process_cluster import ROOT
from tests.promises.golden.releases import PROGRAM
from tests.system.cluster.growing import GrowingCluster

WAIT_SECONDS = 60.0


class MixedCluster(GrowingCluster):
    """n3 is of the last release."""

    def __init__(self, directory: Path, released: Path) -> None:
        super().__init__(directory)
        self._released = released
        self.arguments = ["--spare-after-seconds", "10"]

    def program_of(self, name: str) -> Path:
        return self._released if name == "n3" else ROOT


async def add_spare(endpoints: list[str], name: str, where: str) -> Membership:
    async with AsyncClient(endpoints) as client:
        return await client.cluster.add_member(name, where, spare=True)


def test_a_node_of_the_last_release_goes_on_beside_a_spare_and_follows_when_that_takes_over(
    tmp_path: Path,
) -> None:
    unpack_archive(PROGRAM, tmp_path / "released")
    with MixedCluster(tmp_path / "nodes", tmp_path / "released") as cluster:
        cluster.begin("n3", "n1", "n2")  # a cluster that a newer node begins has the newest version
        cluster.wait_for(
            "n1 and n2 to count",
            lambda: all((cluster.status(name) or {}).get("is_counted") for name in ("n1", "n2")),
            WAIT_SECONDS,
        )
        cluster.launch("n4")
        where = cluster.peer_endpoints["n4"]
        with cluster.client() as client:
            client.cluster.move_leader("n1")
            assert roles(asyncio.run(add_spare(cluster.running_endpoints(), "n4", where)))["n4"] == "spare"
            client.put("/a", "1")
            cluster.wait_until_caught_up("n3")
            cluster.kill("n2")
            cluster.wait_for(
                "the spare to take over",
                lambda: roles(client.cluster.members()) == dict.fromkeys(("n1", "n3", "n4"), "voter"),
                WAIT_SECONDS,
            )
            assert "event=spare_took_over spare=n4 replaces=n2" in cluster.log("n1").read_text()
            cluster.kill("n1")  # so that n3 and n4 need each other
            client.put("/a", "2")
