"""node: runs a node. It hands over to kvstore.node.node, which only this command imports."""

from __future__ import annotations

import gc
import os
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from kvstore.cli import exit_codes, output

if TYPE_CHECKING:
    from kvstore.cli.serve.local_cluster import LocalCluster
    from kvstore.node.settings import NodeSettings

_ENDPOINT = "tcp://HOST:PORT"
_FLAGS = (
    ("--seeds", "HOSTS", "Names or addresses through which the nodes find each other, and form a cluster."),
    ("--name", "NAME", "The name of this node, unique in its cluster.  [default with --seeds: the host's]"),
    ("--data-dir", "DIR", "Where this node keeps its data. No other node may use it."),
    ("--founders", "NAMES", "The nodes that found the cluster, all together.  [default: a list of --seeds]"),
    ("--voters", "N", "How many nodes have a vote. Others are learners.  [default: as many as now]"),
    ("--restore-from", "ARCHIVE", "If a cluster is founded, begin with the newest state of this archive."),
    ("--encryption-key", "FILE", "The key of that archive, if it is encrypted."),
    ("--bump-revision", "N", "After a restore, raise the revision by N.  [default: by the clock]"),
    ("--cluster", "n1=ENDPOINT,…", "All members of a new cluster and their peer endpoints."),
    ("--join", "ENDPOINTS", "For a node to be added: client endpoints of the existing cluster."),
    ("--peer", _ENDPOINT, "Where other nodes connect.  [default: as in --cluster]"),
    ("--client", _ENDPOINT, "Where clients connect.  [default: tcp://127.0.0.1:7001]"),
    ("--watch", _ENDPOINT, "Where watchers subscribe.  [default: tcp://127.0.0.1:7201]"),
    ("--advertise-peer", _ENDPOINT, "What other nodes are told, if they cannot connect to --peer itself."),
    ("--advertise-client", _ENDPOINT, "What clients are told in place of --client."),
    ("--advertise-watch", _ENDPOINT, "What watchers are told in place of --watch."),
    ("--cluster-token", "TEXT", "Separates two clusters that have the same endpoints."),
    ("--heartbeat-interval-ms", "N", "How often the leader sends heartbeats.  [default: 50]"),
    ("--election-timeout-ms", "N", "How long the leader may be silent before an election.  [default: 400]"),
    ("--priority", "N", "Nodes with a higher priority tend to lead; 0 never leads.  [default: 1]"),
    ("--spare-after-seconds", "TIME", "Let a spare replace a voter after this silence.  [default: 600]"),
    ("--snapshot-interval-entries", "N", "Take a snapshot every N log entries.  [default: 100000]"),
    ("--trailing-entries", "N", "Keep N log entries before each snapshot.  [default: 10000]"),
    ("--disk-reserve-mib", "N", "Refuse puts while less of the disk is free.  [default: 64]"),
    ("--max-log-mib", "N", "Take a snapshot when the log is larger.  [default: 256, or the last snapshot]"),
    ("--history-revisions", "N", "Discard history beyond the last N revisions.  [default: 100000]"),
    ("--memory-mib", "N", "Refuse puts before the node needs more.  [default: its container's limit]"),
    ("--quota-mib", "N", "Refuse puts while keys and values need more.  [default: 0, no quota]"),
    ("--history-mib", "N", "Discard history beyond this size.  [default: 64; for the last ten minutes 512]"),
    ("--history-seconds", "TIME", "Discard history that is older.  [default: 0, no bound]"),
    ("--keys", "FILE", "Encrypt all connections, and let in only known keys: see `assent keys`."),
    ("--gateway-processes", "N", "Has no effect. It is accepted because earlier versions had it."),
    ("--etcd", "HOST:PORT", "Also serve clients of etcd, at this address."),
    ("--etcd-tls-cert", "FILE", "Encrypt the connections of etcd's clients with this certificate."),
    ("--etcd-tls-key", "FILE", "The key of the certificate."),
    ("--etcd-tls-client-ca", "FILE", "Serve only clients whose certificate this CA has signed."),
    ("--http", "HOST:PORT", "Serve metrics, health and the web UI, at this address."),
    ("--http-hosts", "NAMES", "Further host names under which browsers may reach the web UI."),
    ("--http-tls-cert", "FILE", "Serve HTTPS with this certificate. With --keys, users then log in."),
    ("--http-tls-key", "FILE", "The key of the certificate."),
    ("--http-proxy", "ADDRESSES", "Let users log in through the HTTPS proxy at these addresses or networks."),
    ("--log-format", "text|json", "The format of log lines.  [default: text]"),
    ("--log-level", "LEVEL", "What to log: debug, info, warning or error.  [default: info]"),
)


def _flags(command: Callable[..., Any]) -> Callable[..., Any]:
    # Values stay text here. kvstore.node.settings parses them, so that it can report all problems at once.
    for flag, metavar, text in reversed(_FLAGS):
        command = click.option(flag, metavar=metavar, default=None, help=text)(command)
    return command


@click.command("node")
@click.option(
    "--config",
    type=click.Path(path_type=Path),
    envvar="ASSENT_CONFIG",
    help="A TOML file with these settings.",
)
@_flags
@click.option(
    "--no-repair",
    is_flag=True,
    default=None,
    help="Admit and rebuild no node, and move no vote, unless asked.",
)
@click.option(
    "--no-founding",
    is_flag=True,
    default=None,
    help="Never found or restore a cluster: without data, wait for one that exists.",
)
@click.option(
    "--allow-empty-source",
    is_flag=True,
    default=None,
    help="Found an empty cluster if the archive of --restore-from has nothing yet.",
)
@click.option(
    "--http-edit", is_flag=True, default=None, help="Let the web UI change keys, and operate the cluster."
)
@click.option(
    "--http-public", is_flag=True, default=None, help="Allow an --http address that other machines can reach."
)
@click.option(
    "--insecure",
    is_flag=True,
    default=None,
    help="Allow all addresses that other machines can reach, even without encryption.",
)
@click.pass_context
def node(ctx: click.Context, /, config: Path | None, **flags: object) -> None:
    """Run one node of a cluster until Ctrl-C or SIGTERM.

    Without any cluster settings, it runs as a single node, with its data in ./assent-data/n1. So
    `assent node --etcd 127.0.0.1:2379` is enough.

    \b
    The same line on each of three machines:
      assent node --keys cluster.key --data-dir /var/lib/assent --seeds HOST1,HOST2,HOST3

    With --seeds, nodes listen at ports 7101, 7001 and 7201 of all their addresses, form their cluster, and
    rebuild a member that lost its disk. Without it, --cluster names all first members. With neither, the node
    waits for `assent cluster init` or `assent member add`.

    Each option can also be set in the environment (ASSENT_NAME, ASSENT_DATA_DIR, …) or in the file that
    --config names. Options override the environment, which overrides the file.
    """
    gc.disable()  # while the node's modules load: collections would take a tenth of that time
    from kvstore.node.settings import SettingsError, is_single_node, load_settings

    single = _single_node() if is_single_node(flags, os.environ, config) else None
    try:
        settings = load_settings(flags, os.environ, config, _defaults(single) if single else None)
    except SettingsError as error:
        count = output.counted(len(error.problems), "problem")
        click.echo(f"assent node: {count} with the settings", err=True)
        for problem in error.problems:
            click.echo(f"  {problem}", err=True)
        ctx.exit(exit_codes.USAGE)
    if single is not None:
        _greet(single, settings)
    from kvstore.node.node import run_node
    from kvstore.process.logs import give_up_unread_errors

    gc.enable()
    try:
        run_node(settings)
    except BaseException:
        give_up_unread_errors()
        raise


def _single_node() -> LocalCluster:
    """The cluster of one node whose data is here, or a new one."""
    from kvstore.cli.serve.local_cluster import DEFAULT_DIRECTORY, FIRST_PORT, LocalCluster, existing_cluster

    directory = DEFAULT_DIRECTORY.absolute()
    cluster = existing_cluster(directory) or LocalCluster(directory, 1, FIRST_PORT)
    if cluster.size != 1:
        raise click.UsageError(f"{directory} has the data of {cluster.size} nodes, which `assent up` runs.")
    return cluster


def _defaults(single: LocalCluster) -> dict[str, str]:
    """The settings of a single node, with its etcd and HTTP addresses if their ports are free."""
    return single.settings("n1") | {
        name: addresses["n1"]
        for name, addresses in (("etcd", single.etcd_addresses()), ("http", single.http_addresses()))
        if addresses
    }


def _greet(single: LocalCluster, settings: NodeSettings) -> None:
    click.echo(f"A single node, with its data in {single.directory}")
    click.echo("In another terminal: assent put /greeting hello")
    if settings.etcd:
        scheme = "https://" if settings.etcd_tls_cert else ""
        click.echo(f"Or: etcdctl --endpoints={scheme}{settings.etcd} put /greeting hello")
    else:
        click.echo(f"Port {single.etcd_ports['n1']} is taken, so clients of etcd are not served.")
    click.echo(single.about_pages({"n1": settings.http} if settings.http else {}))
