"""Real nodes for the tests of the package for Node.js.

As a program, it takes its options in JSON, and then calls a method for each line of its input. So the nodes
end with the test, however that ends.
"""

import json
import os
import sys
import tempfile
from pathlib import Path

from kvstore.client import Client
from kvstore.testing.cluster import ClusterForTests
from kvstore.testing.ports import free_ports
from tests.promises.release.packages import run


class Cluster(ClusterForTests):
    """With keys, it has one node. A hidden node advertises a port at which nothing listens."""

    def __init__(self, directory, size=1, *, keys=False, hidden=False, quota_mib=0):
        super().__init__(directory, size)
        self.keys = str(directory / "root.key") if keys else ""
        self._is_hidden = hidden
        self._quota_mib = quota_mib

    def assent(self, *words):
        options = "--endpoints", ",".join(self.endpoints), "--keys", self.keys, "--timeout", "60"
        return run(sys.executable, "-m", "assentd", *options, *words, cwd=self.directory)

    def grant(self, lease):
        with Client(self.endpoints, keys=self.keys, timeout_seconds=60) as client:
            client.grant_lease(600, id=int(lease))

    def wipe(self, backup=None):
        self.end()
        for settings in self._settings.values():
            if backup:
                settings["restore_from"] = str(self.directory / backup)
                settings["seeds"] = settings.pop("cluster").removeprefix("n1=tcp://")
        self._start_anew()

    def _choose_ports(self):
        super()._choose_ports()
        for settings in self._settings.values():
            if self._is_hidden:
                settings["advertise_client"] = f"tcp://127.0.0.1:{free_ports(1)[0]}"
            if self._quota_mib:
                settings["quota_mib"] = str(self._quota_mib)
            if self.keys:
                settings["keys"] = str(self.directory / "cluster.key")

    def _start_anew(self):
        if not self.keys:
            super()._start_anew()
            return
        new = "keys", "new", "--endpoints", *self.endpoints
        run(sys.executable, "-m", "assentd", *new, cwd=self.directory)
        self._start("n1")
        self._client = Client(self.endpoints, keys=self.keys)
        self.leader()


def main():
    os.setpgid(0, 0)  # outlives a Ctrl-C, to remove the directory
    options = json.loads(sys.argv[1])
    with tempfile.TemporaryDirectory() as directory, Cluster(Path(directory), **options) as cluster:
        print(json.dumps({"endpoints": cluster.endpoints, "keys": cluster.keys, "directory": directory}))
        for method, *arguments in map(json.loads, sys.stdin):
            print(json.dumps(getattr(cluster, method)(*arguments)))


if __name__ == "__main__":
    main()
