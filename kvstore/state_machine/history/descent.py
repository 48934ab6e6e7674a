"""Where a restored cluster comes from: the clusters that it replaces, and whether its users were checked.

Pure. An archiver shows the replaced clusters to an archive, which then goes on with this cluster
(`kvstore/archive/succession.py`).
"""

from collections.abc import Iterable
from typing import Final

import msgpack

from kvstore.base.codes import ETCD, OK

MAX_REPLACED: Final = 32

Identity = tuple[str, int]
"""The id and the origin of a cluster, as its status shows them."""

_CLUSTER_ID: Final = 0  # of an Identity


class Descent:
    """A part of the replicated state, from cluster version 4 on."""

    def __init__(self) -> None:
        self.replaced: list[Identity] = []  # the oldest first
        self.has_unconfirmed_users = False  # nobody has checked the last restore, which may bring users back

    def replace(self, clusters: Iterable[Identity]) -> None:
        newest_first = dict.fromkeys(reversed([*self.replaced, *clusters]))
        self.replaced = [*newest_first][:MAX_REPLACED][::-1]

    @property
    def follows_etcd(self) -> bool:
        return bool(self.replaced) and self.replaced[-1][_CLUSTER_ID] == ETCD

    def confirm_users(self, revision: int) -> bytes:
        was_unconfirmed, self.has_unconfirmed_users = self.has_unconfirmed_users, False
        result: bytes = msgpack.packb((OK, revision, int(was_unconfirmed)))
        return result
