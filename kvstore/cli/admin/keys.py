"""keys: make, show and replace the key files of nodes and of root. Only `endpoints` asks a cluster."""

import os
import shlex
from dataclasses import replace
from pathlib import Path
from typing import Any

import click

from kvstore.cli import Group, output
from kvstore.cli.options import Invocation, parse_endpoints
lazy from kvstore.errors import NoLeader
lazy from kvstore.system.key_files import (
    ClientKeys,
    ClusterKeys,
    KeyFileUnusable,
    cluster_keys_line,
    key_text,
    new_pair,
    read_client_keys,
    read_cluster_keys,
    read_keys,
    write_client_keys,
    write_cluster_keys,
    write_endpoints,
)

CLUSTER_FILE = Path("cluster.key")
ROOT_FILE = Path("root.key")
_FILE = click.Path(path_type=Path)


@click.group("keys", cls=Group)
def keys() -> None:
    """Make and replace the keys of encrypted connections.

    A cluster with keys accepts only nodes and clients that have one. A key file that every user of the
    machine can read is refused; its group may read it.
    """


@keys.command("new")
@click.option(
    "--endpoints",
    metavar="ENDPOINTS",
    callback=lambda ctx, parameter, value: () if value is None else parse_endpoints(ctx, parameter, value),
    help="Where the nodes will listen for clients. Stored in key files, so clients need no --endpoints.",
)
def new(endpoints: tuple[str, ...]) -> None:
    """Make the keys of a new cluster.

    They are two files in this directory: cluster.key for all nodes, and root.key for you.
    """
    made = ClusterKeys(new_pair(), endpoints=endpoints)
    for file in (CLUSTER_FILE, ROOT_FILE):
        if os.path.lexists(file):
            raise KeyFileUnusable(
                file, "exists already. Make the keys of another cluster in another directory"
            )
    write_cluster_keys(CLUSTER_FILE, made)
    write_client_keys(ROOT_FILE, made.root_client())
    click.echo(f"{CLUSTER_FILE} is for the nodes. Copy it to each, and start them with it:")
    click.echo(f"  assent node --keys {CLUSTER_FILE} …")
    click.echo(f"{ROOT_FILE} is for you:")
    click.echo(f"  export ASSENT_KEYS={_absolute(ROOT_FILE)}")
    click.echo("  assent status")
    click.echo("\nEach of these files allows everything in the cluster. Keep them secret.")


@keys.command("root")
@click.argument("cluster_file", type=_FILE)
@click.option("--force", is_flag=True, help=f"Replace a {ROOT_FILE} that exists.")
def root(cluster_file: Path, force: bool) -> None:
    """Write root.key again, from the key file of the nodes.

    So you are never locked out, as long as a node has its file.
    """
    derived = read_cluster_keys(cluster_file).root_client()
    if ROOT_FILE.exists() and not force:
        raise KeyFileUnusable(ROOT_FILE, "exists already. --force replaces it")
    write_client_keys(ROOT_FILE, derived, overwrite=force)
    click.echo(f"{ROOT_FILE} is written. To use it: export ASSENT_KEYS={_absolute(ROOT_FILE)}")


def _absolute(file: Path) -> str:
    """Returns the absolute path, quoted for a shell."""
    return shlex.quote(str(file.absolute()))


@keys.command("rotate")
@click.argument("cluster_file", type=_FILE)
@click.argument("client_files", type=_FILE, nargs=-1)
def rotate(cluster_file: Path, client_files: tuple[Path, ...]) -> None:
    """Replace the key of a running cluster, in three steps.

    Run this three times, and do what it says after each. No node restarts, and clients go on. CLIENT_FILES
    are key files of root and of users, which are renewed, too.
    """
    former = read_cluster_keys(cluster_file)
    rotated = former.rotated()
    renewed = {file: _renewed(file, former, rotated) for file in client_files}
    for file, client_keys in renewed.items():
        write_client_keys(file, client_keys, overwrite=True)
    # Last: if a file cannot be written, the same command does the same step again.
    write_cluster_keys(cluster_file, rotated, overwrite=True)
    files = " ".join(shlex.quote(str(file)) for file in (cluster_file, *client_files))
    copy = [f"Copy {cluster_file} to all nodes. They notice it by themselves."]
    if renewed:
        copy.append(f"Copy these files to where they are used: {', '.join(map(str, renewed))}")
    if rotated.root_client().pair not in [each.pair for each in renewed.values()]:
        copy.append(f"Replace your {ROOT_FILE}: assent keys root {cluster_file} --force")
    others = (
        "In the key files of other clients, replace the line `cluster_keys` by this one. It is no secret:\n"
        f"       {cluster_keys_line(rotated.known)}"
    )
    again = f"Run this again: assent keys rotate {files}"
    if rotated.next_pair is not None:
        _tell(1, "Nodes will know the next key, and still listen with the old one.", *copy, others, again)
    elif rotated.former_pair is not None:
        _tell(2, "Nodes will listen with the new key, and still know the old one.", *copy, again)
    else:
        _tell(3, "Nodes will forget the old key, which is worth nothing then.", *copy, others)


def _renewed(file: Path, former: ClusterKeys, rotated: ClusterKeys) -> ClientKeys:
    """Returns the content of a client's key file after a step of the rotation. Raises KeyFileUnusable."""
    found = read_client_keys(file)
    if not set(found.cluster_keys) & set(former.known):
        raise KeyFileUnusable(file, "is for another cluster, or from before an earlier rotation")
    if found.pair.public in former.root_keys:
        return replace(rotated.root_client(), endpoints=found.endpoints)
    return replace(found, cluster_keys=rotated.known)


def _tell(step: int, done: str, *to_do: str) -> None:
    click.echo(f"Step {step} of 3. {done}\n\nNow:")
    for number, text in enumerate(to_do, 1):
        click.echo(f"  {number}. {text}")


@keys.command("endpoints")
@click.argument("files", type=_FILE, nargs=-1, required=True)
@click.option(
    "--set",
    "given",
    metavar="ENDPOINTS",
    callback=lambda ctx, parameter, value: () if value is None else parse_endpoints(ctx, parameter, value),
    help="Store these endpoints, and ask no cluster.",
)
@click.pass_obj
def renew_endpoints(invocation: Invocation, files: tuple[Path, ...], given: tuple[str, ...]) -> None:
    """Store the addresses of the present members in key files.

    A client adds new members to its own key file whenever it reaches the cluster. Use this command for files
    that are read-only or were not in use while members moved, and for cluster.key. It removes old addresses.

    Example: assent --keys web.key --endpoints tcp://10.0.0.4:7001 keys endpoints web.key
    """
    found = {file: read_keys(file) for file in files}
    needed: list[str] = []
    if not given:
        if invocation.key_file is None:  # the files themselves may be enough to ask
            clients = (file for file, each in found.items() if isinstance(each, ClientKeys))
            invocation.key_file = os.fspath(next(clients, ""))
        own = invocation.keys
        if own is None:
            raise click.UsageError("name the key of a client with --keys, or the endpoints with --set")
        for file, each in found.items():
            if not set(own.cluster_keys) & set(
                each.cluster_keys if isinstance(each, ClientKeys) else each.known
            ):
                raise KeyFileUnusable(file, f"is for another cluster than {invocation.key_file}")
        given = _member_endpoints(invocation)
        if any(set(each.endpoints) & set(invocation.endpoints) - set(given) for each in found.values()):
            needed = _only_ways(invocation, given)
    for file in files:
        endpoints = (*(each for each in found[file].endpoints if each in needed), *given)
        write_endpoints(file, endpoints)
        click.echo(f"{file} has {','.join(endpoints)}")


def _only_ways(invocation: Invocation, members: tuple[str, ...]) -> list[str]:
    """Returns the endpoints that answer while those of the members do not: a load balancer, or a tunnel."""
    with invocation.client((*invocation.endpoints, *members)) as client:
        answers = client.status_all(timeout_seconds=invocation.timeout_seconds)
    answering = [endpoint for endpoint, answer in answers.items() if answer is not None]
    return answering if set(answering).isdisjoint(members) else []


def _member_endpoints(invocation: Invocation) -> tuple[str, ...]:
    """Asks the leader, which knows the present members. Any user may ask it for its status."""
    with invocation.client() as client:
        status = client.status()
        if status.role != "leader" and status.leader and status.leader_client:
            status = client.status(status.way_to(status.leader, status.leader_client))
    if status.role != "leader":
        raise NoLeader(f"{status.node} knows no leader. Try again, or name the endpoints with --set")
    known = {**status.peers, status.node: status.client_endpoint}
    if silent := sorted(name for name in status.members if not known.get(name)):
        click.echo(f"assent: left out, since their addresses are unknown: {', '.join(silent)}", err=True)
    return tuple(endpoint for _, endpoint in sorted(known.items()) if endpoint)


@keys.command("show")
@click.argument("file", type=_FILE)
@click.option("--secret", is_flag=True, help="Show the secret key, too.")
@click.pass_context
def show(ctx: click.Context, file: Path, secret: bool) -> None:
    """Show what a key file is for.

    Also shows the three options with which any ZeroMQ library connects.
    """
    found = read_keys(file)
    shown = _client(found) if isinstance(found, ClientKeys) else _cluster(found)
    if secret:
        shown["secret"] = key_text(found.pair.secret)
    invocation: Invocation = ctx.obj
    if invocation.write_out == "json":
        output.write_json(shown)
        return
    if not isinstance(found, ClientKeys):
        click.echo(
            f"{file} is the key of the nodes of a cluster. Clients cannot use it: see `assent keys root`."
        )
        rows = [("public key", shown["public"]), *(("also known", key) for key in shown["cluster_keys"][1:])]
        if secret:
            rows.append(("secret key", shown["secret"]))
    else:
        click.echo(f"{file} is the key of the client {found.name!r}.")
        if found.endpoints:
            click.echo(f"The nodes are at {','.join(found.endpoints)}")
        click.echo("\nAny ZeroMQ library connects with it by three options of the socket:")
        rows = [
            *(("ZMQ_CURVE_SERVERKEY", key) for key in shown["cluster_keys"][:1]),
            ("ZMQ_CURVE_PUBLICKEY", shown["public"]),
            ("ZMQ_CURVE_SECRETKEY", shown.get("secret", "(add --secret to see it)")),
        ]
    for name, value in rows:
        click.echo(f"  {name:20} {value}")
    if isinstance(found, ClientKeys) and len(found.cluster_keys) > 1:
        click.echo("The cluster's key is being replaced. If a node ends the connection, use this server key:")
        click.echo(f"  {'ZMQ_CURVE_SERVERKEY':20} {shown['cluster_keys'][1]}")


def _client(found: ClientKeys) -> dict[str, Any]:
    return {"kind": "client", "name": found.name, **_common(found, found.cluster_keys)}


def _cluster(found: ClusterKeys) -> dict[str, Any]:
    return {"kind": "cluster", **_common(found, found.known)}


def _common(found: ClientKeys | ClusterKeys, cluster_keys: tuple[bytes, ...]) -> dict[str, Any]:

    return {
        "public": key_text(found.pair.public),
        "cluster_keys": [key_text(key) for key in cluster_keys],
        "endpoints": list(found.endpoints),
    }
