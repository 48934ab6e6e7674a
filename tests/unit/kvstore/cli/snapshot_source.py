"""Gives the command line clients of played nodes, from which it saves snapshots."""

from tests.unit.kvstore.client.snapshot_nodes import Nodes, cluster_of


class Source:
    """Where the command line gets its clients: of nodes that are played. Owned by one test."""

    def __init__(self) -> None:
        self.nodes = Nodes()
        self.cluster = cluster_of(self.nodes)

    def client(self, endpoints: tuple[str, ...], timeout_seconds: float) -> Source:
        return self

    def __enter__(self) -> Source:
        return self

    def __exit__(self, *_: object) -> None:
        pass
