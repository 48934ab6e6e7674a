"""Finds the members whose release is too old to share a cluster with this one.

Knows the labels of frames, and nothing of requests.
"""

import logging
from collections import Counter
from typing import Final

from kvstore.errors import AssentError
from raft import Configuration
from raft.core.label import decode_label

log = logging.getLogger("assent.peers")

# Releases before 0.6 label no frame. Later ones may send their first without a label.
_MOST_UNLABELLED: Final = 2
_REMEDY: Final = (
    "upgrade all nodes to 2.0 first, or stop all nodes and start them with this release. No data is lost"
)


class ClusterTooOld(AssentError):
    """The cluster has no majority without members that this node refuses."""


class ReleaseCheck:
    """The members that this node refuses for their release. Owned by the gateway."""

    def __init__(self) -> None:
        self._unlabelled: Counter[str] = Counter()
        self.too_old: dict[str, str] = {}  # by member: why it is refused

    def forget(self, node: str) -> None:
        """The node may have been restarted with another release."""
        self._unlabelled.pop(node, None)
        self.too_old.pop(node, None)

    def hear_announcement(self, member: str, label_text: str) -> None:
        label = decode_label(label_text)
        if label is None:
            self._unlabelled[member] += 1
            if self._unlabelled[member] > _MOST_UNLABELLED:
                self._refuse(member, "a release before 0.6")
        elif label.is_recent:
            self.forget(member)
        else:
            self._refuse(member, "a release before 2.0")

    def _refuse(self, member: str, release: str) -> None:
        if member not in self.too_old:
            self.too_old[member] = f"{member} runs {release}, and members need 2.0 or later"
            log.error("event=member_too_old reason=%r remedy=%r", self.too_old[member], _REMEDY)

    def evaluate(self, configuration: Configuration) -> None:
        """Raises ClusterTooOld. A minority is only ignored, so that one stray node cannot end all others."""
        for node in self.too_old.keys() - configuration.members:
            self.forget(node)
        if self.too_old and not configuration.has_quorum(configuration.electorate - self.too_old.keys()):
            raise ClusterTooOld(f"{'; '.join(sorted(self.too_old.values()))}: {_REMEDY}")
