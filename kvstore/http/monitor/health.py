"""Liveness and readiness checks of a node, for supervisors and load balancers.

A supervisor restarts a node that is "not alive". So that answer never depends on a leader, a quorum or an
alarm: no restart heals these.
"""

import asyncio
from collections.abc import Sequence
from typing import Final, NamedTuple

from kvstore.base.codes import BEHIND_TEXT
lazy from kvstore.client import NodeStatus
lazy from kvstore.http.monitor.observer import Observer

LOOP_SECONDS: Final = 10.0  # without an answer, until the node's loop counts as stopped
APPLIED_SECONDS: Final = 1.0  # what was committed longer ago must be applied
_CONNECT_SECONDS: Final = 1.0


class Check(NamedTuple):
    """One condition. `problem` is empty if it holds."""

    name: str
    problem: str


async def liveness(observer: Observer, endpoint: str, *, is_beside: bool) -> list[Check]:
    """`is_beside`: this process runs exactly as long as the node's. So a node that does not listen yet is
    alive: it recovers its log, or waits for its own name. One that has answered before is past its start."""
    if observer.silent_seconds() <= LOOP_SECONDS or await observer.ask_own() is not None:
        return [Check("loop", "")]
    if is_beside and not observer.has_heard_own and not await _is_listening(endpoint):
        return [Check("loop", "")]
    return [Check("loop", f"the node has not answered for {LOOP_SECONDS:.0f} s")]


def readiness(status: NodeStatus | None, committed_index: int | None) -> list[Check]:
    """`committed_index` is the commit index of APPLIED_SECONDS ago, or None if it is unknown."""
    if status is None:
        return [Check("loop", "the node does not answer")]
    member = {"waiting": "it waits to be added to a cluster", "removed": "it was removed from its cluster"}
    # Whoever waits for this node before stopping the next one counts on its vote.
    due = "it is about to get a vote" if status.is_due_vote else ""
    fence = "" if status.fenced is None else str(status.fenced.get("reason") or "its state is wrong")
    if status.node in status.behind:  # the other nodes' statuses may not get here either
        lag = f"it {BEHIND_TEXT}"
    elif committed_index is None:
        lag = "nobody knows yet what it lacks"
    else:
        behind = committed_index - status.applied_index
        lag = f"it lacks {behind} entries" if behind > 0 else ""
    return [
        Check("loop", ""),
        Check("member", member.get(status.member, due)),
        Check("fence", fence),
        Check("leader", "" if status.leader else "it knows no leader"),
        Check("applied", lag),
    ]


def report(checks: Sequence[Check], *, is_verbose: bool) -> tuple[int, str]:
    """Returns the status code and the text, in the format of Kubernetes' health checks."""
    is_well = not any(check.problem for check in checks)
    if is_well and not is_verbose:
        return 200, "ok\n"
    lines = [
        f"[-]{check.name} failed: {check.problem}" if check.problem else f"[+]{check.name} ok"
        for check in checks
    ]
    return (200 if is_well else 503), "\n".join([*lines, "passed" if is_well else "failed", ""])


async def _is_listening(endpoint: str) -> bool:
    """Returns whether a process listens at the endpoint. The system accepts connections even if it hangs."""
    kind, _, address = endpoint.partition("://")
    host, _, port = address.rpartition(":")
    opening = (
        asyncio.open_unix_connection(address)
        if kind == "ipc"
        else asyncio.open_connection(host.strip("[]"), int(port))
    )
    try:
        async with asyncio.timeout(_CONNECT_SECONDS):
            _, writer = await opening
    except OSError:  # TimeoutError is one, too
        return False
    writer.close()
    return True
