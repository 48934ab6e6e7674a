"""What a seed draws for one trial, and how patient its programs are. Pure."""

from dataclasses import dataclass, replace
from random import Random
from typing import Any

# The unit of each kind's size.
KINDS = {"delay": "s", "network": "s", "sync": "s", "read": "MiB/s", "quota": "cores", "crowd": "cores"}
# The campaign `slow` draws from these. The campaign `crowd` forces its kind.
DRAWN_KINDS = ("delay", "delay", "network", "sync", "sync", "read", "quota")
PROGRAMS = ("blocking", "async", "go", "plain")
PLACES = ("all", "leader", "follower")
ARRIVALS = ("starts", "reconnects")
FACTOR = 5  # timeouts and TTLs are this many times the lateness of an answer
LEAST_PATIENCE_SECONDS = 10.0  # the default TTL of locks and jobs
CONNECTING_FACTOR = 3  # a program that has to connect during the slowness is this much more patient
STALL_SECONDS = 2.5
RECONNECTING_SECONDS = 5.0  # how late answers are while a whole crowd shakes hands with all nodes


@dataclass(frozen=True, slots=True)
class Trial:
    seed: int
    kind: str
    size: float
    nodes: int
    place: str  # which nodes are slow
    is_encrypted: bool
    has_logins: bool  # of etcd's clients; an encrypted cluster requires them
    has_latecomers: bool  # a second set of programs, with its own proxy, starts during the slowness
    programs: tuple[str, ...] = PROGRAMS
    crowd: int = 0  # clients
    arrival: str = ""  # of the crowd
    has_stall: bool = False  # the slow nodes stand still as the crowd arrives
    election_timeout_ms: int = 0  # 0 for the product's default
    patience_seconds: float = 0.0  # each timeout and each TTL
    seconds: float = 0.0  # for which the slowness lasts

    def lateness_seconds(self) -> float:
        """Returns how late an answer has to be. A write waits for the sync under way, and for its own."""
        if self.arrival == "reconnects":
            return RECONNECTING_SECONDS
        known = {"delay": self.size, "network": self.size, "sync": 2 * self.size}
        return known.get(self.kind, STALL_SECONDS if self.has_stall else 0.0)

    def patience_of(self, program: str) -> float:
        """The example for plain ZeroMQ connects whenever more of its threads ask at once than before."""
        connects = self.kind in ("delay", "network") and program.startswith(("late-", "plain"))
        return self.patience_seconds * (CONNECTING_FACTOR if connects else 1)

    def __str__(self) -> str:
        place = f"{self.place} of {self.nodes} nodes" if self.nodes > 1 else "the only node"
        parts = [f"{self.kind} {self.size:g} {KINDS[self.kind]} at {place}"]
        if self.crowd:
            parts.append(f"a crowd of {self.crowd} {self.arrival}")
        extras = {"stall": self.has_stall, "logins": self.has_logins, "latecomers": self.has_latecomers}
        parts += ["encrypted"] if self.is_encrypted else []
        parts += [name for name, is_drawn in extras.items() if is_drawn]
        return ", ".join([*parts, f"timeouts and TTLs of {self.patience_seconds:g} s"])


def draw(seed: int, **forced: Any) -> Trial:
    """Returns the trial of a seed. Forced fields replace the drawn ones, and change no other draw."""
    rng = Random(seed)
    # Up to 1.1, the last two places drew a crowd. They stay, so that recorded seeds name the same trials.
    kind = rng.choice([*DRAWN_KINDS, None, None]) or Random(f"kind of {seed}").choice(DRAWN_KINDS)
    kind = forced.get("kind", kind)
    severity = min(1.0, 1.2 * rng.random())  # one trial in six is at the limit of the promise
    mildest, worst = {
        "delay": (0.5, 5.0),
        "network": (0.5, 1.5),  # the kernel breaks a connection whose packets are much later
        "sync": (0.2, 2.4),
        "read": (40.0, 15.0),
        "quota": (0.3, 0.1),
        "crowd": (0.15, 0.1),
    }[kind]
    is_single, place = rng.random() < (0.5 if kind == "crowd" else 0.25), rng.choice(["all", *PLACES])
    trial = Trial(
        seed,
        kind,
        size=round(mildest + severity * (worst - mildest), 2),
        nodes=1 if is_single and kind != "read" else 3,
        place="leader" if place == "follower" and kind in ("read", "crowd") else place,
        is_encrypted=rng.random() < (0.75 if kind == "crowd" else 0.33),
        has_logins=rng.random() < 0.25,
        has_latecomers=rng.random() < 0.5 and kind != "crowd",
    )
    if kind == "crowd":
        arrival = rng.choice(["starts", *ARRIVALS])
        trial = replace(trial, crowd=rng.choice([100, 200]), arrival=arrival, has_stall=rng.random() < 0.5)
    trial = replace(trial, **forced)
    if trial.is_encrypted and forced.get("has_logins", True):
        trial = replace(trial, has_logins=True)
    else:
        trial = replace(trial, is_encrypted=False)
    patience = trial.patience_seconds or max(LEAST_PATIENCE_SECONDS, FACTOR * trial.lateness_seconds())
    # A lease that nobody can renew must have the time to end, and a crowd needs the time to join.
    seconds = trial.seconds or max(60.0 if kind == "crowd" else 30.0, 2.5 * patience)
    place = trial.place if trial.nodes > 1 else "all"
    return replace(trial, place=place, patience_seconds=round(patience, 2), seconds=round(seconds, 2))
