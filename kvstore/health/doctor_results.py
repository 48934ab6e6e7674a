"""What the checks of `assent doctor` are given, and what they say."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from kvstore.health.findings import newest_of
lazy from kvstore.client import ClusterMismatch, KeptPath, KeyRefused, NodeStatus
lazy from kvstore.errors import AssentError

OK: Final = "ok"
WARNING: Final = "warning"
ERROR: Final = "error"
FULL_SHARE: Final = 0.8  # of the open files, or of a kept path's bound


class CheckResult(NamedTuple):
    """One line of the output of `assent doctor`."""

    result: str  # OK, WARNING or ERROR
    check: str
    found: str
    remedy: str = ""


class AskedNode(NamedTuple):
    """What a node answered, or why it did not."""

    endpoint: str
    name: str = ""  # empty if unknown
    status: NodeStatus | None = None
    metrics: Mapping[str, Any] = {}  # empty if the node gave none
    error: AssentError | None = None  # not None if and only if there is no status
    why_silent: str = ""

    @property
    def is_silent(self) -> bool:
        """True if the node sent no answer at all, not even a refusal of this client."""
        return self.error is not None and not isinstance(self.error, ClusterMismatch | KeyRefused)


class SeenCluster(NamedTuple):
    """Everything that the checks judge."""

    nodes: Sequence[AskedNode]
    read_error: AssentError | None  # why a read that needs a majority failed
    has_keys: bool  # the client has encryption keys
    kept: Sequence[KeptPath] = ()
    now_seconds: float = 0.0  # since 1970, by this machine's clock, after all answers

    @property
    def statuses(self) -> list[NodeStatus]:
        return [node.status for node in self.nodes if node.status is not None]

    @property
    def newest(self) -> NodeStatus:
        return newest_of(self.statuses)


def listed(names: Iterable[str]) -> str:
    return ", ".join(sorted(names))
