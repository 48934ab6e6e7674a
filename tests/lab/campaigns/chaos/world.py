"""Real nodes whose volumes come and go, and the checks of those volumes.

The hosts, the writer and their checks are those of the campaign `forming`, whose stories also run in the
simulator.

A node's data directory is a symbolic link to a volume. So its path leads elsewhere in one step, as at a
mount.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from signal import SIGKILL

from tests.lab.judge import Statuses
from tests.lab.seeded_world import SeededWorld
from tests.simulator.forming.world import NAMES, Seen
from tests.simulator.tracing import Violation

NODES = NAMES[:5]


def storage_id_in(directory: Path) -> str:
    with suppress(FileNotFoundError):
        if found := re.search(rb'"storage_id": ?"(\w+)"', (directory / "identity").read_bytes()):
            return found[1].decode()
    return ""


class JudgedWorld(SeededWorld):
    def __init__(self, seed: int, directory: Path) -> None:
        super().__init__(seed, directory)
        self.leader = NODES[0]  # the last one that has said so
        self.statuses: dict[str, dict] = {}
        self._read = dict.fromkeys(NODES, 0)  # bytes of each log
        self._terms: dict[int, Statuses] = defaultdict(Statuses)  # by the number of restores
        self._rebuilds: Counter[str] = Counter()
        # The volumes with data that counts: its owner, its storage id, and the owner's rebuilds until then.
        self._data: dict[Path, tuple[str, str, int]] = {}
        for name in NODES:
            self.swap_volume(name)

    def volume_of(self, name: str) -> Path:
        return (self._directory / name).resolve()

    def swap_volume(self, name: str, volume: object = None) -> Path:
        """The node may be running."""
        before, link = self.volume_of(name), self._directory / "link"
        volume = volume or self._directory / f"volume-{name}-{next(self._numbers)}"
        volume.mkdir(exist_ok=True)
        link.symlink_to(volume)
        link.replace(self._directory / name)
        return before

    def damage(self, name: str) -> None:
        super().damage(name)
        if not storage_id_in(volume := self.volume_of(name)):
            self._data.pop(volume, None)

    def read_logs(self, at_event: Callable[[str, str], None]) -> None:
        """Called often, by a thread of its own."""
        for name in NODES:
            with suppress(FileNotFoundError), open(self._directory / f"{name}.log", "rb") as log:
                log.seek(self._read[name])
                lines = log.read().rpartition(b"\n")[0]
                self._read[name] += len(lines)
                text = lines.decode(errors="replace")
                for term in re.findall(r"role=leader term=(\d+)", text):
                    self.leader = name
                    self._terms[self._losses].note_leader(int(term), name)
                self._rebuilds.update(re.findall(r"event=rebuild_begun member=(\w+)", text))
                for event in re.findall(r"event=(\w+)", text):
                    at_event(name, event)

    def is_excused(self, name: str, code: int) -> bool:
        """A node with seeds may never end by itself."""
        return False

    def ended(self) -> list[str]:
        """The nodes that a blow has killed, or that had a reason to end."""
        codes = {name: node.exit_code() for name, node in self._running.items()}
        for name, code in codes.items():
            if code not in (None, -SIGKILL) and not self.is_excused(name, code):
                raise Violation(self._running[name].last_words())
        return [name for name, code in codes.items() if code]

    def judge(self) -> None:
        """Writes once, and looks at all nodes and volumes."""
        self._write_once()
        found = zip(self._running, self._ask("statuses", self._endpoints()))
        self.statuses = {name: status for name, status in found if status}
        for name, status in self.statuses.items():
            if self.is_whole(name):
                data = name, status["storage_id"], self._rebuilds[name]
                self._data.setdefault(self.volume_of(name), data)
        self._judge()
        if complaints := [each for terms in list(self._terms.values()) for each in terms.complaints]:
            raise Violation(complaints[0])
        self._judge_volumes()

    def look(self) -> dict[str, Seen]:
        """Tells the check for a second cluster who leads which. The first leader of a list may still fail."""
        return {
            name: Seen((status["cluster_id"], status["founding"] or ""), status["role"] == "leader")
            for name, status in self.statuses.items()
            if status["has_seeds"] or status["is_counted"]
        }

    def _judge_volumes(self) -> None:
        for volume, (name, storage_id, rebuilds) in list(self._data.items()):
            if storage_id_in(volume) != storage_id:
                if storage_id not in map(storage_id_in, volume.glob("aside/*")):
                    raise Violation(f"the data of {name} in {volume} was deleted")
                if self._rebuilds[name] == rebuilds:
                    raise Violation(
                        f"the data of {name} in {volume} was moved, and no leader had replaced it"
                    )
                del self._data[volume]

    def is_whole(self, name: str) -> bool:
        """The node is a member on the volume that is mounted, and follows the leader, which hears it."""
        own = self.statuses.get(name)
        leader = own and self.statuses.get(own["leader"])
        return bool(
            leader
            and leader["role"] == "leader"
            and own["storage_id"] == storage_id_in(self.volume_of(name))
            and own["revision"] >= self._revision - 3
            and own["applied_index"]
            and name in leader["members"]
            and not (own["refused_by"] or own["waits_for"] or own["fenced"])
            and not (leader["rebuilding"] or leader["is_joint"])
            and not any(subject == name for _, subject, *_ in leader["alarms"])
        )

    def asks_for_operator(self) -> bool:
        return any(alarm[0] == "node_waits" for each in self.statuses.values() for alarm in each["alarms"])
