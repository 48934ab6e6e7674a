"""A node of 0.5 does not know the leader's notice of members that are behind."""

from kvstore.client import Client
from tests.cluster.mixed_cluster import WAIT_SECONDS, MixedCluster
from tests.golden.releases import unpack_program
from tests.harness.process_cluster import ROOT


def test_a_node_of_0_5_drops_the_notice_and_goes_on_following(tmp_path):
    cluster = MixedCluster(tmp_path / "nodes", unpack_program(tmp_path / "released", "0.5.0"))
    cluster.programs |= {"n1": ROOT, "n3": ROOT}
    cluster.module_of = lambda name: "kvstore.cli" if name == "n2" else "tests.cluster.noticing_node"
    with (
        cluster,
        Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS, keys=cluster.client_keys()) as client,
    ):
        old, new = cluster.client_endpoints["n2"], cluster.client_endpoints["n3"]
        cluster.wait_for_storage_ids(WAIT_SECONDS)
        client.cluster.move_leader("n1")
        cluster.wait_for("the notice", lambda: client.status(new).behind == ("n3",), WAIT_SECONDS)
        cluster.wait_for(
            "dropped notices",
            lambda: client.metrics(old)["lost_frames_total"].get("peer_malformed_frame", 0) >= 4,
            WAIT_SECONDS,
        )
        cluster.wait_for("announcements", lambda: client.metrics(old)["peer_reachable"]["n1"], WAIT_SECONDS)
        cluster.kill("n3")
        revision = client.put("/needs", "n2").revision
        cluster.wait_for("the write", lambda: client.status(old).revision == revision, WAIT_SECONDS)
        assert not client.status(old).behind
