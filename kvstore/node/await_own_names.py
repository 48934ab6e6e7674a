"""Waits at the start of a node, `assent etcd` or `assent http` until its own host names lead to this machine.

A container often starts a moment before the name service knows its name, or its new address. Without an
address of this machine, the program could not open its ports. Nor could it tell whether other machines reach
it, in which case a node needs keys.
"""

import logging
import time
from collections.abc import Callable, Iterable
from contextlib import suppress

from actors.host_lookup import (
    NamedEndpoint,
    bind_on_loopback_only,
    bound_address,
    is_loopback,
    is_own_address,
    network_interfaces,
)
from kvstore.base.copyable_error import CopyableError
lazy from kvstore.node.config.settings import NodeSettings, refuse_open_names

log = logging.getLogger("assent.names")

WAIT_SECONDS = 90.0  # for all names together; caches of Kubernetes keep an old address for 30 s each
PAUSE_SECONDS = 0.25


class OwnNameUnknown(CopyableError):
    """The host of one of the program's own endpoints does not lead here. A later start may succeed."""

    __slots__ = ("endpoint",)

    def __init__(self, endpoint: str) -> None:
        super().__init__(
            f"cannot use endpoint {endpoint}: for {WAIT_SECONDS:g} s its host name had no address of this "
            "machine. Correct the name, or try again once it is known"
        )
        self.endpoint = endpoint


def await_own_names(
    settings: NodeSettings,
    is_stopping: Callable[[], bool],
    *,
    clock: Callable[[], float] = time.monotonic,
    sleep: Callable[[float], None] = time.sleep,
) -> bool:
    """Returns True once all names lead here, and False if the node is told to stop first.

    Raises OwnNameUnknown if this takes too long. Raises SettingsError if a name leads to an address where the
    node would need keys.
    """
    endpoints = settings.peer, settings.client, settings.watch
    only_loopback = settings.keys is None and not settings.insecure
    if not await_hosts(endpoints, is_stopping, only_loopback=only_loopback, clock=clock, sleep=sleep):
        return False
    refuse_open_names(settings)
    _warn_of_loopback(endpoints)
    return True


def _warn_of_loopback(endpoints: Iterable[str]) -> None:
    """A host name usually means that other machines should reach the node, which loopback prevents."""
    hosts = {NamedEndpoint(endpoint).host for endpoint in endpoints} - {""} - network_interfaces()
    for host in sorted(hosts):
        with suppress(OSError):  # it is reported when the port is opened
            address = bound_address(host)
            if is_loopback(address):
                remedy = f"if other machines must reach this node, correct the line of {host} in /etc/hosts"
                log.warning("event=own_name_is_loopback host=%s address=%s remedy=%r", host, address, remedy)


def await_hosts(
    endpoints: Iterable[str],
    is_stopping: Callable[[], bool],
    *,
    only_loopback: bool,
    clock: Callable[[], float] = time.monotonic,
    sleep: Callable[[float], None] = time.sleep,
) -> bool:
    """Returns True once the hosts of all endpoints lead here, and False if the program has to stop first.

    With `only_loopback`, no port will be opened where other machines reach it, should a name lead elsewhere
    later. The caller has to check where the names lead now. Raises OwnNameUnknown if this takes too long.
    """
    give_up_at = clock() + WAIT_SECONDS
    interfaces = network_interfaces()  # ZeroMQ takes their names, too
    for endpoint in endpoints:
        host = NamedEndpoint(endpoint).host
        is_logged = False
        while host and host not in interfaces and not _leads_here(host):
            if is_stopping():
                return False
            if clock() >= give_up_at:
                raise OwnNameUnknown(endpoint)
            if not is_logged:
                log.warning("event=waiting_for_own_name host=%s endpoint=%s", host, endpoint)
                is_logged = True
            sleep(PAUSE_SECONDS)
        if host and only_loopback:
            bind_on_loopback_only(host)  # whatever the name service says when the port is opened
    return True


def _leads_here(host: str) -> bool:
    try:
        return is_own_address(bound_address(host))
    except OSError:
        return False
