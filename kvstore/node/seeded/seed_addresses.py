"""Looks up the seeds without blocking, and finds the address at which they reach this machine."""

import socket
import time
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from typing import Final

import psutil

from actors.host_lookup import LOOPBACK, NamedEndpoint, ThreadedResolver, is_loopback, is_own_address
from kvstore.node.config.settings import NodeSettings
from kvstore.protocol.endpoints import parse_endpoint

SEARCH_SECONDS: Final = 1.0  # between two look-ups of a seed, while a member or a leader is missing
SETTLED_SECONDS: Final = 10.0
FIRST_ANSWER_SECONDS: Final = 2.0
MAX_ADDRESSES: Final = 64  # of one seed


class SeedAddresses:
    """One per process; used by one thread."""

    def __init__(self, settings: NodeSettings) -> None:
        self._settings = settings
        self._seeds = {seed: NamedEndpoint(seed) for seed in settings.seeds}
        self._names = ThreadedResolver()
        self._found: dict[str, tuple[str, ...]] = {}  # the last good answer for each host that was answered
        self._asked_at = -SETTLED_SECONDS
        self._own = "", False  # the address that this node tells, and whether a seed has led to it

    def look_up(self, is_searching: bool) -> dict[str, tuple[str, ...]]:
        """See kvstore.seeds.neighbours.LookUp."""
        for host, addresses in self._names.take().items():
            self._found[host] = addresses[:MAX_ADDRESSES] or self._found.get(host, ())
        if time.monotonic() - self._asked_at >= (SEARCH_SECONDS if is_searching else SETTLED_SECONDS):
            self._asked_at = time.monotonic()
            for host in {seed.host for seed in self._seeds.values()} - {""}:
                self._names.seek(host)
        return {text: self._endpoints(text, seed) for text, seed in self._seeds.items()}

    def with_own_address(self) -> NodeSettings:
        """Returns the settings for a phase of the node, which tells no wildcard to others."""
        settings, peer = self._settings, parse_endpoint(self._settings.peer)
        if settings.advertise_peer or not peer.is_wildcard:
            return settings
        until = time.monotonic() + FIRST_ANSWER_SECONDS
        hosts = {seed.host for seed in self._seeds.values()} - {""}
        while self.look_up(True) and not hosts <= self._found.keys() and time.monotonic() < until:
            time.sleep(0.01)
        towards = self._towards_seeds()
        self._own = towards or self._any_own(), bool(towards)
        return replace(settings, advertise_peer=_endpoint(self._own[0], peer.port))

    def has_moved(self) -> bool:
        """Whether the address that the node tells is gone, or was a guess that the seeds have since
        refuted."""
        address, is_proven = self._own
        if not address or (is_proven and is_own_address(address)):
            return False
        towards = self._towards_seeds()
        self._own = address, towards == address
        return towards not in ("", address)

    def close(self) -> None:
        self._names.close()

    def _endpoints(self, text: str, seed: NamedEndpoint) -> tuple[str, ...]:
        if not seed.host:
            return (seed.numeric,)
        return tuple(
            _endpoint(address, parse_endpoint(text).port) for address in self._found.get(seed.host, ())
        )

    def _addresses(self) -> list[str]:
        found = (each for text, seed in self._seeds.items() for each in self._endpoints(text, seed))
        return [parse_endpoint(each).host.strip("[]") for each in found]

    def _towards_seeds(self) -> str:
        """A seed's address if it is of this machine, or else the one from which the seeds are reached.

        Loopback is left out: Debian gives the machine's own name such an address.
        """
        remote = _without_loopback(self._addresses())
        own = (*filter(is_own_address, remote), *filter(None, map(_source_towards, remote)))
        return own[0] if own else ""

    def _any_own(self) -> str:
        addresses = self._addresses()
        is_known = len(addresses) >= len(self._seeds) > 1 or not any(
            seed.host for seed in self._seeds.values()
        )
        if is_known and not _without_loopback(addresses):  # all seeds are on this machine
            return "::1" if ":" in addresses[0] else LOOPBACK
        addresses = []
        with suppress(OSError):
            found = [each for listed in psutil.net_if_addrs().values() for each in listed]
            addresses = [each.address for each in found if each.family == socket.AF_INET]
            # An address with a "%" is of use on one link only.
            addresses += [
                each.address for each in found if each.family == socket.AF_INET6 and "%" not in each.address
            ]
        return [*_without_loopback(addresses), LOOPBACK][0]


def _without_loopback(addresses: Iterable[str]) -> list[str]:
    """Short forms such as 127.1 are rare, and count as loopback."""
    found = []
    for address in addresses:
        with suppress(ValueError):
            found += [] if is_loopback(address) else [address]
    return found


def _source_towards(address: str) -> str:
    """Asks the routing table, and sends nothing."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.connect((address, 1))
        return str(probe.getsockname()[0])
    return ""


def _endpoint(address: str, port: int) -> str:
    return f"tcp://[{address}]:{port}" if ":" in address else f"tcp://{address}:{port}"
