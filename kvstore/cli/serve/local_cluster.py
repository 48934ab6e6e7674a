"""Where the nodes of a cluster on one machine listen and keep their data: a folder for each, and three ports.

`assent up` starts such a cluster, and `assent node` without settings runs one with one node. The first start
decides how many nodes there are, and at which ports. Later starts read that from the data, or else from
the file `cluster.json`: a node that was rebuilt has no list of the first members.
"""

import json
import os
import shutil
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import click

from kvstore.http.optional_packages import remedy_if_missing
from kvstore.process.ports import is_free
from kvstore.protocol.admin import split_address
from kvstore.protocol.endpoints import parse_endpoint
from kvstore.system.durable_files import durable_file
from raft.disk.data_directory import read_founding
from raft.storage import StorageError
lazy from kvstore.system.key_files import (
    ClusterKeys,
    new_pair,
    read_cluster_keys,
    write_client_keys,
    write_cluster_keys,
)

DEFAULT_DIRECTORY = Path("assent-data")
FIRST_PORT = 7001
MAX_NODES = 5
_HOST = "127.0.0.1"
_LAYOUT_NAME, _LAYOUT_FORMAT = "cluster.json", 1
# If clients connect to port N of a node, the other nodes connect to N + 100, and watchers to N + 200.
_PEER_PORTS, _WATCH_PORTS = 100, 200
HIGHEST_FIRST_PORT = 65_535 - _WATCH_PORTS - 8
_HTTP_PORTS = 300  # for browsers and Prometheus
# Clients of etcd expect these ports. A cluster on other than the default ports serves them at N + 400.
_USUAL_ETCD_PORTS: Sequence[int] = (2379, 22379, 32379, 42379, 52379)
_ETCD_PORTS = 400


@dataclass(frozen=True, slots=True)
class LocalCluster:
    """The nodes are n1, n2, … Their clients connect to `first_port` and the ports after it."""

    directory: Path
    size: int
    first_port: int

    @property
    def names(self) -> list[str]:
        return [f"n{number}" for number in range(1, self.size + 1)]

    @property
    def endpoints(self) -> list[str]:
        """Where clients connect."""
        return [self._endpoint(number) for number in range(self.size)]

    @property
    def members(self) -> dict[str, str]:
        """Where the nodes connect to each other."""
        return {name: self._endpoint(number + _PEER_PORTS) for number, name in enumerate(self.names)}

    def settings(self, name: str) -> dict[str, str]:
        """Returns the settings of `assent node` for the node `name`."""
        number = self.names.index(name)
        if self.size == 1:  # nobody could rebuild it, and without seeds it starts at once
            finding = {"cluster": f"{name}={self.members[name]}"}
        else:
            finding = {"peer": self.members[name], "seeds": ",".join(self.members.values())}
        return {
            "name": name,
            "data_dir": str(self.directory / name),
            **finding,
            "client": self._endpoint(number),
            "watch": self._endpoint(number + _WATCH_PORTS),
            **({"keys": str(self.cluster_keys_file)} if self.is_encrypted else {}),
        }

    def write_layout(self) -> None:
        layout = {"format": _LAYOUT_FORMAT, "nodes": self.size, "port": self.first_port}
        with durable_file(self.directory / _LAYOUT_NAME, mode=0o644) as file:
            file.write(f"{json.dumps(layout)}\n".encode())

    @property
    def cluster_keys_file(self) -> Path:
        return self.directory / "cluster.key"

    @property
    def root_keys_file(self) -> Path:
        return self.directory / "root.key"

    @property
    def is_encrypted(self) -> bool:
        """True if the key file exists: once encrypted, a cluster stays encrypted."""
        return self.cluster_keys_file.exists()

    def make_keys(self) -> None:
        """Writes the key files that do not exist yet."""
        if not self.is_encrypted:
            keys = ClusterKeys(new_pair(), endpoints=tuple(self.endpoints))
            write_cluster_keys(self.cluster_keys_file, keys)
        root = read_cluster_keys(self.cluster_keys_file).root_client()
        write_client_keys(self.root_keys_file, root, overwrite=True)

    @property
    def etcd_ports(self) -> dict[str, int]:
        """Where the nodes serve clients of etcd, by name, unless another program has the port."""
        first = self.first_port + _ETCD_PORTS
        ports = _USUAL_ETCD_PORTS if self.first_port == FIRST_PORT else range(first, first + self.size)
        return dict(zip(self.names, ports))

    @property
    def http_ports(self) -> dict[str, int]:
        """Where the nodes serve metrics, health and the web UI, by name, unless the port is taken."""
        return {name: self.first_port + _HTTP_PORTS + number for number, name in enumerate(self.names)}

    def etcd_addresses(self) -> dict[str, str]:
        """Where the nodes can serve clients of etcd now, by name."""
        return _free_addresses(self.etcd_ports)

    def http_addresses(self) -> dict[str, str]:
        """Where the nodes can serve metrics, health and the web UI now, by name."""
        return {} if remedy_if_missing() else _free_addresses(self.http_ports)

    def about_pages(self, addresses: Mapping[str, str]) -> list[str]:
        """Returns what users need to know of the web UI, beyond its `addresses`, which are by node name."""
        if remedy := remedy_if_missing():
            return [f"To see the cluster in a browser, run this and start the nodes again: {remedy}"]
        lines = []
        if addresses and self.is_encrypted:
            lines.append("To log in to the web UI: assent user add NAME --admin && assent user password NAME")
        for name, port in self.http_ports.items():
            if name not in addresses:
                lines.append(f"Port {port} is taken, so {name} serves no browsers.")
        return lines

    def has_lost_directory(self, name: str) -> bool:
        """True if the node's directory is gone, and other nodes can fill a new one."""
        return self.has_data() and not (self.directory / name).exists() and os.access(self.directory, os.W_OK)

    def has_run(self) -> bool:
        return self.has_data() or (self.directory / _LAYOUT_NAME).exists()

    def has_data(self) -> bool:
        return any((self.directory / name).exists() for name in self.names)

    def log_file(self, name: str) -> Path:
        return self.directory / f"{name}.log"

    def taken_port(self) -> int | None:
        """The first of its ports at which another program listens."""
        for offset in (0, _PEER_PORTS, _WATCH_PORTS):
            for port in range(self.first_port + offset, self.first_port + offset + self.size):
                if not is_free(port):
                    return port
        return None

    def remove(self) -> None:
        """Deletes data and logs of these nodes, and nothing else that is in the directory."""
        for name in self.names:
            if (self.directory / name).exists():  # a user may have moved it away
                shutil.rmtree(self.directory / name)
            self.log_file(name).unlink(missing_ok=True)
        for file in (self.cluster_keys_file, self.root_keys_file, self.directory / _LAYOUT_NAME):
            file.unlink(missing_ok=True)

    def _endpoint(self, offset: int) -> str:
        return f"tcp://{_HOST}:{self.first_port + offset}"


def _free_addresses(ports: Mapping[str, int]) -> dict[str, str]:
    return {name: f"{_HOST}:{port}" for name, port in ports.items() if is_free(port)}


def _read_layout(directory: Path) -> LocalCluster | None:
    with suppress(OSError, ValueError):
        match json.loads((directory / _LAYOUT_NAME).read_bytes()):
            case {"format": number, "nodes": int(size), "port": int(port)} if number == _LAYOUT_FORMAT:
                if 1 <= size <= MAX_NODES and 0 < port <= HIGHEST_FIRST_PORT:
                    return LocalCluster(directory, size, port)
    return None


def existing_cluster(directory: Path) -> LocalCluster | None:
    """Returns the cluster whose data is in `directory`. One node's data is enough: others may be lost.

    Raises a usage error if the data is that of another cluster, or damaged.
    """
    damage = None
    is_empty, lists_members = True, False
    for name in LocalCluster(directory, MAX_NODES, FIRST_PORT).names:
        try:
            founding = read_founding(directory / name)
        except StorageError as error:
            damage = damage or error
            continue
        if founding is not None:
            is_empty = False
            members = {name: split_address(address)[0] for name, address in (founding.members or {}).items()}
            lists_members = lists_members or bool(members)
            first_peer_port = parse_endpoint(members["n1"]).port if "n1" in members else 0
            found = LocalCluster(directory, len(members), first_peer_port - _PEER_PORTS)
            if members and found.members == members:
                return found
    if not (is_empty or lists_members) and (noted := _read_layout(directory)):
        return noted
    if damage is not None:
        raise click.UsageError(f"{damage}\nChoose another --data-dir.")
    if not is_empty:
        raise click.UsageError(
            f"{directory} has the data of a cluster that `assent up` did not make. Choose another --data-dir."
        )
    return None
