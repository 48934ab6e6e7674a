"""A node goes back to 1.0, which knows no sessions in JSON, while such a session exists."""

from __future__ import annotations

import pytest
import zmq

from kvstore.client import Client
from tests.cluster.mixed_cluster import WAIT_SECONDS, MixedCluster, check_states
from tests.golden.releases import unpack_program
from tests.harness.process_cluster import ROOT

pytestmark = pytest.mark.full


def final_answer(cluster, name, request):
    """Repeats the request as the guide says, because an election can come at any time."""
    keys = cluster.client_keys()

    def ask():
        with zmq.Context.instance().socket(zmq.REQ) as socket:
            socket.linger, socket.rcvtimeo = 0, int(WAIT_SECONDS * 1000)
            socket.curve_serverkey = keys.cluster_keys[0]
            socket.curve_publickey, socket.curve_secretkey = keys.pair.public, keys.pair.secret
            socket.connect(cluster.client_endpoints[name])
            socket.send_json(request)
            answer = socket.recv_json()
        return None if answer.get("retry") or answer.get("error") == "outcome_unknown" else answer

    return cluster.wait_for(f"an answer of {name}", ask, WAIT_SECONDS)


def test_a_write_in_a_session_is_applied_once_also_under_a_leader_that_was_rolled_back(tmp_path):
    with (
        MixedCluster(tmp_path / "nodes", ROOT) as cluster,
        Client(cluster.endpoints, keys=cluster.client_keys(), timeout_seconds=WAIT_SECONDS) as client,
    ):
        session = final_answer(cluster, "n1", {"op": "open_session"})["session"]

        def put(name, sequence):
            numbers = {"session": session, "sequence": sequence, "oldest_open": 1}
            return final_answer(cluster, name, {"op": "put", "key": "/a", "value": str(sequence), **numbers})

        first = put("n1", 1)
        with cluster.load("/load"):
            cluster.replace("n1", unpack_program(tmp_path / "released", "1.0.0"))
        client.cluster.move_leader("n1")
        assert put("n1", 1)["error"] == "bad_request"
        assert put("n2", 1) == first
        second = put("n2", 2)
        assert put("n3", 2) == second == {"ok": True, "revision": client.get("/a").mod_revision}
        check_states(cluster)

        with cluster.load("/load"):
            cluster.replace("n1", ROOT)
        assert [put("n1", 1), put("n1", 2)] == [first, second]
        assert client.get("/a").version == 2
        check_states(cluster)
