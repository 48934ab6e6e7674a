"""The first node of a grown cluster loses its disk, and founds a second cluster with its usual settings."""

import shutil

import pytest

from kvstore.client import Client
from tests.harness.process_cluster import ProcessCluster


class Grown(ProcessCluster):
    def start(self, name):
        self._starting = name
        super().start(name)

    def membership_flags(self):
        if self._starting == "n1":
            return {"--cluster": f"n1={self.peer_endpoints['n1']}"}
        return {"--join": self.client_endpoints["n1"]}

    def wait_for_leader(self, timeout_seconds=60):
        return self.wait_for("a leader", self.leader)

    def await_alarm(self, name, alarm):
        self.wait_for(
            alarm, lambda: alarm in [each[0] for each in (self.status(name) or {}).get("alarms", ())]
        )


class GrownWithSeeds(Grown):
    """Its second cluster has another cluster id."""

    def membership_flags(self):
        return {"--seeds": self.peer_endpoints["n1"].removeprefix("tcp://"), "--founders": "n1"}


@pytest.mark.parametrize("kind", [Grown, GrownWithSeeds])
def test_it_is_warned_of_then_stops_for_good_and_gets_its_place_back_by_command(tmp_path, kind):
    with kind(tmp_path) as cluster:
        first, *others = cluster.endpoints
        with Client(first, timeout_seconds=60) as client:
            for name in ("n2", "n3"):
                client.cluster.add_member(name, cluster.peer_endpoints[name])
            client.put("/old", "x")
        cluster.await_alarm("n1", "founders_few")
        for name in cluster.names:
            cluster.wait_until_caught_up(name)
        for name in cluster.names:
            cluster.kill(name)
        shutil.rmtree(cluster.data_directory("n1"))
        cluster.start("n1")
        with Client(first, timeout_seconds=60) as client:
            client.put("/twin", "x")
        cluster.start("n2")
        cluster.start("n3")
        cluster.await_alarm("n1", "displaced")
        cluster.restart("n1")
        cluster.await_alarm("n1", "displaced")
        with Client(others, timeout_seconds=60) as client:
            client.cluster.replace_member("n1")
        with Client(first, timeout_seconds=60, reads="near") as client:
            assert [item.key for item in client.prefix("/").items] == [b"/old"]
        assert (cluster.data_directory("n1") / "aside/first/identity").exists()
