"""A cluster of real processes in which nodes of the last release run beside those of the present code."""

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from kvstore.client import Client
from tests.harness.encrypted_cluster import KeyedCluster

WAIT_SECONDS = 60.0
SNAPSHOTS = ["--snapshot-interval-entries", "50", "--trailing-entries", "0"]


class MixedCluster(KeyedCluster):
    """Its nodes run the last release until `replace` gives them another program."""

    def __init__(self, directory: Path, released: Path) -> None:
        super().__init__(directory, arguments=SNAPSHOTS)
        self.programs = dict.fromkeys(self.names, released)

    def program_of(self, name: str) -> Path:
        return self.programs[name]

    def number(self, name: str, field: str) -> int:
        status = self.wait_for(f"the status of {name}", lambda: self.status(name), WAIT_SECONDS)
        return int(status[field])

    def replace(self, name: str, program: Path) -> None:
        """Stop the node, install the other program, start it, and wait until it has caught up.

        Meanwhile the others write so much that it needs a snapshot from them.
        """
        assert self.terminate(name, WAIT_SECONDS) == 0
        self.programs[name] = program
        others = [other for other in self.names if other != name]
        last_index = max(self.number(other, "last_index") for other in others)
        self.wait_for(
            "logs that begin later",
            lambda: all(self.number(other, "log_first_index") > last_index for other in others),
            WAIT_SECONDS,
        )
        self.start(name)
        self.wait_until_caught_up(name, WAIT_SECONDS)

    @contextmanager
    def load(self, key: str) -> Iterator[list[str]]:
        """Puts rising numbers during the block, and yields the list of them. A failed put fails the block."""
        values: list[str] = []
        is_over = threading.Event()

        def put_numbers() -> None:
            with Client(self.endpoints, keys=self.client_keys(), timeout_seconds=WAIT_SECONDS) as client:
                while not is_over.wait(0.02):
                    client.put(key, str(len(values)))
                    values.append(str(len(values)))

        with ThreadPoolExecutor(1) as pool:
            writer = pool.submit(put_numbers)
            try:
                yield values
            finally:
                is_over.set()
                writer.result()


def check_states(cluster: MixedCluster) -> None:
    """All nodes have the same records, and never found that their states differ."""
    states = []
    for name in cluster.names:
        cluster.wait_until_caught_up(name)
        status = cluster.status(name)
        assert status and status["fenced"] is None and not status["divergence"]
        with Client(cluster.client_endpoints[name], keys=cluster.client_keys()) as client:
            states.append(client.prefix("/", consistency="local", timeout_seconds=WAIT_SECONDS).items)
    assert states[0] and states[0] == states[1] == states[2]
