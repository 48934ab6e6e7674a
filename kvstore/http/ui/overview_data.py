"""What the web UI shows of a cluster: the answer of /api/cluster.

Knows what the observer saw, and neither sockets nor HTTP. The answer is a map:

    at            Unix time, as all times here
    level         "well", "warning", "bad", or "unknown" before the first answer
    headline      the state in words: "All is well", or the title of the first finding
    summary       who leads, how many nodes answer, and how many voters may still fail
    findings      what is wrong, the worst first: the fields of `Problem`
    nodes         one map for each: see `_node_rows`. A number that nobody knows is null
    happenings    leaders, silent nodes and alarms of the last hour: the fields of `Happening`
    watched_since when this process first saw the cluster; it knows nothing of the time before
    rates         began, step (seconds), and lists with one value for each step: writes, reads, refused
                  (a second), write_seconds, read_seconds (99 % took no longer). Null: nothing was seen.
                  `newest` has these five of the newest second
    endpoints     for ASSENT_ENDPOINTS
    beside        [node, port] if a node serves this page at that port, and otherwise null
    shows_store   the web UI may show keys, leases, locks and watches
    store_hint    why it may not, and how to see them; empty if it may
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

from kvstore.health.findings import DISPUTES
from kvstore.http.monitor.observation_types import Happening, Second, SeenNode
from kvstore.http.monitor.problems import CUT, Problem, is_heard, leader_of, problems
from kvstore.protocol.channels import NODE_SCHEME

MAX_SECONDS: Final = 3600
YOUNG_SECONDS: Final = 900  # with no more history than this, only the last minutes are shown by default
FRESH_SECONDS: Final = 10  # the newest second counts as now for this long
MAX_POINTS: Final = 360  # of each curve
MAX_HAPPENINGS: Final = 500
# Fields copied from a node's status; null for a silent node.
_SHOWN: Final = (
    "space_free_bytes",
    "space_wanted_bytes",
    "memory_bytes",
    "store_bytes",
    "watchers",
)
_MEASURED: Final = ("sync_seconds", "lost_share")  # fields of SeenNode, in the same way
_NAMING: Final = ("limit_near", "quota_near")  # their texts name users, clients and paths
_ABSENT: Final = (*CUT, *DISPUTES, "fenced", "refused", "waiting")  # the node answers, but takes no part


def overview(
    nodes: Sequence[SeenNode],
    happenings: Iterable[Happening],
    seconds: Sequence[Second],
    now: float,
    *,
    watched_since: float | None = None,
    span_seconds: int | None = None,
    shows_store: bool = False,
    store_hint: str = "",
    shows_names: bool = True,
    beside: tuple[str, int] | None = None,
) -> dict[str, Any]:
    """Before all nodes were asked, `nodes` is empty. `seconds` are in order, and the last `span_seconds` are
    shown. The default is 5 minutes while the process is young, and an hour after that. `beside` has the
    endpoint of the node that serves the web UI, and the web UI's port."""
    recent = sorted(happenings, key=lambda each: each.began_at)[-MAX_HAPPENINGS:]
    found = problems(nodes, now, recent) if nodes else []
    if not shows_names:
        found = [each._replace(text="") if each.name in _NAMING else each for each in found]
        recent = [each._replace(text="") if each.kind in _NAMING else each for each in recent]
    level, headline = (found[0].level, found[0].title) if found else ("well", "All is well")
    if not nodes:
        level, headline = "unknown", "Asking the nodes …"
    if span_seconds is None:
        span_seconds = MAX_SECONDS if seconds and now - seconds[0].at > YOUNG_SECONDS else 300
    return {
        "at": now,
        "level": level,
        "headline": headline,
        "summary": _summary(nodes, {each.subject for each in found if each.name in _ABSENT}, now),
        "findings": [each._asdict() for each in found],
        "nodes": _node_rows(nodes, found, now),
        "happenings": [each._asdict() for each in recent],
        "watched_since": watched_since,
        "rates": _rates(seconds, now, min(max(span_seconds, 1), MAX_SECONDS)),
        "endpoints": ",".join(dict.fromkeys(filter(None, map(_address_of, nodes)))),
        "beside": beside and next(([it.name, beside[1]] for it in nodes if it.endpoint == beside[0]), None),
        "shows_store": shows_store,
        "store_hint": store_hint,
    }


def _summary(nodes: Sequence[SeenNode], absent: set[str], now: float) -> str:
    if not nodes:
        return ""
    heard = {node.name for node in nodes if is_heard(node, now)}
    leader = leader_of(nodes, now)
    leads = f"{leader.node} leads." if leader else "No leader answers."  # a silent node may lead
    says = [leads, f"{len(heard)} of {len(nodes)} nodes answer."]
    if leader and len(nodes) == 1:
        return f"{leader.node} leads. It is the only node."
    if leader:
        voters = {name for name, role in leader.members.items() if role == "voter"}
        may_fail = len(voters & heard - absent) - len(voters) // 2 - 1
        if may_fail > 0:
            spare = f"{may_fail} nodes" if may_fail > 1 else "one node"
            says.append(f"The cluster can survive the loss of {spare}.")
        elif len(voters) > 1:
            says.append("The cluster cannot survive the loss of a node.")
    return " ".join(says)


def _node_rows(nodes: Sequence[SeenNode], found: Sequence[Problem], now: float) -> list[dict[str, Any]]:
    leader = leader_of(nodes, now)
    newest = max((node.status.commit_index for node in nodes if node.status), default=0)
    # The first finding about a node is the worst.
    levels = {each.subject: each.level for each in reversed(found)}
    usual = "bad" if any(each.name == "no_answer" for each in found) else "well"
    rows = []
    for node in sorted(nodes, key=lambda each: (each.name, each.endpoint)):
        name, status = node.name or node.endpoint, node.status
        row: dict[str, Any] = dict.fromkeys(("behind", "version", "peer_endpoint", *_SHOWN, *_MEASURED)) | {
            "name": name,
            "level": levels.get(name, usual),
            "role": "silent",  # or leader, follower, learner, spare, candidate, waiting, fenced
            "member": leader.members.get(name, "")
            if leader
            else "",  # voter, learner, spare, leaving; empty: unknown
            "client_endpoint": _address_of(node),
            "answered_at": node.answered_at,
            "answer_seconds": node.answer_seconds,
        }
        if status:
            row |= {"version": status.version, "peer_endpoint": status.peer_endpoint}
            row["member"] = row["member"] or status.member
            if is_heard(node, now):
                row |= {field: getattr(status, field) for field in _SHOWN}
                row |= {field: getattr(node, field) for field in _MEASURED}
                row["role"] = "fenced" if status.fenced else status.role.removeprefix("pre-")
                if row["member"] in ("learner", "spare") and row["role"] == "follower":
                    row["role"] = row["member"]
                row["behind"] = newest - status.applied_index if leader else None  # only it knows the end
        rows.append(row)
    return rows


def _rates(seconds: Sequence[Second], now: float, span_seconds: int) -> dict[str, Any]:
    """Steps begin at multiples of their length, so that a curve moves and does not change its shape."""
    step = -(-span_seconds // MAX_POINTS)
    end = -(-int(now) // step)  # the newest step may have begun just now
    points = -(-span_seconds // step)
    first = end - points
    by_step: list[list[Second]] = [[] for _ in range(points)]
    for second in seconds[-span_seconds - step :]:
        if 0 <= (place := second.at // step - first) < points:
            by_step[place].append(second)

    def curve(value: Callable[[list[Second]], float | None]) -> list[float | None]:
        return [value(part) if part else None for part in by_step]

    return {
        "newest": seconds[-1]._asdict() if seconds and now - seconds[-1].at < FRESH_SECONDS else None,
        "began": first * step,
        "step": step,
        "writes": curve(lambda part: round(sum(each.writes for each in part) / len(part), 1)),
        "reads": curve(lambda part: round(sum(each.reads for each in part) / len(part), 1)),
        "refused": curve(lambda part: round(sum(each.refused for each in part) / len(part), 1)),
        "write_seconds": curve(lambda part: max(filter(None, (x.write_seconds for x in part)), default=None)),
        "read_seconds": curve(lambda part: max(filter(None, (x.read_seconds for x in part)), default=None)),
    }


def _address_of(node: SeenNode) -> str:
    """A node that is asked by its name is shown with the endpoint that it advertises."""
    if not node.endpoint.startswith(NODE_SCHEME):
        return node.endpoint
    return "" if node.status is None else node.status.client_endpoint
