"""http: metrics, health and the web UI, for programs and browsers."""

import asyncio
import ipaddress
import logging
import os
import signal
import socket
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import Any

import click

from kvstore.cli.options import Invocation
from kvstore.cli.params import parse_address
from kvstore.cli.serve.startup import log_format_option, log_level_option
from kvstore.process.proxies import EXPECTED, parse_proxy
lazy from kvstore.cli.serve.startup import begin_log, ending_signals, load_certificate, open_port
lazy from kvstore.client import ClusterMismatch
lazy from kvstore.http.app import App
lazy from kvstore.http.optional_packages import remedy_if_missing
lazy from kvstore.http.server import serve
lazy from kvstore.http.ui.request_protection import Protection
lazy from kvstore.process.loop import ending_if_stuck
lazy from kvstore.process.memory import collect_and_freeze
lazy from kvstore.process.open_files import raise_open_files
lazy from kvstore.process.tls import Certificate
lazy from kvstore.protocol.endpoints import Endpoint, parse_endpoint
lazy from kvstore.system.key_files import ROOT, ClientKeys

log = logging.getLogger("assent.http")

DEFAULT_ADDRESS = "127.0.0.1:7301"
_DANGER = (
    "could see the nodes. Give --tls-cert and --tls-key, or listen at a loopback address, or give --insecure "
    "where the network itself keeps everyone else out."
)
_DANGER_OF_EDITING = (
    "could change keys, or read passwords on the way. For --edit, listen at a loopback address, or give "
    "root's key file with --tls-cert and --tls-key or with --proxy, so that users log in."
)
_FILE = click.Path(path_type=Path, dir_okay=False)


def _addresses(_: click.Context, __: click.Parameter, text: str) -> list[str]:
    try:
        return [parse_proxy(each) for each in text.split(",") if text]
    except ValueError as error:
        raise click.BadParameter(f"{error}; expected {EXPECTED}") from None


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
@click.option("--tls-cert", type=_FILE, help="Serve HTTPS, with the certificate in this file.")
@click.option("--tls-key", type=_FILE, help="The key of the certificate.")
@click.option(
    "--proxy",
    default="",
    callback=_addresses,
    metavar="ADDRESSES",
    help="The IP addresses or networks of a proxy that serves HTTPS, and sets X-Forwarded-Proto and "
    "X-Forwarded-For.",
)
@click.option("--edit", is_flag=True, help="Let the web UI change keys, and operate the cluster.")
@click.option("--insecure", is_flag=True, help="Allow an address that other machines can reach.")
@click.option(
    "--published",
    is_flag=True,
    help="Treat --listen as a loopback address: for a container whose port is published at 127.0.0.1 only. "
    "It is refused for an encrypted cluster.",
)
@log_format_option
@log_level_option
@click.option("--beside", metavar="NAME", hidden=True, help="Set by the node that runs this process.")
@click.pass_context
def http(ctx: click.Context, /, log_format: str, log_level: str, **flags: Any) -> None:
    """Serve metrics, health and the web UI.

    \b
    /              the web UI, for a browser
    /metrics       what the node at the first endpoint has measured, for
                   Prometheus. assent_up is 0 if it does not answer
    /metrics/jobs  only those of schedules and queues; 503 if they cannot be read
    /livez         200 if that node starts, or has answered within 10 s.
                   Otherwise 503: it should be restarted
    /readyz        200 if it is a member, is not fenced, knows a leader, and has
                   applied what was committed a second ago. /healthz is the same

    With ?verbose, a health check lists what it looked at. Leader, quorum and alarms do not count for /livez,
    because no restart heals them.

    With root's key file and one of --tls-cert, --proxy and --edit, users log in to the web UI with their
    passwords, and each has its own rights there.
    """
    if remedy := remedy_if_missing():
        raise click.ClickException(f"this command needs more packages: {remedy}")

    begin_log("http", flags["beside"], log_level, log_format)
    raise_open_files()
    _run(ctx.obj, **flags)


def _run(
    invocation: Invocation,
    *,
    listen: Endpoint,
    hosts: str,
    tls_cert: Path | None,
    tls_key: Path | None,
    proxy: list[str],
    edit: bool,
    insecure: bool,
    published: bool,
    beside: str | None,
) -> None:

    certificate = load_certificate(tls_cert, tls_key, server="http")
    keys, is_beside, needs_https = invocation.keys, beside is not None, bool(certificate or proxy)
    has_login = keys is not None and keys.name == ROOT and (needs_https or edit)
    if proxy and not has_login:
        raise click.UsageError(
            "--proxy is for logins, which need an encrypted cluster: give --keys root.key."
        )
    if published and keys is not None:  # without keys, whoever reaches the container reaches the nodes, too
        raise click.UsageError("--published is for an unencrypted cluster. Give --tls-cert or --proxy.")
    danger = "" if insecure or needs_https or published else _DANGER
    if edit and not (has_login and needs_https) and not published:
        danger = _DANGER_OF_EDITING
    ending = ending_signals()
    lifeline = 0 if beside else None  # the node holds the other end of this pipe
    [listener] = open_port(listen, danger, lifeline)
    address = str(listener.getsockname()[0]).partition("%")[0]
    is_open = not published and not ipaddress.ip_address(address).is_loopback
    policy = {
        "user": "" if keys is None else keys.name,
        "closed_because": "" if has_login else why_closed(keys, is_open=is_open, is_beside=is_beside),
        "has_login": has_login,
        "may_edit": edit,
        "needs_https": needs_https,
        "hides_users": needs_https and not insecure,
    }
    names = own_names(listen, hosts, invocation.endpoints)
    with asyncio.Runner() as runner, ending_if_stuck(runner.get_loop()):
        runner.run(
            _serve(invocation, listener, names, ending, certificate, proxy, is_beside=is_beside, **policy)
        )


def own_names(listen: Endpoint, hosts: str, endpoints: Iterable[str]) -> list[str]:
    """Returns the host names that requests to this server may use. The hosts of the endpoints are included:
    they resolve to the nodes, so no other site can have them."""
    further = [name.strip() for name in hosts.split(",") if name.strip()]
    return [listen.host, *further, *(parse_endpoint(each).host for each in endpoints if "tcp://" in each)]


def why_closed(keys: ClientKeys | None, *, is_open: bool, is_beside: bool) -> str:
    """Returns why the web UI shows no keys, or "" if it shows them. Every visitor sees what this client may
    read."""
    if is_open:
        return "This server can be reached from other machines, so it shows no keys"
    if keys is not None and (is_beside or keys.name == ROOT):
        command = "assent http --listen 127.0.0.1:7309 --keys FILE"  # a node here may have the usual port
        return (
            "This page has no login, so it shows no keys of an encrypted cluster. "
            f"To see keys, give it TLS so that users log in, or run `{command}` with the key of a user who "
            "may read them"
        )
    return ""


async def _serve(
    invocation: Invocation,
    listener: socket.socket,
    hosts: list[str],
    ending_signals: Collection[signal.Signals],
    certificate: Certificate | None,
    proxies: list[str],
    *,
    is_beside: bool,
    **policy: Any,
) -> None:
    """Serves until one of these signals comes, or until the node that started this process ends. `policy`
    is for the App."""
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
        app = App(client, invocation.endpoints, is_beside=is_beside, **policy)
        observing = asyncio.create_task(app.observer.run())
        serving = asyncio.create_task(
            serve(Protection(app.routes(), hosts), listener, stopping, certificate, proxies)
        )
        host, port, *_ = listener.getsockname()
        host = {"0.0.0.0": "127.0.0.1", "::": "127.0.0.1", "::1": "[::1]"}.get(host, host)
        scheme = "http" if certificate is None else "https"
        log.info("started pid=%d page=%s://%s:%d", os.getpid(), scheme, host, port)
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
