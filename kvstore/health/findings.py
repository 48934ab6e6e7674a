"""The one list of what is wrong with a cluster at one moment, from the answers of its nodes.

`status`, `doctor` and the web UI all read it. Each adds what only it knows, such as for how long a node has
been silent, and decides how soon a finding is worth showing. Pure: knows the client's types.
"""

from collections.abc import Collection, Iterator, Mapping
from typing import Any, Final, NamedTuple

from kvstore.base.codes import BEHIND_TEXT
lazy from kvstore.client import NodeStatus

# Reasons for a node to stop serving that only an operator can resolve.
DISPUTES: Final = ("contradicted", "displaced")

type Hearing = Mapping[str, Mapping[str, int]]
"""The metric `peer_reachable` of each node that the caller trusts: 0 for a member that it does not hear."""


class Finding(NamedTuple):
    """One thing that is wrong."""

    name: str  # a row of REMEDIES, or "other_leader"
    subject: str  # a node, or empty for the whole cluster
    cause: str = ""  # a few words that follow the title of the remedy; may be empty
    sentence: str = ""  # the whole finding with its figures; empty if the table of `status` shows it
    by: tuple[str, ...] = ()  # the nodes that refuse the subject, or do not hear it


def findings(statuses: Collection[NodeStatus], hearing: Hearing) -> list[Finding]:
    """Returns what the answers of these nodes show, causes before their effects."""
    return [
        *_differences(statuses),
        *_data(statuses),
        *_shortages(statuses),
        *_links(statuses, hearing),
        *_behind(statuses),
    ]


def newest_of(statuses: Collection[NodeStatus]) -> NodeStatus:
    """Returns the status with the latest view of leader and members, preferably the leader's own."""
    return max(statuses, key=lambda each: (bool(each.leader), each.term, each.role == "leader"))


def _data(statuses: Collection[NodeStatus]) -> Iterator[Finding]:
    """Finds the nodes that take no part because of their data directories."""
    for status in statuses:
        node = status.node
        if status.fenced is not None:
            reason = str(status.fenced.get("reason"))
            name = next((alarm.name for alarm in status.alarms if alarm.name in DISPUTES), "fenced")
            values = "" if name in DISPUTES else f", {_values(status.fenced)}"
            yield Finding(name, node, reason, f"{node} is fenced: {reason}{values}")
        if status.refused_by:
            sentence = (
                f"the cluster knows {node} with another data directory. Start it on that one; if that is "
                f"lost: `assent member replace {node}`"
            )
            yield Finding("refused", node, sentence=sentence, by=tuple(sorted(status.refused_by)))
        elif status.member == "waiting":
            yield Finding("waiting", node, status.waits_for)


def _differences(statuses: Collection[NodeStatus]) -> Iterator[Finding]:
    """Finds the pairs of nodes whose states differ while neither has stopped serving (is fenced)."""
    fenced = {status.node for status in statuses if status.fenced}
    for status in statuses:
        for other, found in (status.divergence or {}).items():
            if not fenced & {status.node, other}:
                sentence = f"{status.node} has another state than {other}: {_values(found)}"
                yield Finding("divergence", other, sentence=sentence)


def _values(found: Mapping[str, Any]) -> str:
    if found.get("own") == found.get("theirs"):
        return f"index {found.get('index')}"  # the node found its own fault, so there are no fingerprints
    return f"index {found.get('index')}, own {found.get('own')}, theirs {found.get('theirs')}"


def _shortages(statuses: Collection[NodeStatus]) -> Iterator[Finding]:
    low = {status.node for status in statuses if status.space == "low"}
    for status in statuses:
        if status.quota_exceeded and status.role == "leader":
            sizes = f"{status.store_bytes >> 20} MiB of {status.quota_bytes >> 20} MiB"
            what = "the store is above its quota, so puts are refused"
            yield Finding("quota_exceeded", "", sentence=f"{what}: {sizes}, says the leader {status.node}")
        if status.node in low:
            sizes = f"{status.space_free_bytes >> 20} MiB free, {status.space_wanted_bytes >> 20} MiB wanted"
            effect = "puts are refused" if status.node in status.space_low else "it may fall behind"
            what = f"the disk of {status.node} is nearly full, so {effect}"
            yield Finding("space_low", status.node, sentence=f"{what}: {sizes}")
    reported = {node for status in statuses for node in status.space_low}
    yield from (Finding("space_low", node) for node in sorted(reported - low))


def _links(statuses: Collection[NodeStatus], hearing: Hearing) -> Iterator[Finding]:
    """Finds a cluster without a leader, and the nodes that run and are cut off, in either direction."""
    members = [status for status in statuses if status.member != "waiting"]
    if not members:
        return
    if not any(status.leader for status in members):
        yield Finding("no_leader", "")
        return
    newest = newest_of(statuses)
    for status in statuses:
        node = status.node
        if (status.leader, status.term) != (newest.leader, newest.term):
            yield Finding(
                "other_leader", node, f"it does not follow {newest.leader}, the leader of term {newest.term}"
            )
        deaf = tuple(sorted(name for name, peers in hearing.items() if not peers.get(node, 1)))
        if not status.leader and status.member != "waiting":
            if not status.fenced:
                yield Finding("cut_off", node)
        elif deaf:
            name = "cut_link" if len(deaf) < len(hearing.keys() - {node}) else "cut_off"
            yield Finding(name, node, f"{', '.join(deaf)} cannot hear {node}", by=deaf)


def _behind(statuses: Collection[NodeStatus]) -> Iterator[Finding]:
    """Reports the nodes that the leader says are behind, unless a data directory's fault explains that."""
    explained = {finding.subject for finding in _data(statuses)}
    for node in newest_of(statuses).behind if statuses else ():
        if node not in explained:
            yield Finding("member_behind", node, f"it {BEHIND_TEXT}", f"{node} {BEHIND_TEXT}")


def stranger_remedy(statuses: Collection[NodeStatus]) -> str:
    if any(status.has_seeds for status in statuses):
        return (
            "Remove it from --endpoints. If it belongs here and its data is not needed, stop it, move its "
            "data directory away, and start it again."
        )
    return (
        "Remove it from --endpoints. If it belongs here and its data is not needed, start it on an empty "
        "directory with --join in place of --cluster, and run `assent member replace` or `assent member add`."
    )
