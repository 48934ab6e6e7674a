"""The checks of `assent doctor`: what is judged, by which limits, and what to do.

Pure: reads the answers of the nodes, and sends no request. Each check yields a result whenever it has data to
judge.
"""

from collections.abc import Iterable, Iterator, Mapping
from itertools import combinations
from typing import Final, NamedTuple

from kvstore.health import doctor_setup, doctor_time
from kvstore.health.alarms import ToldAlarm, merged
from kvstore.health.doctor_results import ERROR, FULL_SHARE, OK, WARNING, CheckResult, SeenCluster, listed
from kvstore.health.findings import Finding, findings, stranger_remedy
from kvstore.health.repairs import remarks
from kvstore.protocol.metric_names import BOUNDS_SECONDS
from kvstore.protocol.remedies import REMEDIES, remedy_name
lazy from kvstore.client import ClusterMismatch, KeyRefused, NodeStatus

MAX_LAG_ENTRIES: Final = 10_000  # a node further behind may need a snapshot, as logs keep no more
MAX_SYNC_SECONDS: Final = 0.1
_RECENT: Final = "in the last 2 min"  # the span of the timings that nodes report
PROXY_DOWN_SECONDS: Final = 60  # as in the alert AssentEtcdProxyDown
# docs/configuration.md: the election timeout should be three times the longest round trip.
ROUND_TRIPS_IN_ELECTION: Final = 3
SCARCE_SPACE_FACTOR: Final = 2  # warn if a node has less than twice the free disk space that it needs


_IF_LOST: Final = (
    ' If their data is lost for good, follow "A lost majority" in docs/operations.md: stop a node that is '
    "left, and make it a new cluster with `assent cluster recover`."
)
_IF_NOT_NEW: Final = "If these nodes have had data before, first check that their disks are mounted."
# Any restart of a node or client loses frames. These reasons for lost frames are not explained by a restart.
_LOST_FRAMES: Final = {
    "connection_refused": "It has as many clients as its open files allow. Raise that limit.",
    "host_unknown": "Look whether the name service knows all members.",
    "mailbox_full": "It gets more than it can handle. Look at its processor, and at `assent top`.",
    "peer_frame_too_large": "Look whether all nodes run the same version.",
}


class Absence(NamedTuple):
    """Why a member takes no part in the cluster although it answers clients, and what to do."""

    why: str
    remedy: str


def check(cluster: SeenCluster) -> Iterator[CheckResult]:
    """Yields all findings, ordered so that a cause comes before its effects."""
    yield from _endpoints(cluster)
    if not cluster.statuses:
        return
    yield from doctor_setup.ignored_users(cluster)
    yield from doctor_setup.rotation(cluster)
    yield from doctor_setup.founding(cluster)
    yield from _leaders(cluster)
    yield from _versions(cluster)
    absent = _absent_members(cluster)
    for name, absence in sorted(absent.items()):
        yield CheckResult(WARNING, "members", f"{name} takes no part: {absence.why}", absence.remedy)
    for found, remedy, is_error in remarks(cluster.statuses):
        if found not in (absence.why for absence in absent.values()):
            yield CheckResult(ERROR if is_error else WARNING if remedy else OK, "members", found, remedy)
    yield from doctor_time.rebuilds(cluster)
    yield from _quorum(cluster, absent)
    if all(status.role == "waiting" for status in cluster.statuses):
        return  # such nodes have no log or store to check
    yield from _only_voter(cluster)
    yield from _priorities(cluster)
    yield from _lag(cluster)
    yield from _round_trips(cluster)
    yield from _syncs(cluster)
    yield from _disks(cluster)
    yield from _open_files(cluster)
    yield from _frames(cluster)
    yield from _proxies(cluster)
    yield from doctor_time.clocks(cluster)
    yield from doctor_time.history(cluster)
    yield from doctor_time.archives(cluster)
    yield from _alarms(cluster, absent)


def _mounted(names: Iterable[str]) -> str:
    return f"First check that the right disk is mounted at the data directory of {listed(names)}."


# ---------------------------------------------------------------- who answers


def _endpoints(cluster: SeenCluster) -> Iterator[CheckResult]:

    answering = [status.node for status in cluster.statuses]
    members = {name for status in cluster.statuses for name in status.members}
    if answering:
        yield CheckResult(OK, "endpoints", f"{listed(answering)} answer{'s' * (len(answering) == 1)}")
    for node in cluster.nodes:
        who = f"{node.name} at {node.endpoint}" if node.name else node.endpoint
        if isinstance(node.error, KeyRefused):
            yield CheckResult(ERROR, "keys", str(node.error))
        elif isinstance(node.error, ClusterMismatch):
            found = f"{who} is of another cluster, {node.error.found_cluster_id}"
            yield CheckResult(ERROR, "endpoints", found, stranger_remedy(cluster.statuses))
        elif node.error is not None:
            why = f": {node.why_silent}" if node.why_silent else ""
            remedy = "Start it. If it runs, look at its log, its machine and the network."
            if cluster.has_keys:
                remedy += " After a rotation, check that it has the newest cluster.key."
            if not answering:
                remedy = "Start the nodes, or name others with --endpoints."
            elif node.name in answering:
                remedy = (
                    f"{node.name} answers by another way. If this machine is not meant to reach that "
                    "address, name only those that work with --endpoints."
                )
            elif members and members.issubset(answering):
                remedy = (
                    "All members answer, so this may be a retired or removed node. Take its address out of "
                    "--endpoints, or out of the key files with `assent keys endpoints FILE`."
                )
            yield CheckResult(
                WARNING if answering else ERROR, "endpoints", f"{who} does not answer{why}", remedy
            )
    if answering:
        found = "connections are encrypted" if cluster.has_keys else "connections are not encrypted"
        yield CheckResult(OK, "keys", found)


def _leaders(cluster: SeenCluster) -> Iterator[CheckResult]:
    """Reports a split brain: several leaders under one cluster id.

    A leader of an earlier term is harmless if its cluster was created by the same founding. It
    commits nothing, and steps down.
    """
    leaders = [each for each in cluster.statuses if each.role == "leader" and each.founding is not None]
    if any(
        one.founding != other.founding or (one.term == other.term and one.node != other.node)
        for one, other in combinations(leaders, 2)
    ):
        names = listed(each.node for each in leaders)
        found = f"several nodes lead under the cluster id {leaders[0].cluster_id}, and take writes: {names}"
        yield CheckResult(ERROR, "leaders", found, _advice("other_cluster", ""))


def _versions(cluster: SeenCluster) -> Iterator[CheckResult]:
    nodes: dict[str, list[str]] = {}
    for status in cluster.statuses:
        nodes.setdefault(status.version, []).append(status.node)
    found = "; ".join(f"{listed(names)}: {version}" for version, names in sorted(nodes.items()))
    known = {status.newest_cluster_version for status in cluster.statuses}
    in_force = max(status.cluster_version for status in cluster.statuses)
    if len(nodes) > 1 or len(known) > 1:
        remedy = "Finish the upgrade. What is new works once all nodes have it."
        yield CheckResult(WARNING, "versions", found, remedy)
    elif in_force < min(known) and cluster.newest.leader:
        found = f"the nodes that answer have {next(iter(nodes))}, but the cluster version is still {in_force}"
        remedy = "The leader raises it once it has heard from each member. Start or remove the missing ones."
        yield CheckResult(WARNING, "versions", found, remedy)
    else:
        yield CheckResult(OK, "versions", f"all have {next(iter(nodes))}")


# ---------------------------------------------------------------- member participation


def _absent_members(cluster: SeenCluster) -> dict[str, Absence]:
    """Returns the members that answer clients but take no part, by name, each with its first cause."""
    newest, statuses = cluster.newest, {status.node: status for status in cluster.statuses}
    leader = [node for node in cluster.nodes if node.name == newest.leader]
    absent: dict[str, Absence] = {}
    for finding in findings(
        cluster.statuses, {node.name: node.metrics.get("peer_reachable", {}) for node in leader}
    ):
        is_member = finding.subject in statuses and newest.members.get(finding.subject) not in (
            None,
            "leaving",
        )
        if is_member and (absence := _absence(finding, statuses[finding.subject], cluster)):
            absent.setdefault(finding.subject, absence)
    return absent


def _who_rebuilds(status: NodeStatus, cluster: SeenCluster) -> str:
    """Returns the remedy for a member that runs with --seeds and needs to be rebuilt."""
    node, newest = status.node, cluster.newest
    if not newest.leader:
        return f"{_mounted([node])} Only a leader can rebuild it, so the other voters need a majority first."
    if newest.role == "leader" and not newest.has_seeds:
        return f"The leader has no --seeds, so it does not rebuild it unasked: `assent member replace {node}`"
    if any(alarm[:2] == ("node_waits", node) for status in cluster.statuses for alarm in status.alarms):
        return "It is rebuilt once the reason for which it waits is gone. Leave its data where it is."
    if status.refused_by and not status.waits_for:  # nothing shows that the node has asked the leader
        return (
            f"{_mounted([node])} If it is, and no rebuild begins in a minute: `assent member replace {node}`"
        )
    return "The leader rebuilds it, unless another node has its name. If it still waits, an alarm says why."


def _absence(finding: Finding, status: NodeStatus, cluster: SeenCluster) -> Absence | None:
    """Returns None for a finding that does not keep its node from taking part."""
    node = status.node
    look_again = (
        "After a start or an election, look again. If this lasts, check the network, and that the address of "
        f"{node} in `assent member list` leads to its peer endpoint, {status.peer_endpoint}."
    )
    match finding.name:
        case "fenced" | "refused" | "waiting" if status.has_seeds:
            why = status.waits_for or ("it is fenced" if status.fenced else "it lacks the data of a member")
            return Absence(why, _who_rebuilds(status, cluster))
        case "contradicted" | "displaced":
            return Absence("it is fenced, and keeps its data", f"See the alarm {finding.name} below.")
        case "fenced":
            return Absence(f"it is fenced: {finding.cause}", _advice("fenced", node))
        case "refused":
            why = f"it is refused by {listed(finding.by)}"
            return Absence(why, f"If it was replaced just now, wait. {_advice('refused', node)}")
        case "waiting":
            remedy = (
                "If it was added just now, wait. Otherwise check that its disk is mounted, and start it on "
                f"its old data directory. If that is lost: `assent member replace {node}`"
            )
            return Absence("it does not know that it is a member", remedy)
        case "member_behind":
            return Absence(finding.cause, _link_first(cluster, node, _advice("member_behind", node)))
        case "other_leader":
            return Absence(finding.cause, look_again)
        case "cut_off" if finding.by:
            return Absence(f"the leader {finding.by[0]} does not hear it", look_again)
    return None


def _quorum(cluster: SeenCluster, absent: Mapping[str, Absence]) -> Iterator[CheckResult]:

    newest = cluster.newest
    voters = {name for name, role in newest.members.items() if role == "voter"}
    heard = voters & {status.node for status in cluster.statuses}
    if cluster.read_error is not None:
        missing = listed(voters - heard)
        remedy = (
            f"Start {missing}." if missing else "Look whether the nodes reach each other: `assent status`."
        )
        if empty := {each.node for each in cluster.statuses if each.member == "waiting"} & voters:
            remedy = f"{_mounted(empty)} A node without its data has no vote."
            remedy += f" Start {missing}." if missing else ""
            if newest.founding is None and newest.snapshot_index:
                remedy += f" If a restore by hand is under way, stop {listed(empty)} and restore there, too."
        if any(isinstance(node.error, ClusterMismatch) for node in cluster.nodes):
            remedy = f"First find out which of the clusters is the right one. If it is this one: {remedy}"
        elif len(heard - empty) <= len(voters) // 2:
            remedy += _IF_LOST
        if not voters and newest.has_seeds:
            remedy = f"{_IF_NOT_NEW} See above what the nodes wait for."
        elif not voters and _with_data(cluster):  # `cluster init` refuses a node that has a directory
            remedy = (
                f"{_IF_NOT_NEW} Otherwise start the members that have data. For a new cluster, stop all "
                "nodes, empty their directories, and start them again."
            )
        elif not voters:
            remedy = (
                f"{_IF_NOT_NEW} Otherwise begin a cluster with `assent cluster init`, or add the node: "
                "`assent member add`."
            )
        yield CheckResult(ERROR, "quorum", f"no majority answers: {cluster.read_error}", remedy)
        return
    if newest.leader is None:
        found = "a majority answers now, but the nodes knew no leader a moment ago"
        yield CheckResult(WARNING, "quorum", found, "Look again: an election was under way.")
        return
    active = heard - absent.keys()
    found = f"{newest.leader} leads, and {len(active)} of {len(voters)} voters take part"
    if len(active) <= len(voters) // 2 + 1 and active != voters:
        remedy = f"Bring back {listed(voters - active)} before you restart another node."
        if heard != voters:
            remedy += " If a node is lost, replace it: `assent member replace`."
        yield CheckResult(WARNING, "quorum", f"{found}: if one more fails, the cluster stops", remedy)
    else:
        yield CheckResult(OK, "quorum", found)


def _only_voter(cluster: SeenCluster) -> Iterator[CheckResult]:
    """Warns if the cluster has one voter although --seeds names more nodes.

    New nodes do not become voters by themselves. The voter's own --seeds may not list them, so the --seeds of
    all nodes are considered.
    """
    newest = cluster.newest
    voters = [name for name, role in newest.members.items() if role == "voter"]
    seeds = {name for status in cluster.statuses for name in status.seed_learners}
    names = listed(name for name in seeds if newest.members.get(name) == "learner")
    if names and len(voters) == newest.voters_wanted == 1 and not newest.incoming:
        found = f"the cluster stops if its only voter, {voters[0]}, fails. These seeds have no vote: {names}"
        remedy = (
            "To survive the loss of a node, run three, and then `assent cluster voters 3`. If you want one "
            "voter, make each learner permanent: `assent member add NAME PEER --learner`"
        )
        yield CheckResult(WARNING, "quorum", found, remedy)


def _priorities(cluster: SeenCluster) -> Iterator[CheckResult]:
    """Warns of voters with priority 0.

    Such a voter never leads, but still refuses its vote to a candidate with a shorter log (Raft §5.4.1).
    """
    voters = {name for name, role in cluster.newest.members.items() if role == "voter"}
    names = listed(voters & {each.node for each in cluster.statuses if not (each.priority or each.fenced)})
    if names and len(voters) > 2:  # two voters tolerate no failure anyway
        found = (
            f"priority 0 on {names}: if the leader fails and only such a voter has the last entries, "
            "a majority can stay without a leader"
        )
        remedy = f"Restart {names} with --priority 1, and the voters that should lead with --priority 2."
        yield CheckResult(WARNING, "priorities", found, remedy)


# ---------------------------------------------------------------- how well it works


def _with_data(cluster: SeenCluster) -> list[NodeStatus]:
    return [status for status in cluster.statuses if status.role != "waiting"]


def _link_first(cluster: SeenCluster, node: str, remedy: str) -> str:
    """Returns the remedy for a lagging node. The leader's link comes first if the quorum is further behind
    the leader than the node is behind the quorum."""
    statuses = {status.node: status for status in cluster.statuses}
    leader, own = statuses.get(cluster.newest.leader or ""), statuses.get(node)
    if leader is None or own is None or own is leader:
        return remedy
    if not 0 < leader.commit_index - own.applied_index < leader.last_index - leader.commit_index:
        return remedy
    return (
        f"The quorum lags, too, so first look at the network link of the leader, {leader.node}. "
        f"If that is fast, turn to {node}. {remedy}"
    )


def _lag(cluster: SeenCluster) -> Iterator[CheckResult]:
    newest = max(status.commit_index for status in cluster.statuses)
    behind = {status.node: newest - status.applied_index for status in _with_data(cluster)}
    overdue = cluster.newest.behind
    late = {
        name: entries
        for name, entries in behind.items()
        if entries > (0 if name in overdue else MAX_LAG_ENTRIES)
    }
    for name, entries in sorted(late.items()):
        remedy = "Wait while it catches up. If it does not, look at its disk, its processor and its network."
        remedy = _link_first(cluster, name, remedy)
        yield CheckResult(WARNING, "lag", f"{name} is {entries} log entries behind", remedy)
    if not late:
        most = max(behind.values())
        yield CheckResult(
            OK, "lag", f"no node is more than {most} log entries behind" if most else "no node is behind"
        )


def _round_trips(cluster: SeenCluster) -> Iterator[CheckResult]:
    timeouts = {status.node: status.election_timeout_ms for status in cluster.statuses}
    known = {ms for ms in timeouts.values() if ms}
    if len(known) > 1:
        found = "; ".join(f"{name}: {ms} ms" for name, ms in sorted(timeouts.items()) if ms)
        remedy = "Start all nodes with the same --election-timeout-ms."
        yield CheckResult(WARNING, "round trips", f"the election timeouts differ: {found}", remedy)
    timings = [
        (milliseconds / 1000, f"from {node.name} to {peer}")
        for node in cluster.nodes
        if node.status is not None and node.status.role == "leader"
        for peer, milliseconds in node.metrics.get("peer_round_trip_recent_milliseconds", {}).items()
    ]
    if not timings or not known:
        return
    seconds, where = max(timings)
    if not seconds:
        yield CheckResult(OK, "round trips", f"none was measured {_RECENT}")
        return
    # A histogram gives only a time's bucket. So warn only if the bucket's lower bound is already too slow.
    least = max((bound for bound in BOUNDS_SECONDS if bound < seconds), default=0.0)
    most = min((bound for bound in BOUNDS_SECONDS if bound > least), default=least)
    found = (
        f"the 99th percentile {where} {_RECENT} is between {_milliseconds(least)} and {_milliseconds(most)}; "
        f"the election timeout is {min(known)} ms"
    )
    if least * 1000 * ROUND_TRIPS_IN_ELECTION > min(known):
        remedy = (
            "Give all nodes an --election-timeout-ms of three round trips, as far as its limit allows, or "
            "look why these are slow."
        )
        yield CheckResult(WARNING, "round trips", found, remedy)
    else:
        yield CheckResult(OK, "round trips", found)


def _syncs(cluster: SeenCluster) -> Iterator[CheckResult]:
    timings = [
        (milliseconds / 1000, node.name)
        for node in cluster.nodes
        if (milliseconds := node.metrics.get("wal_sync_recent_milliseconds")) is not None
    ]
    if not timings:
        return
    seconds, name = max(timings)
    found = f"99 % {_RECENT} took at most about {_milliseconds(seconds)} on {name}, the slowest disk"
    if seconds > MAX_SYNC_SECONDS:
        remedy = "Give the data directory a faster disk, or one that nothing else writes to."
        yield CheckResult(WARNING, "disk syncs", found, remedy)
    else:
        yield CheckResult(OK, "disk syncs", found if seconds else f"none was measured {_RECENT}")


def _milliseconds(seconds: float) -> str:
    return f"{seconds * 1000:{'.3g' if seconds < 0.1 else '.0f'}} ms"


# ---------------------------------------------------------------- what may run out


def _disks(cluster: SeenCluster) -> Iterator[CheckResult]:
    scarce = False
    for status in cluster.statuses:
        free, wanted = status.space_free_bytes, status.space_wanted_bytes
        if not wanted or free >= SCARCE_SPACE_FACTOR * wanted:
            continue
        scarce = True
        found = f"{status.node} has {free >> 20} MiB free, and needs {wanted >> 20}"
        remedy = "Make room on that disk. Otherwise puts will be refused, or the node will fall behind."
        yield CheckResult(ERROR if status.space == "low" else WARNING, "disk space", found, remedy)
    if not scarce:
        least = min(_with_data(cluster), key=lambda status: status.space_free_bytes)
        yield CheckResult(
            OK, "disk space", f"at least {least.space_free_bytes >> 20} MiB free, on {least.node}"
        )


def _open_files(cluster: SeenCluster) -> Iterator[CheckResult]:
    files = [
        (open_files / most, f"{open_files} of {most} on {node.name}")
        for node in cluster.nodes
        if (open_files := node.metrics.get("process_open_fds"))
        and (most := node.metrics.get("process_max_fds"))
    ]
    if not files:
        return
    share, found = max(files)
    if share > FULL_SHARE:
        remedy = "Raise the hard limit: `ulimit -n`, or LimitNOFILE= of a systemd service."
        yield CheckResult(WARNING, "open files", found, remedy)
    else:
        yield CheckResult(OK, "open files", found)


def _advice(name: str, subject: str, revision: int = 0) -> str:
    """Returns what to do about a row of REMEDIES, the same as on the cluster's web page."""
    known = REMEDIES[name]
    what_to_do = f"{known.advice} `{known.command}`" if known.command else known.advice
    return what_to_do.format(subject=subject, peer="ENDPOINT", revision=revision)


def _remedy(alarm: ToldAlarm, cluster: SeenCluster, absent: Mapping[str, Absence]) -> tuple[str, str]:
    """Returns an alarm's severity and remedy."""
    if alarm.name not in REMEDIES:
        return WARNING, "This alarm is of a later release. See its docs/operations.md."
    result = ERROR if REMEDIES[alarm.name].level == "bad" else WARNING
    if alarm.name in ("member_silent", "no_leader", "fenced") and alarm.subject in absent:
        return result, absent[alarm.subject].remedy
    if alarm.name == "member_behind":
        return result, _link_first(cluster, alarm.subject, _advice(alarm.name, alarm.subject))
    if alarm.name == "no_leader" and (
        empty := [each.node for each in cluster.statuses if each.member == "waiting"]
    ):
        return result, f"{_mounted(empty)} {_advice(alarm.name, alarm.subject)}"
    if alarm.name == "member_silent" and any(status.node == alarm.subject for status in cluster.statuses):
        return result, _advice("cut_off", alarm.subject)  # the node runs, so a restart would not help
    revision = max(status.revision for status in cluster.statuses)
    return result, _advice(remedy_name(alarm.name, alarm.subject, alarm.text), alarm.subject, revision)


def _frames(cluster: SeenCluster) -> Iterator[CheckResult]:
    known = [node for node in cluster.nodes if "lost_frames_total" in node.metrics]
    is_well = True
    for node in known:
        for reason, count in node.metrics["lost_frames_total"].items():
            if reason in _LOST_FRAMES:
                is_well = False
                found = f"{node.name} lost {count} since its start: {reason}"
                yield CheckResult(WARNING, "dropped frames", found, _LOST_FRAMES[reason])
    if known and is_well:
        yield CheckResult(OK, "dropped frames", "none that matter")


def _proxies(cluster: SeenCluster) -> Iterator[CheckResult]:
    for node in cluster.nodes:
        if (seconds := node.metrics.get("etcd_proxy_down_milliseconds", 0) // 1000) >= PROXY_DOWN_SECONDS:
            found = f"the etcd proxy of {node.name} has not run for {seconds} s"
            remedy = "The node's log says why, before etcd_ended. Look whether another program has its port."
            yield CheckResult(WARNING, "etcd proxy", found, remedy)


def _alarms(cluster: SeenCluster, absent: Mapping[str, Absence]) -> Iterator[CheckResult]:
    # A member that takes no part reports the healthy nodes as silent. Drop those alarms: the fault is that
    # member's, and is reported already.
    alarms = merged(
        (status.node, [alarm])
        for status in cluster.statuses
        for alarm in status.alarms
        if not (alarm.name == "member_silent" and status.node in absent)
    )
    shown = {status.waits_for for status in cluster.statuses if status.waits_for}
    for alarm in alarms:
        result, remedy = _remedy(alarm, cluster, absent)
        text = f"{alarm.subject} waits for the reason above" if alarm.text in shown else ""
        yield CheckResult(result, "alarm", alarm.sentence(text), remedy)
    if not alarms:
        yield CheckResult(OK, "alarms", "none")
