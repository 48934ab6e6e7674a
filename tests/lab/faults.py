"""What befalls the hosts of a lab, their network and their processes, and when: drawn from a seed.

    nemesis = Nemesis(lab, processes, Random(seed), servers=["n1", "n2", "n3"], clients=["c1"])
    while …:
        nemesis.step()  # some times a second: begins the faults that are due, and ends those that are over
    nemesis.heal()  # everything is as before

Several faults are under way at a time. `records` has those that are over. Hosts that are neither servers nor
clients are spared. Where hosts are not isolated, only processes and their limits suffer.
"""

import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import reduce
from random import Random
from typing import Protocol

from tests.lab.hosts import Lab
from tests.lab.switch import USUAL, Settings

MAX_AT_ONCE = 3
BETWEEN_SECONDS = 0.7  # from one fault to the next, on average
SHORTEST_SECONDS, LONGEST_SECONDS = 0.1, 4.0
CUT_SECONDS = 2.0, 18.0  # of a cut from the nodes: long enough to see a watch that stays silent
GREED_SECONDS = 2.0, 8.0  # the greedy client needs a second to start
GREEDY = "greedy"  # the name of its process
PROXY = "{} proxy"  # the name of the proxy of a host
FEW_FILES = 128
NOBODY = "10.77.0.250"
CUT = Settings(loss=1.0)

Link = tuple[str, str]
Undo = Callable[[], None]


class Processes(Protocol):
    """The nodes and clients, each named as its host, and the proxies. `start` uses `Host.start`."""

    def kill(self, name: str) -> None: ...
    def start(self, name: str) -> None: ...
    def pause(self, name: str) -> None: ...
    def resume(self, name: str) -> None: ...
    def leader(self) -> str | None: ...


@dataclass(frozen=True, slots=True)
class Fault:
    """One that is over. `host` is the one that it was aimed at; times are of the monotonic clock."""

    kind: str
    host: str
    begun: float
    ended: float


@dataclass(slots=True)
class UnderWay:
    """A fault that has begun. Owned by the nemesis."""

    kind: str
    host: str
    begun: float
    until: float
    claims: set[str]
    undo: Undo


class Nemesis:
    """Owned by a run of the lab."""

    def __init__(
        self,
        lab: Lab,
        processes: Processes,
        random: Random,
        *,
        servers: Sequence[str],
        clients: Sequence[str] = (),
        has_proxies: bool = False,
        has_greedy_client: bool = False,
        now: Callable[[], float] = time.monotonic,
    ) -> None:
        self.records: list[Fault] = []
        # What its owner may change.
        self.most_at_once = MAX_AT_ONCE
        self.rest_seconds = 0.0  # after the end of a fault, until another one may begin
        self.spared: list[str] = []  # hosts whose processes are neither ended nor paused
        self._lab = lab
        self._processes = processes
        self._random = random
        self._servers = list(servers)
        self._clients = list(clients)
        self._now = now
        self._next_at = 0.0
        self._rests_until = 0.0
        self._under_way: list[UnderWay] = []
        self._effects: list[dict[Link, Settings]] = []  # of all faults of links that are under way
        self._kinds: dict[str, Callable[[str, Random], Undo]] = {
            "kill": self._kill,
            "pause": self._pause,
            "kill all nodes": self._kill_all,
            "few open files": self._few_files,
        }
        if clients:
            self._kinds |= {"kill client": self._kill, "pause client": self._pause}
        if has_proxies:
            self._kinds |= {
                "kill proxy": lambda name, rng: self._kill(PROXY.format(name), rng),
                "pause proxy": lambda name, rng: self._pause(PROXY.format(name), rng),
            }
        if has_greedy_client:
            self._kinds["greedy client"] = self.greedy_client
        if has_proxies and lab.is_isolated:
            self._kinds["cut from nodes"] = self.cut_from_nodes
        if lab.is_isolated:
            self._kinds |= self._kinds_of_isolated_hosts()

    def _kinds_of_isolated_hosts(self) -> dict[str, Callable[[str, Random], Undo]]:
        return {
            "hardened /proc": self._hardened_proc,
            "full disk": self._full_disk,
            "silent name server": self._silent_names,
            "refusing name server": self._refusing_names,
            "lost name": self._lost_name,
            "isolated host": self._isolated,
            "halves": self._halves,
            "cut one way": self._one_way,
            "cut link": self._one_link,
            "resets": self._resets,
            "slow network": self._slow_network,
            "slow host": self._slow_host,
            "lossy host": self._lossy_host,
            "narrow host": self._narrow_host,
        }

    def step(self) -> None:
        """End the faults that are over, and begin one if it is due."""
        now = self._now()
        for fault in [each for each in self._under_way if each.until <= now]:
            self._end(fault)
        if now >= self._next_at:
            # Each fault has a source of its own, so that what it finds does not change the later ones.
            self._begin(Random(self._random.getrandbits(64)), now)

    def heal(self) -> None:
        """End all faults. The next `step` goes on with new ones."""
        for fault in reversed(self._under_way[:]):
            self._end(fault)
        self._next_at = 0.0

    def _begin(self, rng: Random, now: float) -> None:
        self._next_at = now + rng.expovariate(1 / BETWEEN_SECONDS)
        kind = rng.choice(list(self._kinds))
        is_for_client, is_for_leader = kind.endswith("client"), rng.random() < 0.5
        host = rng.choice(self._clients if is_for_client else self._servers)
        lasts = SHORTEST_SECONDS * (LONGEST_SECONDS / SHORTEST_SECONDS) ** rng.random()
        if kind == "cut from nodes":
            lasts = rng.uniform(*CUT_SECONDS)
        elif kind == "greedy client":
            host, lasts = GREEDY, rng.uniform(*GREED_SECONDS)
        if is_for_leader and not is_for_client:
            host = self._processes.leader() or host
        claims = self._claims(kind, host)
        taken = {CLAIMS[each].format(name) for each in ("kill", "kill proxy") for name in self.spared}
        taken = taken.union(*(each.claims for each in self._under_way))
        has_room = len(self._under_way) < self.most_at_once and now >= self._rests_until
        if has_room and not claims & taken:
            undo = self._kinds[kind](host, rng)
            self._under_way.append(UnderWay(kind, host, now, now + lasts, claims, undo))

    def _claims(self, kind: str, host: str) -> set[str]:
        """What no other fault may have at the same time."""
        if kind == "kill all nodes":
            return {f"process of {name}" for name in self._servers}
        return {CLAIMS[kind].format(host)} if kind in CLAIMS else set()

    def _end(self, fault: UnderWay) -> None:
        fault.undo()
        self._under_way.remove(fault)
        now = self._now()
        self._rests_until = now + self.rest_seconds
        self.records.append(Fault(fault.kind, fault.host, fault.begun, now))

    # -- processes and their hosts ---------------------------------------------------------------------

    def _kill(self, name: str, _: Random) -> Undo:
        self._processes.kill(name)
        return lambda: self._processes.start(name)

    def _kill_all(self, _: str, __: Random) -> Undo:
        for name in self._servers:
            self._processes.kill(name)

        def undo() -> None:
            for name in self._servers:
                self._processes.start(name)

        return undo

    def _pause(self, name: str, _: Random) -> Undo:
        self._processes.pause(name)
        return lambda: self._processes.resume(name)

    def greedy_client(self, _: str = GREEDY, __: Random | None = None) -> Undo:
        self._processes.start(GREEDY)
        return lambda: self._processes.kill(GREEDY)

    def _restart(self, name: str) -> None:
        self._processes.kill(name)
        self._processes.start(name)

    def _few_files(self, name: str, _: Random) -> Undo:
        host = self._lab.hosts[name]

        def undo() -> None:
            host.open_files = None
            self._restart(name)

        host.open_files = FEW_FILES
        self._restart(name)
        return undo

    def _hardened_proc(self, name: str, _: Random) -> Undo:
        host = self._lab.hosts[name]

        def undo() -> None:
            host.has_hardened_proc = False
            self._restart(name)

        host.has_hardened_proc = True
        self._restart(name)
        return undo

    def _full_disk(self, name: str, _: Random) -> Undo:
        self._lab.hosts[name].fill_disk()
        return self._lab.hosts[name].free_disk

    def _silent_names(self, _: str, __: Random) -> Undo:
        self._lab.name_server.fall_silent()
        return self._lab.name_server.speak

    def _refusing_names(self, _: str, __: Random) -> Undo:
        self._lab.name_server.refuse()
        return self._lab.name_server.speak

    def _lost_name(self, name: str, rng: Random) -> Undo:
        """The name server does not know a host, or sends all to an address that nobody has."""
        host, tell = self._lab.hosts[name], self._lab.name_server.tell
        tell(name, *rng.choice([(), (NOBODY,)]))
        return lambda: tell(name, host.address, host.address6)

    # -- links -----------------------------------------------------------------------------------------

    def _links_of(self, name: str) -> list[Link]:
        """Both ways between a host and all others."""
        others = [each for each in (*self._servers, *self._clients) if each != name]
        return [(name, other) for other in others] + [(other, name) for other in others]

    def _impair(self, links: Iterable[Link], settings: Settings) -> Undo:
        """Do this to some links, on top of what other faults do to them."""
        effect = dict.fromkeys(links, settings)

        def undo() -> None:
            self._effects = [each for each in self._effects if each is not effect]
            self._renew(effect)

        self._effects.append(effect)
        self._renew(effect)
        return undo

    def _renew(self, links: Iterable[Link]) -> None:
        for link in links:
            found = [effect[link] for effect in self._effects if link in effect]
            self._lab.switch.change(*link, reduce(both, found, USUAL))

    def _isolated(self, name: str, _: Random) -> Undo:
        return self._impair(self._links_of(name), CUT)

    def cut_from_nodes(self, name: str, _: Random | None = None) -> Undo:
        """The node and the proxy of a host lose all other nodes, but clients still reach them."""
        return self._impair([link for link in self._links_of(name) if set(link) <= set(self._servers)], CUT)

    def _halves(self, name: str, rng: Random) -> Undo:
        """Each host hears its own half only. Clients are on either side."""
        others = [each for each in (*self._servers, *self._clients) if each != name]
        half = {name, *rng.sample(others, len(others) // 2)}
        return self._impair(
            [(one, other) for one in half for other in others if other not in half]
            + [(other, one) for one in half for other in others if other not in half],
            CUT,
        )

    def _one_way(self, name: str, rng: Random) -> Undo:
        """The host is mute or deaf."""
        place = rng.randrange(2)
        return self._impair([link for link in self._links_of(name) if link[place] == name], CUT)

    def _one_link(self, name: str, rng: Random) -> Undo:
        """Two nodes lose each other, or one loses the other. A third one hears both."""
        other = rng.choice([each for each in self._servers if each != name])
        return self._impair([(name, other), (other, name)][: rng.randint(1, 2)], CUT)

    def _resets(self, name: str, _: Random) -> Undo:
        return self._impair(self._links_of(name), Settings(resets=True))

    def _slow_network(self, _: str, rng: Random) -> Undo:
        hosts = [*self._servers, *self._clients]
        links = [(one, other) for one in hosts for other in hosts if one != other]
        return self._impair(links, _delay(rng))

    def _slow_host(self, name: str, rng: Random) -> Undo:
        return self._impair(self._links_of(name), _delay(rng))

    def _lossy_host(self, name: str, rng: Random) -> Undo:
        return self._impair(self._links_of(name), Settings(loss=rng.uniform(0.01, 0.2)))

    def _narrow_host(self, name: str, rng: Random) -> Undo:
        return self._impair(self._links_of(name), Settings(bytes_per_second=rng.uniform(1e5, 2e6)))


# Kinds of which a host, or the whole lab, can have only one at a time. Other kinds go together with all.
CLAIMS = {
    "kill": "process of {}",
    "pause": "process of {}",
    "kill client": "process of {}",
    "pause client": "process of {}",
    "few open files": "process of {}",
    "hardened /proc": "process of {}",
    "kill proxy": "proxy of {}",
    "pause proxy": "proxy of {}",
    "greedy client": "process of {}",
    "cut from nodes": "majority",
    "full disk": "disk of {}",
    "lost name": "name {}",
    "silent name server": "name server",
    "refusing name server": "name server",
}


def _delay(rng: Random) -> Settings:
    """Of a network within a building, or across an ocean."""
    seconds = 0.001 * 150 ** rng.random()
    return Settings(delay_seconds=seconds, jitter_seconds=seconds * rng.random())


def both(one: Settings, other: Settings) -> Settings:
    """What a link does that has both settings."""
    limits = [each.bytes_per_second for each in (one, other) if each.bytes_per_second]
    return Settings(
        loss=1 - (1 - one.loss) * (1 - other.loss),
        delay_seconds=one.delay_seconds + other.delay_seconds,
        jitter_seconds=one.jitter_seconds + other.jitter_seconds,
        bytes_per_second=min(limits, default=0.0),
        resets=one.resets or other.resets,
    )
