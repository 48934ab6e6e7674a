"""A cluster whose nodes have keys, for benchmarks and tests."""

from collections.abc import Sequence
from functools import partial
from pathlib import Path

from kvstore.system.key_files import ClientKeys, ClusterKeys, new_pair, write_cluster_keys
from tests.harness.process_cluster import ProcessCluster


class KeyedCluster(ProcessCluster):
    """All nodes read the same key file."""

    def __init__(self, directory: Path, size: int = 3, arguments: Sequence[str] = ()) -> None:
        self.keys = ClusterKeys(new_pair())
        self.file = directory / "cluster.key"
        super().__init__(directory, size, arguments=("--keys", str(self.file), *arguments))
        directory.mkdir(parents=True, exist_ok=True)
        write_cluster_keys(self.file, self.keys)

    def client_keys(self) -> ClientKeys:
        return self.keys.root_client()

    def rotate(self) -> None:
        """One of the three steps. Returns when all nodes have taken it."""
        counts = {name: self._changes(name) for name in self.names}
        self.keys = self.keys.rotated()
        write_cluster_keys(self.file, self.keys, overwrite=True)
        for name, count in counts.items():
            self.wait_for("the new keys", partial(self._has_changed, name, count))

    def _has_changed(self, name: str, count: int) -> bool:
        return self._changes(name) > count

    def _changes(self, name: str) -> int:
        return self.log(name).read_bytes().count(b"event=keys_changed")
