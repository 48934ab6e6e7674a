"""The problems of a cluster, and what an operator should do about each.

Knows the names of the alarms, and what the observer saw. An alarm begins only when its cause has lasted for a
while. The page reports at once what it can see directly: a silent node, or no leader.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from kvstore.http.observation_types import Happening, SeenNode

if TYPE_CHECKING:
    from kvstore.client import NodeStatus

SILENT_SECONDS: Final = 2.5  # a node that has not answered for this long counts as silent
NOTICE_SECONDS: Final = 10.0  # the other nodes may need this long to notice it
RETURN_SECONDS: Final = 3.0  # and this long to notice that it is back, or who leads


class Remedy(NamedTuple):
    """In the texts, {subject} is the node's name, {peer} its peer endpoint, and {revision} the newest one."""

    level: str  # "bad": the cluster does not serve as it should. "warning": it serves, but needs a person
    title: str
    advice: str
    command: str = ""


REMEDIES: Final = {
    "no_answer": Remedy(
        "bad",
        "No node answers",
        "Start the nodes. If they run, the network or the keys are at fault:",
        "assent doctor",
    ),
    "no_cluster": Remedy(
        "bad",
        "The nodes wait for a cluster",
        "They run, and belong to no cluster yet. To form one of them:",
        "assent cluster init",
    ),
    "no_leader": Remedy(
        "bad",
        "No leader: nothing can be written",
        "A majority of the voters must run and reach each other. An election takes a second or two. If this "
        "lasts, start the nodes that do not answer, then look for the cause:",
        "assent doctor",
    ),
    "divergence": Remedy(
        "bad",
        "{subject} has another state than the others",
        "Keep its log and its data directory, to find the cause. Let it begin anew: stop it, start it on an "
        "empty data directory, and then:",
        "assent member replace {subject}",
    ),
    "space_low": Remedy(
        "bad",
        "The disk of {subject} is nearly full: puts are refused",
        "Make room on that disk, or delete keys and then discard their history:",
        "assent compact {revision} --log",
    ),
    "quota_exceeded": Remedy(
        "bad",
        "The store is above its quota: puts are refused",
        "Delete keys, or restart the nodes one by one with a larger --quota-mib.",
    ),
    "fenced": Remedy(
        "warning",
        "{subject} serves nothing any more",
        "Its data cannot be trusted. Stop it, start it on an empty data directory, and then:",
        "assent member replace {subject}",
    ),
    "refused": Remedy(
        "warning",
        "The others ignore {subject}",
        "It has another data directory than before. Start it on the old one. If that is lost, let it take "
        "its own place:",
        "assent member replace {subject}",
    ),
    "member_silent": Remedy(
        "warning",
        "{subject} does not answer",
        "Start it again. If its disk is lost, start it on an empty data directory, and then:",
        "assent member replace {subject}",
    ),
    "unreachable": Remedy(
        "warning",
        "{subject} does not answer clients",
        "The other members hear it. So look at its client endpoint, and at what lies between:",
        "assent doctor",
    ),
    "cut_off": Remedy(
        "warning",
        "{subject} is cut off from other members",
        "It runs. So look at the network between the machines, and at its peer endpoint:",
        "assent member list",
    ),
    "cut_link": Remedy(
        "warning",
        "",  # the cause says who cannot hear whom
        "Both run, and others hear {subject}. So look at the network between these machines:",
        "assent member list",
    ),
    "quorum_at_risk": Remedy(
        "warning",
        "One more failure stops the cluster",
        "Bring the silent nodes back first, before you restart another one.",
    ),
    "waiting": Remedy(
        "warning",
        "{subject} waits to be added",
        "It runs, and belongs to no cluster yet:",
        "assent member add {subject} {peer}",
    ),
    "insecure": Remedy(
        "warning",
        "Everyone who reaches {subject} can change all data",
        "Give the nodes keys, or let them listen on this machine alone:",
        "assent keys new",
    ),
    "without_tls": Remedy(
        "warning",
        "Clients of etcd send their passwords to {subject} unencrypted",
        "Start {subject} with --etcd-tls-cert and --etcd-tls-key, and without --insecure. For metrics that "
        "other machines read, --http-public is enough.",
    ),
}
_UNKNOWN: Final = Remedy("warning", "", "To see what to do:", "assent doctor")  # an alarm of a later version


CUT: Final = ("cut_off", "cut_link")  # a node that runs, and that others do not hear


class Finding(NamedTuple):
    """One thing that is wrong."""

    name: str  # of an alarm, or of another row of REMEDIES
    subject: str  # a node, or empty
    level: str
    title: str
    text: str  # the cause, in the alarm's words; may be empty
    advice: str
    command: str
    since: float  # Unix time; 0: unknown


def remedy_name(alarm_name: str, text: str) -> str:
    """Returns the row of REMEDIES for an alarm. `insecure` has two causes."""
    return "without_tls" if alarm_name == "insecure" and "without TLS" in text else alarm_name


def findings(nodes: Sequence[SeenNode], now: float, happenings: Sequence[Happening] = ()) -> list[Finding]:
    """Returns what is wrong, the worst first. `happenings` are those of the last hour."""
    causes: dict[tuple[str, str], tuple[str, float]] = {}
    returned = _returned(nodes, now, happenings)
    led_until = max((each.ended_at or now for each in happenings if each.kind == "leader"), default=0.0)
    for name, subject, text, since in (*_seen(nodes, now, led_until, returned), *_alarms(nodes, now)):
        if name == "cut_off" and ("cut_link", subject) in causes:
            name = "cut_link"  # the alarm does not know how the other nodes see it
        if name in CUT and subject in returned:
            continue
        known_text, known_since = causes.get((name, subject), ("", 0.0))
        causes[name, subject] = known_text or text, min(filter(None, (known_since, since)), default=0.0)
    revision = max((node.status.revision for node in nodes if node.status), default=0)
    peers = {node.name: node.status.peer_endpoint for node in nodes if node.status}
    found = []
    for (name, subject), (text, since) in causes.items():
        remedy = REMEDIES.get(name, _UNKNOWN)
        if name == "member_silent" and ("no_leader", "") in causes:  # nobody could replace it
            remedy = remedy._replace(advice="Start it again, with the data that it has.", command="")
        elif name == "member_silent" and (successor := _successor(subject, nodes, now)):
            remedy = remedy._replace(advice=successor, command="")
        title, advice, command = (
            each.format(subject=subject, peer=peers.get(subject, ""), revision=revision)
            for each in (remedy.title, remedy.advice, remedy.command)
        )
        found.append(Finding(name, subject, remedy.level, title or text, text, advice, command, since))
    order = {name: place for place, name in enumerate(REMEDIES)}
    return sorted(found, key=lambda each: (order.get(each.name, len(order)), each.name, each.subject))


def _returned(nodes: Sequence[SeenNode], now: float, happenings: Sequence[Happening]) -> set[str]:
    """Returns the nodes whose view of the others may be stale: those that have just come back, and all nodes
    after an election."""
    ended = {each.subject for each in happenings if each.kind == "silent" and _is_recent(each.ended_at, now)}
    is_new = any(each.kind == "leader" and _is_recent(each.began_at, now) for each in happenings)
    return {node.name for node in nodes} if is_new else ended


def _is_recent(at: float | None, now: float) -> bool:
    return at is not None and now - at < RETURN_SECONDS


def _successor(silent: str, nodes: Sequence[SeenNode], now: float) -> str:
    """Returns the advice for a silent voter if a spare will replace it, and otherwise an empty string."""
    leader = leader_of(nodes, now)
    if leader is None or leader.members.get(silent) != "voter":
        return ""
    spares = [node.name for node in nodes if leader.members.get(node.name) == "spare" and is_heard(node, now)]
    if not spares:
        return ""
    minutes = leader.spare_after_seconds / 60
    return f"Start it again. Otherwise a spare takes its place after {minutes:g} min: {' or '.join(spares)}."


def is_heard(node: SeenNode, now: float) -> bool:
    return node.status is not None and now - node.answered_at <= SILENT_SECONDS


def leader_of(nodes: Sequence[SeenNode], now: float) -> NodeStatus | None:
    """Returns the leader with the highest term: one that was cut off may still believe that it leads."""
    leading = [
        node.status for node in nodes if node.status and node.status.role == "leader" and is_heard(node, now)
    ]
    return max(leading, key=lambda status: status.term, default=None)


def _seen(
    nodes: Sequence[SeenNode], now: float, led_until: float, returned: set[str]
) -> Iterator[tuple[str, str, str, float]]:
    """Yields the problems that the observer sees directly: name, subject, text, since."""
    heard = {node.name: node.status for node in nodes if node.status and is_heard(node, now)}
    if not heard:
        yield "no_answer", "", "", max((node.answered_at for node in nodes), default=0.0)
        return
    waiting = [name for name, status in heard.items() if status.member == "waiting"]
    if len(waiting) == len(heard):
        yield "no_cluster", "", "", 0.0
        return
    yield from (("refused" if heard[name].refused_by else "waiting", name, "", 0.0) for name in waiting)
    leaderless = [name for name, status in heard.items() if not status.leader and name not in waiting]
    if len(leaderless) + len(waiting) == len(heard):
        yield "no_leader", "", "", led_until
    else:
        yield from (("cut_off", name, "", 0.0) for name in leaderless if not heard[name].fenced)
    for name, status in heard.items():
        yield from (("space_low", each, "", 0.0) for each in status.space_low)
        if status.fenced:
            yield "fenced", name, str(status.fenced["reason"]), 0.0
        if status.quota_exceeded and status.role == "leader":
            yield "quota_exceeded", "", "", 0.0
    hears = {
        node.name: node.metrics.get("peer_reachable", {})
        for node in nodes
        if node.name in heard and heard[node.name].leader and node.name not in returned
    }
    for node in nodes:
        if node.name in heard:
            deaf = sorted(name for name, peers in hears.items() if not peers.get(node.name, 1))
            if deaf and node.name not in leaderless:
                is_heard_by_some = len(deaf) < len(hears.keys() - {node.name})
                name = "cut_link" if is_heard_by_some else "cut_off"
                yield name, node.name, f"{', '.join(deaf)} cannot hear {node.name}", 0.0
        else:
            is_reached = any(peers.get(node.name) for peers in hears.values())
            is_reached &= now - node.answered_at > NOTICE_SECONDS
            name = "unreachable" if is_reached else "member_silent"
            yield name, node.name or node.endpoint, "", node.answered_at


def _alarms(nodes: Sequence[SeenNode], now: float) -> Iterator[tuple[str, str, str, float]]:
    """Yields the alarms of all nodes that answer. From a cut-off node, only alarms about itself count.

    An alarm outlasts its cause by some seconds. Alarms whose cause has visibly ended are left out.
    """
    heard = {node.name: node for node in nodes if is_heard(node, now)}
    is_led = any(node.status and node.status.leader for node in heard.values())
    for reporter, node in heard.items():
        assert node.status is not None
        has_leader = node.status.leader is not None
        hears = node.metrics.get("peer_reachable", {})
        for name, subject, text, since in node.status.alarms:
            if name == "no_leader":
                if not has_leader:
                    yield ("cut_off", reporter, text, since) if is_led else (name, "", text, since)
            elif name == "member_silent" and subject in heard:
                if has_leader and not hears.get(subject):
                    yield "cut_off", subject, text, since
            elif has_leader or not is_led or subject == reporter:
                yield remedy_name(name, text), subject, text, since
