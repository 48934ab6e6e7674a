"""Chooses the cluster that `status` and `doctor` describe, if the endpoints lead to several.

A client keeps to the cluster of the node that answers first, and that node may be the stranger.
"""

from collections.abc import Collection, Mapping

from kvstore.cli.options import Invocation
lazy from kvstore.client import NodeStatus

ASK_SECONDS = 1.5  # at most, for nodes that have just answered


def better_endpoints(
    invocation: Invocation, statuses: Collection[NodeStatus], strangers: Mapping[str, str], seconds: float
) -> tuple[str, ...]:
    """Returns the endpoints of the cluster that has a leader, and then most nodes that answer. Returns none
    if that is the cluster of `statuses`. `strangers` has the ids of the other clusters, by endpoint."""
    best: tuple[str, ...] = ()
    most, clusters = _weight(statuses), sorted({*strangers.values()})
    for cluster_id in clusters:
        endpoints = tuple(endpoint for endpoint, its in strangers.items() if its == cluster_id)
        with invocation.client(endpoints) as client:
            answers = client.status_all(timeout_seconds=min(seconds / len(clusters), ASK_SECONDS))
        if (weight := _weight([*filter(None, answers.values())])) > most:
            best, most = endpoints, weight
    return best


def _weight(statuses: Collection[NodeStatus]) -> tuple[bool, int]:
    members = [status for status in statuses if status.member != "waiting"]
    return any(status.leader for status in members), len(members)
