"""The role by which an export knows what it has left in an etcd, and from which store.

Knows etcd's gateway. The role has no rights and says everything in its name, so no client sees a further key.
"""

import re
from typing import Final, NamedTuple

from kvstore.move import stages
from kvstore.move.etcd_gateway import Gateway
from kvstore.move.etcd_users import MARK

PARTIAL: Final = "partial"  # in place of the fingerprint, while users and roles are copied
_STATE: Final = re.compile(r"(\d+):(\d+):(\w+):(\w+):(\d+):(\d+):(\d+):([01])")


class State(NamedTuple):
    """Is true at each moment of a run. The defaults stand for an etcd that no export has written to."""

    revision: int = 0  # of etcd. Later puts are those of others, or of a run that has not ended
    copied: int = 0  # each key that the cluster has had since this revision was in etcd
    accounts: str = ""  # a fingerprint of etcd's users and roles
    stage: str = stages.PREPARED
    origin: int = 0  # of the cluster, or 0 if it had none yet
    seen: int = 0  # a revision that the cluster had reached
    seen_ms: int = 0  # when it had last changed by then, or 0 if it did not tell
    is_running: bool = False


class Mark:
    """Owned by one run."""

    def __init__(self, gateway: Gateway, cluster_id: str) -> None:
        self._gateway = gateway
        self._prefix = f"{MARK}{cluster_id}:"
        self._names = [
            name for name in gateway.ask("auth/role/list").get("roles", ()) if name.startswith(MARK)
        ]
        ours = (name.removeprefix(self._prefix) for name in self._names if name.startswith(self._prefix))
        self.state = max(map(_state, ours), default=State())

    def set(self, state: State) -> None:
        """The new mark comes before the old ones go, so that an interruption leaves one."""
        new = self._prefix + ":".join(map(str, (*state[:-1], int(state.is_running))))
        if new not in self._names:
            self._gateway.ask("auth/role/add", name=new)
        for name in self._names:
            if name != new:
                self._gateway.ask("auth/role/delete", role=name)
        self._names, self.state = [new], state


def _state(text: str) -> State:
    if found := _STATE.fullmatch(text):
        revision, copied, origin, seen, seen_ms = map(int, found.group(1, 2, 5, 6, 7))
        return State(revision, copied, found[3], found[4], origin, seen, seen_ms, found[8] == "1")
    # Before 0.7, a mark had only two revisions, or this word.
    if found := re.fullmatch(r"(\d+):(\d+)", text):
        return State(int(found[1]), int(found[2]), stage=stages.COPYING, seen=int(found[2]))
    return State(accounts=PARTIAL, stage=stages.COPYING, is_running=True) if text == "running" else State()
