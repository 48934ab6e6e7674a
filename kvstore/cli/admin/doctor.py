"""doctor: looks at a whole cluster, and says what is wrong and what to do.

Knows the blocking client. It asks all nodes at the same time, so a cluster that is down costs no more time
than one silent node. `doctor_checks.py` judges what it finds.
"""

import shutil
import socket
import sys
import textwrap
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Final

import click

from kvstore.base.default_endpoints import LOCAL_CLUSTER
from kvstore.cli import escapes, exit_codes, output
from kvstore.cli.admin.rival_clusters import better_endpoints
from kvstore.cli.admin.status import BY_NAME_SECONDS, unheard_by_name
from kvstore.cli.options import Invocation
from kvstore.cli.progress import Progress
from kvstore.errors import AssentError, PermissionDenied
from kvstore.health.doctor_checks import check
from kvstore.health.doctor_results import ERROR, OK, WARNING, AskedNode, CheckResult, SeenCluster
from kvstore.system.this_system import socket_file_family
lazy from kvstore.client import Client, ClusterMismatch, KeptPath
lazy from kvstore.client.engine.wire.resolver import numeric_endpoint
lazy from kvstore.protocol.endpoints import parse_endpoint

_COLOURS: Final = {OK: "green", WARNING: "yellow", ERROR: "red"}
_HEADER: Final = ("RESULT", "CHECK", "FOUND", "WHAT TO DO")
_THREADS: Final = 32
_INDENT: Final = 24  # of the text that describes a finding


@click.command("doctor")
@click.pass_context
def doctor(ctx: click.Context) -> None:
    """Look at the whole cluster, and say what is wrong and what to do.

    Each line is ok, a warning or an error. The exit code is 0 if there is no error. One node that answers is
    enough to find the others. The command takes no longer than --timeout.
    """
    invocation: Invocation = ctx.obj
    with Progress("waiting for nodes"):
        findings = list(check(_look(invocation)))
    if invocation.write_out == "json":
        output.write_json({"findings": [finding._asdict() for finding in findings]})
    elif invocation.write_out == "table":
        output.write_table(_HEADER, findings)
    else:
        for finding in findings:
            output.write_raw(_lines(finding).encode())
    if any(finding.result == ERROR for finding in findings):
        output.flush()
        ctx.exit(exit_codes.GENERAL)


def _lines(finding: CheckResult) -> str:
    """The result, the check, what was found, and below it what to do."""
    is_terminal = sys.stdout.isatty()
    result = finding.result.ljust(8)
    if is_terminal:
        result = click.style(result, _COLOURS[finding.result])
    indent = " " * _INDENT
    width = max(_INDENT + 40, shutil.get_terminal_size().columns) if is_terminal else sys.maxsize
    paragraphs = [
        textwrap.fill(
            escapes.in_one_line(text),
            width,
            initial_indent=indent,
            subsequent_indent=indent,
            break_long_words=False,
        )
        for text in (finding.found, finding.remedy)
        if text
    ]
    return f"{result} {finding.check.ljust(_INDENT - 9)}" + "\n".join(paragraphs)[_INDENT:] + "\n"


# ---------------------------------------------------------------- asking the nodes


def _look(invocation: Invocation) -> SeenCluster:
    """Asks the given endpoints, and then the other nodes that they know. Each round gets half the time."""
    seconds = invocation.timeout_seconds / 2
    with ThreadPoolExecutor(_THREADS) as threads:
        with invocation.client() as client:
            seen = list(threads.map(lambda endpoint: _ask(client, endpoint, seconds), invocation.endpoints))
            strangers = {
                node.endpoint: node.error.found_cluster_id
                for node in seen
                if isinstance(node.error, ClusterMismatch)
            }
            statuses = [node.status for node in seen if node.status is not None]
            if not (better := better_endpoints(invocation, statuses, strangers, seconds / 4)):
                return _look_further(invocation, client, threads, seen, seconds)
        with invocation.client(better) as client:
            client.status_all(timeout_seconds=seconds / 4)  # now it keeps to that cluster
            seen = list(
                threads.map(
                    lambda node: node if node.is_silent else _ask(client, node.endpoint, seconds / 4), seen
                )
            )
            return _look_further(invocation, client, threads, seen, seconds / 2)


def _look_further(
    invocation: Invocation, client: Client, threads: ThreadPoolExecutor, seen: list[AskedNode], seconds: float
) -> SeenCluster:
    asked = {node.endpoint for node in seen}
    known = {
        endpoint: name
        for node in seen
        if node.status is not None
        for name, endpoint in node.status.peers.items()
    }
    names = {node.status.node for node in seen if node.status is not None}
    others = [endpoint for endpoint, name in known.items() if endpoint not in asked and name not in names]
    read = threads.submit(_read, client, seconds) if names else None
    kept = threads.submit(_kept, client, seconds) if names else None
    silent = [node.endpoint for node in seen if node.is_silent]
    reasons = threads.map(lambda endpoint: _why_silent(endpoint, seconds), silent)
    seen += threads.map(lambda endpoint: _ask(client, endpoint, seconds), others)
    why = dict(zip(silent, reasons))
    advertised = {node.status.client_endpoint: node.status.node for node in seen if node.status is not None}
    known = {endpoint: advertised[endpoint] for endpoint in silent if endpoint in advertised} | known
    seen = [
        node._replace(name=known.get(node.endpoint, node.name), why_silent=why.get(node.endpoint, ""))
        for node in seen
    ]
    by_name = unheard_by_name(node.status for node in seen)
    for found in threads.map(lambda way: _ask(client, way, min(seconds, BY_NAME_SECONDS)), by_name):
        name = by_name[found.endpoint]
        if found.status is not None:  # only an endpoint that the user gave is still worth a warning
            seen = [node for node in seen if node.name != name or node.endpoint in invocation.endpoints]
        if found.status is not None or name not in {node.name for node in seen}:
            seen.append(found._replace(name=name))
    return SeenCluster(
        _without_guesses(seen),
        read_error=None if read is None else read.result(),
        has_keys=invocation.keys is not None,
        kept=() if kept is None else kept.result(),
        now_seconds=time.time(),
    )


def _ask(client: Client, endpoint: str, seconds: float) -> AskedNode:
    try:
        status = client.status(endpoint, timeout_seconds=seconds)
    except AssentError as error:
        return AskedNode(endpoint, error=error)
    seen = AskedNode(endpoint, status.node, status)
    with suppress(AssentError):
        return seen._replace(metrics=client.metrics(endpoint, timeout_seconds=seconds))
    return seen


def _read(client: Client, seconds: float) -> AssentError | None:
    """Does a linearizable read, which needs a leader and a majority. Returns the error, if any."""
    try:
        client.get(b"/", timeout_seconds=seconds)
    except PermissionDenied:
        return None  # this refusal needed a majority, too
    except AssentError as error:
        return error
    return None


def _kept(client: Client, seconds: float) -> list[KeptPath]:
    try:
        return client.history.kept(timeout_seconds=seconds)
    except AssentError:  # other checks say why
        return []


def _without_guesses(seen: list[AskedNode]) -> list[AskedNode]:
    """Drops default endpoints that no member has. They are a guess: a single node has only the first."""
    members = {name for node in seen if node.status is not None for name in node.status.members}
    if not members or not members <= {node.name for node in seen}:
        return seen
    guessed = LOCAL_CLUSTER.split(",")
    return [node for node in seen if node.name or node.endpoint not in guessed]


def _why_silent(endpoint: str, seconds: float) -> str:
    """Tries a plain connection to a silent endpoint, and returns why it seems to be silent."""
    address = numeric_endpoint(endpoint, seconds / 2)
    if not address:
        return f"no address is found for the name {parse_endpoint(endpoint).host}"
    place = parse_endpoint(address)
    try:
        _connect(place.path or (place.host.strip("[]"), place.port), seconds / 2)
    except ConnectionRefusedError, FileNotFoundError:
        return "nothing listens there"
    except TimeoutError:
        return "the machine does not answer, or a firewall is in the way"
    except OSError as error:
        return error.strerror or str(error)
    return "a program listens there, but it hangs, has another key, or is no node"


def _connect(address: str | tuple[str, int], seconds: float) -> None:
    if isinstance(address, tuple):
        socket.create_connection(address, seconds).close()
        return
    with socket.socket(socket_file_family()) as plain:
        plain.settimeout(seconds)
        plain.connect(address)
