"""Free ports for a cluster of `assent up`."""

from pathlib import Path

from kvstore.cli.serve.local_cluster import LocalCluster
from kvstore.testing.ports import free_ports, own_ports


def free_port_for(size: int) -> int:
    """The first port of a cluster, all of whose ports are free and are given to no other process."""
    while True:
        [port] = free_ports(1)
        cluster = LocalCluster(Path(), size, port)
        others = len(cluster.etcd_addresses()), len(cluster.http_addresses())
        is_free = cluster.taken_port() is None and others == (size, size)
        if port + 400 + size in own_ports() and is_free:
            return port
