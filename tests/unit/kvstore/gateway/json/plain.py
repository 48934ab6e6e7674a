"""A client of JSON for whole nodes in memory."""

import json

from tests.harness.memory_cluster import STEP_SECONDS


class Plain:
    def __init__(self, cluster, node, public_key=b""):
        self.cluster = cluster
        self.connection = cluster.network.connect_client(f"ipc:///memory/{node}/client", public_key)

    def send(self, op, **fields):
        self.connection.send(json.dumps({"op": op, **fields}).encode())

    def answers(self, seconds=7.0):
        """Returns the next answers, or none if the time passes."""
        until = self.cluster.clock.now() + seconds
        while not (frames := self.connection.receive()) and self.cluster.clock.now() < until:
            self.cluster.run(STEP_SECONDS)
        return [json.loads(frame.decode()) for frame in frames]

    def ask(self, op, **fields):
        self.send(op, **fields)
        [answer] = self.answers()
        return answer
