"""What a story can do to nodes with seeds, and what must hold all the while.

The simulator and the lab each have a World, so both play the same stories.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable
from pathlib import Path
from random import Random
from typing import NamedTuple

from tests.simulator.tracing import Violation

NAMES = ("n1", "n2", "n3", "n4", "n5", "n6")
THREE = NAMES[:3]
SPARE_AFTER_SECONDS = 10
PATIENCE_SECONDS = 120
INIT = "assent cluster init"


class Seen(NamedTuple):
    """What a running node says of itself."""

    cluster_id: int = 0
    leads: bool = False
    term: int = 0
    voters: frozenset[str] = frozenset()
    learners: frozenset[str] = frozenset()
    retired: frozenset[str] = frozenset()
    is_changing: bool = False
    waits_for: str = ""
    alarms: frozenset[tuple[str, str]] = frozenset()
    aside: int = 0  # copies

    @classmethod
    def of(cls, status: dict) -> Seen:
        roles = status["members"].items()
        return cls(
            int(status["cluster_id"], 16),
            status["role"] == "leader",
            status["term"],
            frozenset(name for name, role in roles if role == "voter"),
            frozenset(name for name, role in roles if role == "learner"),
            frozenset(status.get("retired", ())),
            status["is_joint"] or bool(status.get("rebuilding")),
            status.get("waits_for", ""),
            frozenset((name, subject) for name, subject, *_ in status["alarms"]),
            len(status.get("aside", ())),
        )


class World(ABC):
    """Settings apply to the nodes that start afterwards."""

    def __init__(self, seed: int) -> None:
        self.rng = Random(seed)
        self.is_one_name = False  # the seeds are one name for all nodes, and not a list of three
        self.founders: tuple[str, ...] = ()
        self.restores = False
        self.founds_unasked = False  # the nodes have ASSENT_NO_FOUNDING=false
        self.clusters: list[int] = []  # that have had a leader
        self._losses = 0  # of all data: each allows one more cluster

    @abstractmethod
    def start(self, name: str, **settings: object) -> None: ...

    @abstractmethod
    def kill(self, name: str) -> None: ...

    @abstractmethod
    def swap_volume(self, name: str, volume: object = None) -> object:
        """Gives a stopped node this volume, or an empty one. Returns the one that it had."""

    @abstractmethod
    def damage(self, name: str) -> None:
        """Spoils a part of the data of a stopped node."""

    @abstractmethod
    def move(self, name: str) -> None:
        """Gives a stopped node another address, and its old one to nobody or to another node."""

    @abstractmethod
    def cut_off(self, *names: str) -> None:
        """These nodes reach only each other. Without names, all reach all."""

    @abstractmethod
    def hide(self, *names: str) -> None:
        """The name server leaves these nodes out, and no others."""

    @abstractmethod
    def init(self, name: str) -> None: ...

    @abstractmethod
    def try_init(self, name: str) -> None:
        """Like `init`, but the request may be lost or refused."""

    @abstractmethod
    def want_voters(self, count: int) -> None: ...

    @abstractmethod
    def await_archive(self) -> None:
        """Stops the writes, and returns when the archive has them all."""

    @abstractmethod
    def step(self) -> float:
        """Lets a little time pass, in which a client writes. Returns how much."""

    @abstractmethod
    def look(self) -> dict[str, Seen]: ...

    @abstractmethod
    def check_writes(self) -> None:
        """Raises Violation unless a new write is acknowledged, and the cluster has all earlier ones."""

    @abstractmethod
    def forget_writes(self) -> None: ...

    @abstractmethod
    def trouble(self) -> None:
        """Lets faults happen for a while that lose no disk, and ends them."""

    # -- for stories -----------------------------------------------------------------------------------

    def wipe(self, *names: str) -> None:
        for name in names:
            self.kill(name)
            self.swap_volume(name)

    def lose_all(self, names: Iterable[str]) -> None:
        self.wipe(*names)
        self._losses += 1

    def give_up_the_data(self) -> None:
        """Allows one more cluster, which has none of the earlier writes."""
        self._losses += 1
        self.forget_writes()

    def start_in_any_order(self, names: Iterable[str], **settings: object) -> None:
        names = list(names)
        for name in self.rng.sample(names, len(names)):
            self.start(name, **settings)
            self.wait(self.rng.choice([0, 0, 1, 3]))

    def wait(self, seconds: float) -> None:
        while seconds > 0:
            seconds -= self.step()
            self._judge()

    def until(self, what: str, is_so: Callable[[dict[str, Seen]], object]) -> float:
        """Returns how long it took."""
        seconds = 0.0
        while not is_so(seen := self._judge()):
            if seconds > PATIENCE_SECONDS:
                raise Violation(f"it never came about that {what}: {_in_short(seen)}")
            seconds += self.step()
        return seconds

    def settle(
        self,
        voters: Iterable[str],
        learners: Iterable[str] = (),
        retired: Iterable[str] = (),
        *,
        is_calm: bool = False,
    ) -> None:
        """The cluster comes to have these members, and has lost nothing. Only a new one gets a command."""
        wanted = frozenset(voters), frozenset(learners), frozenset(retired), False
        self._init_if_due(self._judge())
        if not is_calm:
            self.trouble()

        def is_so(seen: dict[str, Seen]) -> bool:
            self._init_if_due(seen)
            members = [seen.get(name, Seen()) for name in wanted[0] | wanted[1]]
            agree = all(
                (each.voters, each.learners, each.retired, each.is_changing) == wanted for each in members
            )
            return agree and any(each.leads for each in members)

        self.until(f"the members are {[sorted(each) for each in wanted[:3]]}", is_so)
        self.check_writes()

    def _init_if_due(self, seen: dict[str, Seen]) -> None:
        """An operator who wants a new cluster repeats the command while a node names it."""
        asking = sorted(name for name, node in seen.items() if INIT in node.waits_for)
        if asking and len(self.clusters) <= self._losses:
            self.try_init(self.rng.choice(asking))

    def stay_empty(self, names: Iterable[str], because: str, seconds: float = 20) -> None:
        """These nodes neither found nor join a cluster, and say why."""
        names = list(names)
        self.trouble()
        self.until(
            f"{names} wait because {because!r}",
            lambda seen: all(because in seen.get(name, Seen()).waits_for for name in names),
        )
        while seconds > 0:
            seconds -= self.step()
            seen = self._judge()
            if members := [name for name in names if seen.get(name, Seen()).cluster_id]:
                raise Violation(f"{members} have a cluster, and should wait because {because!r}")

    def _judge(self) -> dict[str, Seen]:
        seen = self.look()
        for name, node in seen.items():
            if node.leads and node.cluster_id not in self.clusters:
                self.clusters.append(node.cluster_id)
            if len(self.clusters) > self._losses + 1:
                raise Violation(f"{name} leads a second cluster, beside one that has data: {self.clusters}")
        return seen


def _in_short(seen: dict[str, Seen]) -> str:
    def fields(node: Seen) -> str:
        told = node._asdict().items()
        return " ".join(
            f"{name}={sorted(it) if isinstance(it, frozenset) else it}" for name, it in told if it
        )

    return "".join(f"\n  {name}: {fields(node)}" for name, node in sorted(seen.items()))


def spoiled(paths: list[Path], data: Path, rng: Random) -> list[Path]:
    """Chooses what is damaged: the identity, all snapshots, or the log."""
    kinds = [
        [path for path in paths if path.match(f"{data}/{each}")]
        for each in ("identity", "wal/snapshot-*", "wal/*.wal")
    ]
    return rng.choice([found for found in kinds if found])
