"""etcd: serve clients of etcd, in front of any Assent cluster."""

import asyncio
import logging
import os
import signal
import socket
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path

import click

from kvstore.cli.options import Invocation
from kvstore.cli.params import parse_address
from kvstore.cli.serve.startup import log_format_option, log_level_option
lazy from kvstore.cli.serve.startup import begin_log, ending_signals, load_certificate, open_port
lazy from kvstore.client import AssentError, AsyncClient, ClusterMismatch
lazy from kvstore.etcd.contact import BEAT_SECONDS, revision_call
lazy from kvstore.etcd.counters import CallCounters
lazy from kvstore.etcd.proxy import Proxy
lazy from kvstore.etcd.server.server import MAX_CONNECTIONS, Server
lazy from kvstore.etcd.server.workers import Processes
lazy from kvstore.etcd.services.table import BY_PATH
lazy from kvstore.process.loop import ending_if_stuck, new_loop
lazy from kvstore.process.memory import collect_and_freeze, keep_freed_memory, use_large_pages
lazy from kvstore.process.open_files import connections_of_proxy
lazy from kvstore.protocol.endpoints import Endpoint
lazy from kvstore.system.key_files import ROOT

log = logging.getLogger("assent.etcd")

DEFAULT_ADDRESS = "127.0.0.1:2379"
MAX_PROCESSES = 64
_DANGER = (
    "could read and write all keys. Give --tls-client-ca, so that clients need a certificate, or --insecure "
    "where the network itself keeps everyone else out."
)
_DANGER_OF_LOGINS = (
    "could read the passwords of clients on the way. Give --tls-cert and --tls-key, or --insecure where the "
    "network itself keeps everyone else out."
)
_SILENCE_SECONDS = 2.0  # a warning is logged if no node answers for this long
_FAREWELL_SECONDS = 0.2  # for watches to send their end, before their streams are closed
_FILE = click.Path(path_type=Path, dir_okay=False)


def _inherited_socket(descriptor: str) -> socket.socket:
    try:
        return socket.socket(fileno=int(descriptor))
    except OSError as error:
        raise ValueError(f"{descriptor} is not the descriptor of a socket") from error


@click.command("etcd")
@click.option(
    "--listen",
    default=DEFAULT_ADDRESS,
    show_default=True,
    metavar="HOST:PORT",
    callback=parse_address,
    help="Where clients of etcd connect.",
)
@click.option(
    "--processes",
    type=click.IntRange(1, MAX_PROCESSES),
    default=1,
    metavar="N",
    help="How many processes share the port. Only Linux spreads the connections over them.  [default: 1]",
)
@click.option("--tls-cert", type=_FILE, help="Encrypt, with the certificate in this file.")
@click.option("--tls-key", type=_FILE, help="The key of the certificate.")
@click.option("--tls-client-ca", type=_FILE, help="Serve only clients with a certificate signed by this CA.")
@click.option("--insecure", is_flag=True, help="Allow an address that other machines can reach.")
@log_format_option
@log_level_option
@click.option("--beside", metavar="NAME", hidden=True, help="Set by the node that runs this process.")
@click.option("--door", type=_inherited_socket, hidden=True, help="For private connections to that node.")
@click.pass_obj
def etcd(
    invocation: Invocation,
    listen: Endpoint,
    processes: int,
    tls_cert: Path | None,
    tls_key: Path | None,
    tls_client_ca: Path | None,
    insecure: bool,
    log_format: str,
    log_level: str,
    beside: str | None,
    door: socket.socket | None,
) -> None:
    """Serve etcd 3 clients: etcdctl, Kubernetes, Patroni and others.

    They read and write the keys of the cluster at --endpoints. This program stores nothing, so any number of
    them can serve one cluster.

    Renewed certificates are used for new connections within seconds. If the new files cannot be used, the
    former ones stay in use, and the log says certificate_refused. SIGTERM ends streams at once, and gives
    other calls two seconds.
    """
    needs_login = _needs_login(invocation)
    may_be_open = insecure or tls_client_ca or (needs_login and tls_cert)
    danger = "" if may_be_open else _DANGER_OF_LOGINS if needs_login else _DANGER
    begin_log("etcd", beside, log_level, log_format)
    certificate = load_certificate(tls_cert, tls_key, tls_client_ca)
    most_connections = connections_of_proxy(MAX_CONNECTIONS)
    ending = ending_signals()
    lifeline = 0 if beside else None  # the node holds the other end of this pipe
    listeners = open_port(listen, danger, lifeline, processes)
    scheme = "http" if certificate is None else "https"
    url = "" if listen.is_wildcard else f"{scheme}://{listen.host}:{listen.port}"
    traffic = CallCounters(processes, BY_PATH)

    def serve(number: int, lifeline: int | None) -> None:
        traffic.take_row(number)
        with asyncio.Runner(loop_factory=new_loop) as runner, ending_if_stuck(runner.get_loop()):
            runner.run(_serve(invocation, make_server, listeners[number], lifeline, ending))

    def make_server(client: AsyncClient, listener: socket.socket) -> Server:
        if door is not None:
            client.lowlevel.use_door(door)
        proxy = Proxy(client, beside or "", url, needs_login=needs_login, traffic=traffic)
        return Server(proxy, listener, certificate, most_connections)

    if processes == 1:
        serve(0, lifeline)
    else:
        Processes(processes, serve, lifeline, ending).run()


def _needs_login(invocation: Invocation) -> bool | None:
    """Returns whether clients must log in, or None without keys. With root's key they must, or the cluster
    would be open to everybody. With another user's key, everybody is served with that user's rights."""
    return None if invocation.keys is None else invocation.keys.name == ROOT


async def _serve(
    invocation: Invocation,
    make_server: Callable[[AsyncClient, socket.socket], Server],
    listener: socket.socket,
    lifeline: int | None,
    ending_signals: Collection[signal.Signals],
) -> None:
    """Serves until one of these signals comes, or until `lifeline` can be read."""
    stopping = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in ending_signals:
        loop.add_signal_handler(number, stopping.set)
    if lifeline is not None:
        loop.add_reader(lifeline, stopping.set)
    ending = asyncio.create_task(stopping.wait())
    while not stopping.is_set():  # once for each cluster: a restore makes another one
        async with invocation.async_client() as client:
            server = make_server(client, listener.dup())  # the port stays open between two clusters
            serving = asyncio.create_task(_serve_cluster(invocation, server))
            await asyncio.wait([serving, ending], return_when=asyncio.FIRST_COMPLETED)
            if stopping.is_set():
                listener.close()
                serving.cancel()
            await server.stop()
            await server.proxy.close()
            if not stopping.is_set():
                serving.result()
    log.info("stopped")


async def _serve_cluster(invocation: Invocation, server: Server) -> None:
    """Returns when a restored cluster has taken the place of the proxy's.

    Raises ClusterMismatch or RevisionWentBack for a cluster that is behind the former one: clients would miss
    its changes, and notice nothing.
    """
    proxy = server.proxy
    await _start(proxy, server, invocation.endpoints)
    revision = 0
    while not revision:
        await proxy.standby.sleep(BEAT_SECONDS)
        mismatch, went_back = proxy.contact.other_cluster(), proxy.contact.went_back
        if mismatch is not None:
            revision = await _revision_of(invocation, mismatch)
        else:
            revision = proxy.contact.bumped_to if went_back is None else went_back.found_revision
    proxy.retire(revision)
    await asyncio.sleep(_FAREWELL_SECONDS)
    error = went_back or (mismatch if revision < proxy.revision else None)
    if error is not None:
        log.error(
            "event=cluster_replaced revision=%d is below %d, which clients have seen: restart them, and then "
            "this proxy",
            *(revision, max(proxy.revision, went_back.known_revision if went_back else 0)),
        )
        raise error
    log.warning(
        "event=cluster_replaced revision=%d watches end as compacted, and clients connect again", revision
    )


async def _revision_of(invocation: Invocation, other: ClusterMismatch) -> int:
    """Returns the revision of the other cluster, or 0 while it does not serve."""
    with suppress(AssentError):
        async with invocation.async_client() as client:
            revision: int = (await client.lowlevel.ask(revision_call(), None)).revision
            links = client.lowlevel.links
            if other.found_cluster_id in (links.cluster_id, links.cluster_name):
                return revision
    return 0


async def _start(proxy: Proxy, server: Server, endpoints: tuple[str, ...]) -> None:
    """Listens at once: a probe must not mistake an outage of the cluster for a failure of this program.

    A proxy beside a node listens only once that node has answered. While the node loads its store, clients
    are better off at another address that they know.
    """

    async def listen() -> None:
        await server.start()
        log.info("started pid=%d listen=%s try=%r", os.getpid(), server.address, server.example)

    if not proxy.is_beside_node:
        await listen()
    starting = asyncio.create_task(proxy.start())
    await asyncio.wait([starting], timeout=_SILENCE_SECONDS)
    if not starting.done():
        log.warning("event=no_answer endpoints=%s waits for a node", ",".join(endpoints))
        await starting
        log.info("event=answered node=%s", proxy.node)
    starting.result()
    if proxy.is_beside_node:
        await listen()
    collect_and_freeze()
    keep_freed_memory()
    use_large_pages()
