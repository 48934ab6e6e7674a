"""status: shows the state of all nodes. Knows only the client."""

from collections.abc import Collection, Iterable
from typing import Any
lazy from concurrent.futures import ThreadPoolExecutor

import click

from kvstore.base.default_endpoints import LOCAL_CLUSTER
from kvstore.cli import escapes, output
from kvstore.cli.admin.rival_clusters import better_endpoints
from kvstore.cli.options import Invocation
from kvstore.cli.progress import Progress
from kvstore.errors import AssentError, Unreachable
from kvstore.health.alarms import merged
from kvstore.health.findings import findings, stranger_remedy
lazy from kvstore.client import Alarm, Client, ClusterMismatch, NodeStatus
lazy from kvstore.client.engine.wire.resolver import numeric_endpoint
lazy from kvstore.health.repairs import remarks
lazy from kvstore.protocol.endpoints import parse_endpoint

LOOK_UP_SECONDS = 1.0  # for a host name, when no node has answered
BY_NAME_SECONDS = 1.5  # for a member that was silent at its endpoint, and is asked through another one
STATUS_HEADER = ("NODE", "ROLE", "MEMBER", "TERM", "COMMIT", "APPLIED", "REVISION", "ENDPOINT")
# Only in JSON: with them, the table would be wider than a terminal.
_MORE = (
    "cluster_id",
    "priority",
    "last_index",
    "log_first_index",
    "log_bytes",
    "snapshot_index",
    "snapshot_term",
)
_SPACE = (
    "space",
    "space_free_bytes",
    "space_wanted_bytes",
    "space_low",
    "store_bytes",
    "quota_bytes",
    "quota_exceeded",
)
_NOT_SHOWN = ("asked_at",)  # for other commands
_SEEDS = (
    "waits_for",
    "voters_wanted",
    "rebuilding",
    "retired",
    "aside",
    "incoming",
    "outgoing",
)
_WATCH = ("watchers", "memory_bytes", "gateway_processes")


@click.command("status")
@click.pass_context
def status(ctx: click.Context) -> None:
    """Show the state of every node.

    Asks the nodes at --endpoints, and those that they know. Fails only if none of them answers.

    MEMBER is voter, learner, spare, or leaving for a voter that a change removes. After it, `joint` says that
    old and new voters decide together during that change. A node that is waiting or removed is no member.
    """
    invocation: Invocation = ctx.obj
    seconds = invocation.timeout_seconds
    with Progress("waiting for nodes"):
        with invocation.client() as client:
            rows, statuses = look(client, seconds)
        if better := better_endpoints(invocation, statuses, _strangers(rows), seconds):
            with invocation.client(better) as client:
                rows, statuses = look(client, seconds, invocation.endpoints)
    if invocation.write_out == "json":
        output.write_json({"nodes": [_as_json(row) for row in rows]})
    elif invocation.write_out == "simple":
        for row in rows:
            output.write_line(*(_cell(row[name.lower()]) for name in STATUS_HEADER))
    else:
        output.write_table(
            STATUS_HEADER, [[_cell(row[name.lower()]) for name in STATUS_HEADER] for row in rows]
        )

    repairing = [f"assent: {escapes.in_one_line(each.found)}" for each in remarks(statuses)]
    strangers = [
        f"assent: {endpoint} is of cluster {cluster_id}, and the others are not. {stranger_remedy(statuses)}"
        for endpoint, cluster_id in _strangers(rows).items()
    ]
    for line in (*strangers, *repairing, *trouble_lines(statuses)):
        output.say(line)
    if all(row["role"] == "unreachable" for row in rows):
        output.flush()
        raise Unreachable(invocation.endpoints, _why_unknown(invocation.endpoints))


def _why_unknown(endpoints: tuple[str, ...]) -> str | None:
    """Names the first host for which no address is found, if there is one."""
    unknown = next((each for each in endpoints if not numeric_endpoint(each, LOOK_UP_SECONDS)), None)
    return unknown and f"no address is found for {parse_endpoint(unknown).host}"


def status_rows(client: Client, seconds: float) -> list[dict[str, Any]]:
    """The nodes at the given endpoints, and the other nodes that they know."""
    return look(client, seconds)[0]


def look(
    client: Client, seconds: float, further: Collection[str] = ()
) -> tuple[list[dict[str, Any]], list[NodeStatus]]:
    """Returns a row for each node, and the answers of those that gave one.

    The `further` endpoints are asked once the client has settled on the cluster of its own."""
    answers = client.status_all(timeout_seconds=seconds)
    known = {
        endpoint: name for answer in answers.values() if answer for name, endpoint in answer.peers.items()
    }
    heard = {answer.client_endpoint for answer in answers.values() if answer}
    members = {name for answer in answers.values() if answer for name in answer.members}
    to_ask = (known.keys() | further) - answers.keys() - heard
    if client.counters["cluster_mismatch"]:  # then some silent nodes do run, in another cluster
        to_ask |= {endpoint for endpoint, answer in answers.items() if answer is None}
    strangers: dict[str, str] = {}  # cluster ids by endpoint

    def ask(endpoint: str) -> None:
        answers[endpoint] = None
        try:
            answers[endpoint] = client.status(endpoint, timeout_seconds=seconds)
        except ClusterMismatch as mismatch:
            strangers[endpoint] = mismatch.found_cluster_id
        except AssentError:
            pass

    def ask_all(endpoints: Collection[str]) -> None:
        if endpoints:  # all at once, so that several silent nodes take no longer than one
            with ThreadPoolExecutor(32) as threads:
                list(threads.map(ask, endpoints))

    ask_all(to_ask)
    by_name = unheard_by_name(answers.values())
    seconds = min(seconds, BY_NAME_SECONDS)
    ask_all(by_name)
    for way, name in by_name.items():  # each member gets one row
        silent = [each for each, answer in answers.items() if answer is None and known.get(each) == name]
        for endpoint in silent if answers[way] else [way] * bool(silent):
            del answers[endpoint]
    known |= by_name
    # A key file has the members' endpoints, even if only a load balancer or a forwarded port is in reach.
    for endpoint in {answer.client_endpoint for answer in answers.values() if answer} - strangers.keys():
        if endpoint in answers and answers[endpoint] is None:
            del answers[endpoint]
    rows = [_status_row(endpoint, known.get(endpoint), answer) for endpoint, answer in answers.items()]
    for row in rows:
        if row["endpoint"] in strangers:
            row |= {"role": "other cluster", "cluster_id": strangers[row["endpoint"]]}
    if members and members <= {row["node"] for row in rows}:
        # The default endpoints are a guess. A cluster of one node has only the first of them.
        guessed = LOCAL_CLUSTER.split(",")
        rows = [row for row in rows if row["node"] or row["cluster_id"] or row["endpoint"] not in guessed]
    rows.sort(key=lambda row: (row["node"] is None, row["node"], row["endpoint"]))
    return rows, sorted(filter(None, answers.values()), key=lambda status: status.node)


def unheard_by_name(answers: Iterable[NodeStatus | None]) -> dict[str, str]:
    """Returns the members that have not answered, by the `node://` with which another node can ask them.

    Their endpoints may be out of reach, or lead to other nodes, as behind a forwarded port.
    """
    heard = list(filter(None, answers))
    names = {answer.node for answer in heard}
    ways = {answer.way_to(name, ""): name for answer in heard for name in answer.peers.keys() - names}
    return {way: name for way, name in ways.items() if way}


def _status_row(endpoint: str, name: str | None, answer: NodeStatus | None) -> dict[str, Any]:
    """The row of one node. If it did not answer, the row has what the others know of it."""
    row: dict[str, Any] = dict.fromkeys(
        [
            *(name.lower() for name in STATUS_HEADER),
            *("leader", "watch_endpoint", "refused_by", "fenced", "divergence", "alarms"),
            *(*_MORE, *_SPACE, *_WATCH, *_SEEDS),
        ]
    )
    if answer is None:
        return row | {"node": name, "role": "unreachable", "endpoint": endpoint, "version": None}
    return row | {
        "node": answer.node,
        "role": answer.role,
        "member": _member(answer),
        "term": answer.term,
        "commit": answer.commit_index,
        "applied": answer.applied_index,
        "revision": answer.revision,
        "endpoint": answer.client_endpoint,
        "asked_at": endpoint,  # differs if there is a tunnel or proxy
        "history_time_ms": answer.history_time_ms,
        "leader": answer.leader,
        "watch_endpoint": answer.watch_endpoint,
        "version": answer.version,
        "members": answer.members,
        "is_joint": answer.is_joint,
        "refused_by": answer.refused_by,
        "fenced": answer.fenced,
        "divergence": answer.divergence,
        "alarms": answer.alarms,
        **{name: getattr(answer, name) for name in (*_MORE, *_SPACE, *_WATCH, *_SEEDS)},
    }


def _strangers(rows: list[dict[str, Any]]) -> dict[str, str]:
    """The ids of other clusters, by endpoint."""
    return {row["endpoint"]: row["cluster_id"] for row in rows if row["role"] == "other cluster"}


def _as_json(row: dict[str, Any]) -> dict[str, Any]:
    return {name: row[name] for name in row if name not in _NOT_SHOWN} | {
        "alarms": _as_objects(row["alarms"])
    }


def _as_objects(alarms: tuple[Alarm, ...] | None) -> list[dict[str, Any]] | None:
    return None if alarms is None else [alarm._asdict() for alarm in alarms]


def _member(answer: NodeStatus) -> str:
    """The node's membership, with "joint" while old and new voters decide together."""
    if answer.refused_by:
        return "refused"
    if answer.fenced is not None:
        return "fenced"
    return f"{answer.member}, joint" if answer.is_joint else answer.member


def _cell(value: object) -> bytes:
    return b"-" if value is None else str(value).encode()


# -- alarms ----------------------------------------------------------------------------------------------
#
# The lines of `status` about nodes that need attention: alarms, and findings that are not alarms yet.


def trouble_lines(statuses: Collection[NodeStatus]) -> list[str]:
    """A line for each alarm, and one for each finding that is not an alarm yet."""
    details = {(each.name, each.subject): each.sentence for each in findings(statuses, {}) if each.sentence}
    fenced = {subject for name, subject in details if name == "fenced"}
    lines = []
    for alarm in merged((status.node, status.alarms) for status in statuses):
        if alarm.name == "divergence" and alarm.subject in fenced:
            continue  # the fenced node's own report has more detail
        lines.append(f"assent: alarm {alarm.sentence(details.pop((alarm.name, alarm.subject), ''))}")
    return lines + [f"assent: {text}" for text in details.values()]
