"""The problems that the web UI shows: findings and alarms, with their remedies and since when they last.

Knows `kvstore.health` and what the observer saw. An alarm begins only when its cause has lasted for a while.
The web UI reports at once what it can see directly: a silent node, or no leader.
"""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from kvstore.health.findings import findings
from kvstore.http.monitor.observation_types import Happening, SeenNode
from kvstore.protocol.remedies import REMEDIES, Remedy, remedy_name
lazy from kvstore.client import NodeStatus

SILENT_SECONDS: Final = 2.5  # a node that has not answered for this long counts as silent
NOTICE_SECONDS: Final = 10.0  # the other nodes may need this long to notice it
RETURN_SECONDS: Final = 3.0  # and this long to notice that it is back, or who leads
POLL_SECONDS: Final = 0.5  # answers that are further apart than this are from different polls


_UNKNOWN: Final = Remedy("warning", "", "To see what to do:", "assent doctor")  # an alarm of a later release


CUT: Final = ("cut_off", "cut_link")  # a node that runs, and that others do not hear


class Problem(NamedTuple):
    """A finding or an alarm, as the web UI shows it."""

    name: str  # of an alarm, or of another row of REMEDIES
    subject: str  # a node, or empty
    level: str
    title: str
    text: str  # the cause, in the alarm's words; may be empty
    advice: str
    command: str
    since: float  # Unix time; 0: unknown


def problems(nodes: Sequence[SeenNode], now: float, happenings: Sequence[Happening] = ()) -> list[Problem]:
    """Returns what is wrong, the worst first. `happenings` are those of the last hour."""
    causes: dict[tuple[str, str], tuple[str, float]] = {}
    returned = _returned(nodes, now, happenings)
    led_until = max((each.ended_at or now for each in happenings if each.kind == "leader"), default=0.0)
    for name, subject, text, since in (*_seen(nodes, now, led_until, returned), *_alarms(nodes, now)):
        if name == "cut_off" and ("cut_link", subject) in causes:
            name = "cut_link"  # the alarm does not know how the other nodes see it
        if name == "member_behind" and ("cut_off", subject) in causes:
            continue  # that is the reason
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
        elif remedy.to_doctor:
            remedy = remedy._replace(advice=f"{remedy.advice} {remedy.to_doctor}", command="assent doctor")
        title, advice, command = (
            each.format(subject=subject, peer=peers.get(subject, ""), revision=revision)
            for each in (remedy.title, remedy.advice, remedy.command)
        )
        found.append(Problem(name, subject, remedy.level, title or text, text, advice, command, since))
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
    """A poll waits for its slowest node, so the quick ones are asked less often, too."""
    extra_seconds = 0.0 if node.answer_seconds is None else max(node.answer_seconds, node.extra_seconds)
    return node.status is not None and now - node.answered_at <= SILENT_SECONDS + extra_seconds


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
    if len(waiting) == len(heard) and not any(status.has_seeds for status in heard.values()):
        yield "no_cluster", "", "", 0.0
        return
    # The reasons are hidden from visitors who have not logged in, and the command is not.
    if all(REMEDIES["no_cluster"].command in status.waits_for for status in heard.values()):
        yield "no_cluster", "", "", 0.0
    hears = {
        node.name: node.metrics.get("peer_reachable", {})
        for node in nodes
        if node.name in heard and heard[node.name].leader and node.name not in returned
    }
    is_in_doubt = _is_in_doubt([node for node in nodes if node.name in heard])
    for finding in findings(heard.values(), hears):
        if finding.name in CUT and is_in_doubt:
            continue
        # Some end by themselves within seconds after an election or a replacement: their alarms come later.
        is_early = finding.name == "refused" and finding.subject not in waiting
        if finding.name == "waiting" and heard[finding.subject].has_seeds:
            yield "node_waits", finding.subject, finding.cause, 0.0
        elif not is_early and finding.name not in ("divergence", "other_leader"):
            yield (
                finding.name,
                finding.subject,
                finding.cause,
                led_until if finding.name == "no_leader" else 0.0,
            )
    for node in nodes:
        if node.name not in heard:
            is_reached = any(peers.get(node.name) for peers in hears.values())
            is_reached &= now - node.answered_at > NOTICE_SECONDS
            name = "unreachable" if is_reached else "member_silent"
            yield name, node.name or node.endpoint, "", node.answered_at


def _is_in_doubt(heard: Sequence[SeenNode]) -> bool:
    """Tells whether a node owes an answer. If it has stopped, its last answer blames the others."""
    newest = max(node.answered_at for node in heard)
    return any(
        node.answer_seconds is None or newest - node.answered_at > POLL_SECONDS + 2 * node.answer_seconds
        for node in heard
    )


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
                yield remedy_name(name, subject, text), subject, text, since
