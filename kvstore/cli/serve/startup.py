"""How `assent etcd` and `assent http` begin: their log, their signals, where they listen, and with which TLS.

Like a node, they wait until the host name in their address resolves to this machine. Before that, nobody can
tell whether other machines will reach them.
"""

import logging
import select
import signal
import socket
from typing import NoReturn
lazy from pathlib import Path

import click

lazy from kvstore.client import logger
lazy from kvstore.node.await_own_names import await_hosts
lazy from kvstore.process.listen import bind
lazy from kvstore.process.logs import configure
lazy from kvstore.process.signals import stopping_signals
lazy from kvstore.process.tls import Certificate
lazy from kvstore.protocol.endpoints import Endpoint, reach

log = logging.getLogger("assent.processes")

QUIET_OUTAGE_SECONDS = 5.0  # longer than an election, and than the stop of a whole cluster

log_format_option = click.option(
    "--log-format", type=click.Choice(["text", "json"]), default="text", help="The format of log lines."
)
log_level_option = click.option(
    "--log-level",
    type=click.Choice(["debug", "info", "warning", "error"]),
    default="info",
    help="The lowest level to log.",
)


def begin_log(server: str, beside: str | None, level: str, format_name: str) -> None:
    """`beside` is the node that runs this process, if one does."""
    logger.quiet_outage_seconds = QUIET_OUTAGE_SECONDS
    configure(f"{beside}/{server}" if beside else server, level, format_name)


def ending_signals() -> set[signal.Signals]:
    """Returns the signals that end this program. Until the caller handles them, they end it at once."""
    found = stopping_signals()
    for number in found:
        signal.signal(number, _end)
    return found


def _end(*_: object) -> NoReturn:
    log.info("stopped")
    raise SystemExit(0)


def load_certificate(
    file: Path | None, key: Path | None, client_authority: Path | None = None, *, server: str = "etcd"
) -> Certificate | None:
    """Returns None if no file is given. Raises UsageError and CertificateUnusable."""
    if file is None and key is None and client_authority is None:
        return None
    if file is None or key is None:
        raise click.UsageError("TLS needs both --tls-cert and --tls-key.")

    return Certificate(file, key, client_authority, server)


def open_port(listen: Endpoint, danger: str, lifeline: int | None, processes: int = 1) -> list[socket.socket]:
    """Returns a socket for each process, once the host name in the address resolves to this machine.

    `danger` says what everyone on other machines could do there, and how to prevent it. It is empty if they
    may reach the address. The program ends if `lifeline` becomes readable meanwhile.

    Raises UsageError for an address that others can reach, OwnNameUnknown and AddressUnusable.
    """

    def has_to_end() -> bool:
        return lifeline is not None and bool(select.select([lifeline], [], [], 0.0)[0])

    _refuse_if_open(listen, danger)
    if not await_hosts([listen.text], has_to_end, only_loopback=bool(danger)):
        _end()
    _refuse_if_open(listen, danger)  # the name may have been unknown before
    return bind(listen.host, listen.port, processes)


def _refuse_if_open(listen: Endpoint, danger: str) -> None:

    if danger and (why := reach(listen, is_asked_again=True)):
        raise click.UsageError(
            f"{listen.host}:{listen.port} can be reached from other machines ({why}), and everyone there "
            f"{danger}"
        )
