"""Knows which ports the system gives to outgoing connections, and warns of a node that listens at one.

While the node is down, its port may be given to any program. It may even be given to a client or another node
that tries to connect to it. Their connection then leads to itself, and keeps the port.
"""

import logging
from collections.abc import Iterable
from pathlib import Path

from kvstore.protocol.endpoints import parse_endpoint

log = logging.getLogger("assent.node")

_USUAL = range(32_768, 61_000)  # if the system does not report its range


def outgoing_ports() -> range:
    try:
        first, last = map(int, Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split())
    except OSError, ValueError:
        return _USUAL
    return range(first, last + 1)


def warn_of_outgoing_ports(endpoints: Iterable[str]) -> None:
    ports = outgoing_ports()
    taken = [endpoint for endpoint in endpoints if parse_endpoint(endpoint).port in ports]
    if taken:
        remedy = f"choose a port outside {ports[0]} to {ports[-1]}: other programs may be given this one"
        log.warning("event=port_may_be_taken endpoints=%s remedy=%r", ",".join(taken), remedy)
