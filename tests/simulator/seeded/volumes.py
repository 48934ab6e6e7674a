"""The volumes of nodes with seeds, and the oracle that guards the data on them.

Data may be moved or deleted only after a committed configuration has replaced its storage id. Until then,
only a process that has opened it may change it.
"""

from pathlib import Path
from random import Random
from typing import NamedTuple

from kvstore.node.seeded import successor_mark
from raft.disk.data_directory import ASIDE_NAME, IDENTITY_NAME, LOG_NAME
from tests.simulator.disk import HostileDisk
from tests.simulator.tracing import Violation
lazy from tests.simulator.seeded.cluster import SeededNode
lazy from tests.simulator.seeded.eras import Era

DATA = Path("/data")
_LOG, _IDENTITY, _FIRST_COPY = DATA / LOG_NAME, DATA / IDENTITY_NAME, DATA / ASIDE_NAME / "first"
_SPOILED_BYTES = 600  # from the start of a file


class Data(NamedTuple):
    """What a volume has had since a node last served from it."""

    era: Era
    storage_id: int


class Volume(HostileDisk):
    """It belongs to one node, and is mounted there or not."""

    def __init__(self, node: SeededNode) -> None:
        super().__init__(Random(node.rng.getrandbits(64)))
        self._node = node
        self.data: Data | None = None
        self.is_damaged = False

    @property
    def is_marked(self) -> bool:
        """Its node has served a successor of its data."""
        return any(path.parent == _LOG and path.name.startswith(successor_mark.PREFIX) for path in self.names)

    def damage(self, rng: Random) -> str:
        """Flips a byte of the identity, a snapshot or a segment, or cuts one short. Returns its name."""
        paths = sorted(path for path in self.names if path == _IDENTITY or path.parent == _LOG)
        path = rng.choice([path for path in paths if self.names[path].durable] or [None])
        if path is None:
            return ""
        inode = self.names[path]
        at = rng.randrange(min(len(inode.durable), rng.choice([_SPOILED_BYTES, 1 << 20])))
        is_cut = rng.random() < 0.2
        for content in (inode.durable, inode.cached):
            content[at : None if is_cut else at + 1] = b"" if is_cut else bytes([inode.durable[at] ^ 0x55])
        self.is_damaged = True
        return f"{path.name} {'cut' if is_cut else 'flipped'} at {at}"

    def create(self, path: Path) -> int:
        self._guard(path, "creates")
        return super().create(path)

    def rename(self, source: Path, target: Path) -> None:
        self._guard(source, "moves", is_leaving=target.parent != source.parent)
        super().rename(source, target)

    def unlink(self, path: Path) -> None:
        if _FIRST_COPY in path.parents:
            raise Violation(f"{self._node.name} deletes {path}")
        self._guard(path, "deletes", is_leaving=path == _IDENTITY)
        super().unlink(path)

    def _guard(self, path: Path, verb: str, *, is_leaving: bool = False) -> None:
        node, data = self._node, self.data
        if data is None or (path != _IDENTITY and path.parent != _LOG):
            return
        if verb == "creates" and path.name.startswith(successor_mark.PREFIX):
            if all(each.restored_from is not data.era for each in data.era.led_eras()):
                raise Violation(f"{node.name} marks data whose cluster has no successor")
            return
        if node.disk is self and node.directory is not None and not is_leaving:
            return  # the log's own work, which the other oracles judge
        if not data.era.may_give_up(node.name, data.storage_id):
            raise Violation(
                f"{node.name} {verb} {path}, and no committed configuration has replaced that data"
            )
        self.data, self.is_damaged = None, False
        node.trace.say(node.name, "data given up")
