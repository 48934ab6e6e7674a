"""A real node with 300 MiB survives clients that ask for more than that, and read nothing."""

import resource
import sys

import pytest
import zmq

from kvstore import protocol
from tests.harness.process_cluster import ProcessCluster

pytestmark = [pytest.mark.skipif(sys.platform != "linux", reason="needs prlimit")]

GETS = {
    "json": b'{"op":"get","key":"large"}',
    "binary": protocol.encode_request(protocol.READ, 1, 5000, [protocol.range_body(b"large")]),
}


class LimitedCluster(ProcessCluster):
    def start(self, name):
        super().start(name)
        resource.prlimit(self.pid(name), resource.RLIMIT_DATA, (300 << 20, 300 << 20))


@pytest.mark.parametrize("way", GETS)
def test_a_client_that_reads_is_served_beside_eight_that_do_not(tmp_path, way):
    with LimitedCluster(tmp_path, size=1) as cluster, zmq.Context() as context:
        context.linger, context.rcvtimeo, context.rcvhwm = 0, 60_000, 1
        reader, *deaf = sockets = [context.socket(zmq.DEALER) for _ in range(9)]
        try:
            for socket in sockets:
                socket.connect(cluster.endpoints[0])
            for key, size in ("large", 60_000), ("small", 5000):
                reader.send_json({"op": "put", "key": key, "value": "v" * size})
                assert reader.recv_json()["ok"]
            for _ in range(1000):
                for socket in deaf:
                    socket.send(GETS[way])
                reader.send_json({"op": "get", "key": "small"})
                assert len(reader.recv_json()["value"]) == 5000
        finally:
            for socket in sockets:
                socket.close()
