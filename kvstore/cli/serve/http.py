"""http: metrics, health and the web UI, for programs and browsers."""

from __future__ import annotations

import asyncio
import ipaddress
import logging
import os
import signal
import socket
from collections.abc import Collection, Iterable
from typing import TYPE_CHECKING

import click

from kvstore.cli.options import Invocation
from kvstore.cli.params import parse_address

if TYPE_CHECKING:
    from kvstore.key_files import ClientKeys
    from kvstore.protocol.endpoints import Endpoint

log = logging.getLogger("assent.http")

DEFAULT_ADDRESS = "127.0.0.1:7301"
_DANGER = (
    "could see the nodes. Listen at a loopback address, with a proxy before it that asks for a password, or "
    "give --insecure where the network itself keeps everyone else out."
)


@click.command("http")
@click.option(
    "--listen",
    callback=parse_address,
    default=DEFAULT_ADDRESS,
    show_default=True,
    metavar="HOST:PORT",
    help="Where browsers and other programs connect.",
)
@click.option(
    "--hosts",
    default="",
    metavar="NAMES",
    help="More host names that browsers may use for this server. Addresses, localhost and the machine's own "
    "name always work. Others are refused, because another site could use them.",
)
@click.option("--insecure", is_flag=True, help="Allow an address that other machines can reach.")
@click.option(
    "--log-format", type=click.Choice(["text", "json"]), default="text", help="The format of log lines."
)
@click.option(
    "--log-level",
    type=click.Choice(["debug", "info", "warning", "error"]),
    default="info",
    help="The lowest level to log.",
)
@click.option("--beside", metavar="NAME", hidden=True, help="Set by the node that runs this process.")
@click.pass_context
def http(
    ctx: click.Context,
    listen: Endpoint,
    hosts: str,
    insecure: bool,
    log_format: str,
    log_level: str,
    beside: str | None,
) -> None:
    """Serve metrics, health and the web UI.

    \b
    /              the web UI, for a browser
    /metrics       what the node at the first endpoint has measured, for
                   Prometheus. assent_up is 0 if it does not answer
    /metrics/jobs  only the metrics of scheduled jobs; 503 if they cannot be read
    /livez         200 if that node starts, or has answered within 10 s.
                   Otherwise 503: it should be restarted
    /readyz        200 if it is a member, is not fenced, knows a leader, and has
                   applied what was committed a second ago. /healthz is the same

    With ?verbose, a health check lists what it looked at. Leader, quorum and alarms do not count for /livez,
    because no restart heals them.
    """
    from kvstore.http.optional_packages import remedy_if_missing

    if remedy := remedy_if_missing():
        raise click.ClickException(f"this command needs more packages: {remedy}")
    from kvstore.cli.serve.startup import ending_signals, open_port
    from kvstore.process.logs import configure
    from kvstore.process.open_files import raise_open_files

    invocation: Invocation = ctx.obj
    configure(f"{beside}/http" if beside else "http", log_level, log_format)
    raise_open_files()
    ending = ending_signals()
    lifeline = 0 if beside else None  # the node holds the other end of this pipe
    [listener] = open_port(listen, "" if insecure else _DANGER, lifeline)
    address = str(listener.getsockname()[0]).partition("%")[0]
    is_open = not ipaddress.ip_address(address).is_loopback
    asyncio.run(
        _serve(
            invocation,
            listener,
            own_names(listen, hosts, invocation.endpoints),
            ending,
            is_beside=beside is not None,
            closed_because=why_closed(invocation.keys, is_open=is_open, is_beside=beside is not None),
        )
    )


def own_names(listen: Endpoint, hosts: str, endpoints: Iterable[str]) -> list[str]:
    """Returns the host names that requests to this server may use. The hosts of the endpoints are included:
    they resolve to the nodes, so no other site can have them."""
    from kvstore.protocol.endpoints import parse_endpoint

    further = [name.strip() for name in hosts.split(",") if name.strip()]
    return [listen.host, *further, *(parse_endpoint(each).host for each in endpoints if "tcp://" in each)]


def why_closed(keys: ClientKeys | None, *, is_open: bool, is_beside: bool) -> str:
    """Returns why the page shows no keys, or "" if it shows them. Every visitor sees what this client may
    read."""
    from kvstore.key_files import ROOT

    if is_open:
        return "This server can be reached from other machines, so it shows no keys"
    if keys is not None and (is_beside or keys.name == ROOT):
        command = "assent http --listen 127.0.0.1:7309 --keys FILE"  # a node here may have the usual port
        return (
            "This page has no login, so it shows no keys of an encrypted cluster. "
            f"To see keys, run `{command}` with the key of a user who may read them"
        )
    return ""


async def _serve(
    invocation: Invocation,
    listener: socket.socket,
    hosts: list[str],
    ending_signals: Collection[signal.Signals],
    *,
    is_beside: bool,
    closed_because: str,
) -> None:
    """Serves until one of these signals comes, or until the node that started this process ends."""
    from kvstore.client import ClusterMismatch
    from kvstore.http.app import App
    from kvstore.http.request_protection import Protection
    from kvstore.http.server import serve
    from kvstore.process.memory import collect_and_freeze

    stopping = asyncio.Event()
    loop = asyncio.get_running_loop()

    def stop() -> None:
        loop.remove_reader(0)
        stopping.set()

    for number in ending_signals:
        loop.add_signal_handler(number, stop)
    if is_beside:
        loop.add_reader(0, stop)  # the node holds the other end of this pipe
    async with invocation.async_client() as client:
        user = "" if invocation.keys is None else invocation.keys.name
        app = App(client, invocation.endpoints, user=user, is_beside=is_beside, closed_because=closed_because)
        observing = asyncio.create_task(app.observer.run())
        serving = asyncio.create_task(serve(Protection(app.routes(), hosts), listener, stopping))
        host, port, *_ = listener.getsockname()
        host = {"0.0.0.0": "127.0.0.1", "::": "[::1]", "::1": "[::1]"}.get(host, host)
        log.info("started pid=%d page=http://%s:%d", os.getpid(), host, port)
        collect_and_freeze()
        await asyncio.wait([observing, serving], return_when=asyncio.FIRST_COMPLETED)
        if observing.done():
            if isinstance(observing.exception(), ClusterMismatch):
                log.error("event=cluster_replaced remedy='start this command again for the new cluster'")
            stopping.set()
            await serving
            observing.result()  # it ends only by an error
        observing.cancel()
        await serving
        log.info("stopped")
