"""The addresses of an HTTPS proxy whose headers are believed. A proxy in a container is known only by its
network, because its address changes."""

import ipaddress
from typing import Final

EXPECTED: Final = "IP addresses or networks such as 10.244.0.0/16, separated by commas"
_MAPPED_BITS: Final = 96  # before the IPv4 address in ::ffff:a.b.c.d


def parse_proxy(text: str) -> str:
    """Returns an address or a network in its usual form. Raises ValueError."""
    text = text.strip()
    return str(ipaddress.ip_network(text) if "/" in text else ipaddress.ip_address(text))


def forms_of(proxy: str) -> set[str]:
    """Returns a proxy's networks as sockets report them: one for both families has IPv4 in a mapped form."""
    network = ipaddress.ip_network(proxy)
    first, bits = network.network_address, network.prefixlen
    if isinstance(first, ipaddress.IPv6Address):
        if first.ipv4_mapped is None:
            return {str(network)}
        first, bits = first.ipv4_mapped, bits - _MAPPED_BITS
    return {f"{first}/{bits}", f"::ffff:{first}/{bits + _MAPPED_BITS}"}
