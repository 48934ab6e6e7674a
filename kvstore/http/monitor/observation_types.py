"""Observations of a cluster: the types that the observer fills, and that the web UI and /metrics show.

Knows the client's types alone. All times are Unix times in seconds.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

lazy from kvstore.client import NodeStatus


class SeenNode(NamedTuple):
    """A member, or another node at the given endpoints."""

    name: str  # empty until a node has reported it
    endpoint: str  # where it serves clients; empty: unknown
    status: NodeStatus | None = None  # its newest answer; None: it has never answered
    metrics: Mapping[str, Any] = {}  # by series; empty: it gave none
    answered_at: float = 0.0  # when it gave its newest answer; 0: never
    answer_seconds: float | None = None  # how long this took; None: it did not answer the latest request
    sync_seconds: float | None = None  # 99 % of its syncs in the last minute took no longer; None: unknown
    lost_share: float | None = None  # of the packets that its machine sent in the last seconds; None: unknown
    extra_seconds: float = 0.0  # how much longer than usual the poll of this answer could wait for any node


class Happening(NamedTuple):
    """An event or condition of the last hour, with its start and end."""

    # "leader": the node `subject` led. "silent": it did not answer. "restarted": its process was restarted.
    # "voters": the set of voters changed. Otherwise the name of an alarm.
    kind: str
    subject: str  # the name of a node, or empty
    text: str  # the alarm's own text
    began_at: float
    ended_at: float | None = None  # None: still going on


class Second(NamedTuple):
    """What all nodes together did in one second."""

    at: int
    writes: float  # requests that were served, and not refused
    reads: float
    write_seconds: float | None = None  # 99 % were answered within this time; None: there were none
    read_seconds: float | None = None
    refused: float = 0.0  # requests of any kind, other than those that were sent on to the leader
