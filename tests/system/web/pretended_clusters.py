"""What the observer would have seen of clusters in many states, without a cluster."""

import math
from collections.abc import Iterator
from dataclasses import dataclass, field

from kvstore.client.results import Alarm, NodeStatus
from kvstore.http.monitor.observation_types import Happening, Second, SeenNode

NAMES = ("n1", "n2", "n3")
GIB = 1 << 30


def node(name: str, now: float, *, leader: str | None = "n1", **fields: object) -> SeenNode:
    """A node that answered just now."""
    port = 7000 + int(name[1:])
    values: dict = {
        "cluster_id": "5f0c2a1be7d94b0c",
        "node": name,
        "role": "leader" if name == leader else "follower",
        "term": 7,
        "leader": leader,
        "leader_client": None,
        "commit_index": 184_220,
        "applied_index": 184_220,
        "last_index": 184_220,
        "revision": 171_033,
        "client_endpoint": f"tcp://10.0.0.{name[1:]}:7001",
        "watch_endpoint": f"tcp://10.0.0.{name[1:]}:7201",
        "peers": {},
        "version": "0.4.0",
        "libzmq": "4.3.5",
        "member": "voter",
        "members": dict.fromkeys(NAMES, "voter"),
        "is_joint": False,
        "peer_endpoint": f"tcp://10.0.0.{name[1:]}:7101",
        "storage_id": f"{port:016x}",
        "refused_by": {},
        "fenced": None,
        "divergence": {},
        "space_free_bytes": (40 + port % 10) * GIB,
        "space_wanted_bytes": GIB // 4,
        "store_bytes": 61 << 20,
        "memory_bytes": (212 + port % 10) << 20,
        "watchers": 12 * (port % 10),
    }
    status = NodeStatus(**values | fields)
    return SeenNode(name, status.client_endpoint, status, {}, now - 0.4, 0.0011, 0.0042, 0.0002)


def silent(seen: SeenNode, now: float, for_seconds: float) -> SeenNode:
    return seen._replace(answered_at=now - for_seconds, answer_seconds=None, sync_seconds=None)


def busy_hour(now: float, stops: tuple[tuple[float, float], ...] = ()) -> Iterator[Second]:
    """`stops` are pairs: how many seconds ago nothing could be written, and for how long."""
    for ago in range(3600, 0, -1):
        at = int(now) - ago
        wave = math.sin(at / 700) + 0.35 * math.sin(at / 97) + 0.15 * math.sin(at * 1.7)
        if any(begin >= ago > begin - length for begin, length in stops):
            yield Second(at, 0.0, 900 + 60 * wave, None, 0.0011, refused=240 + 30 * wave)
            continue
        is_slow = any(begin - length >= ago > begin - length - 3 for begin, length in stops)
        yield Second(
            at,
            1400 + 420 * wave,
            5200 + 900 * wave,
            0.38 if is_slow else 0.0058 * (1.4 + 0.3 * wave + 0.2 * math.sin(at * 2.9)),
            0.0007 * (1.5 + 0.3 * wave + 0.2 * math.sin(at * 2.3)),
        )


@dataclass
class PretendedCluster:
    """The arguments of `overview`."""

    nodes: list[SeenNode]
    happenings: list[Happening] = field(default_factory=list)
    seconds: list[Second] = field(default_factory=list)


def all_well(now: float) -> PretendedCluster:
    changed_at = now - 2200
    return PretendedCluster(
        [node(name, now) for name in NAMES],
        [
            Happening("leader", "n3", "term 6", now - 3600, changed_at - 1),
            Happening("silent", "n3", "", changed_at - 1, changed_at + 41),
            Happening("leader", "n1", "term 7", changed_at),
        ],
        list(busy_hour(now, ((2201, 1),))),
    )


def member_down(now: float) -> PretendedCluster:
    seen = all_well(now)
    alarm = Alarm("member_silent", "n2", "n1 hears nothing from n2", int(now - 412))
    risk = Alarm("quorum_at_risk", "", "the cluster stops if one more voter fails: n1, n3", int(now - 412))
    seen.nodes[0] = node("n1", now, alarms=(alarm, risk))
    seen.nodes[1] = silent(seen.nodes[1], now, 412)
    seen.happenings += [
        Happening("silent", "n2", "", now - 412),
        Happening("member_silent", "n2", alarm.text, now - 352),
        Happening("quorum_at_risk", "", risk.text, now - 352),
    ]
    return seen


def leader_lost(now: float) -> PretendedCluster:
    """Two of three are silent, so the third cannot lead."""
    seen = all_well(now)
    seen.nodes = [
        silent(seen.nodes[0], now, 7),
        silent(seen.nodes[1], now, 7),
        node("n3", now, leader=None, role="pre-candidate"),
    ]
    seen.happenings[-1] = seen.happenings[-1]._replace(ended_at=now - 7)
    seen.happenings += [Happening("silent", name, "", now - 7) for name in ("n1", "n2")]
    seen.seconds = list(busy_hour(now, ((2201, 1), (7, 7))))
    return seen


def disk_full(now: float) -> PretendedCluster:
    seen = all_well(now)
    alarm = Alarm("space_low", "n3", "the disk of n3 is nearly full", int(now - 95))
    seen.nodes = [node(name, now, alarms=(alarm,), space_low=("n3",)) for name in NAMES]
    seen.nodes[2] = node(
        "n3", now, alarms=(alarm,), space_low=("n3",), space="low", space_free_bytes=180 << 20
    )
    seen.happenings.append(Happening("space_low", "n3", alarm.text, now - 95))
    return seen


CLUSTERS = {"well": all_well, "member": member_down, "leader": leader_lost, "disk": disk_full}
