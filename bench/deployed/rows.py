"""What is measured: each row of the tables compares two trials. Data only."""

from dataclasses import dataclass, replace
from typing import Final, Literal

type Side = Literal["assent", "etcd", "other"]  # "other" is another version of Assent
type Protocol = Literal["etcd", "own"]


@dataclass(slots=True, frozen=True)
class Load:
    """What a load program does. Each caller has one request in flight."""

    work: Literal["put", "get", "update", "list", "lock", "lease", "idle"]
    callers: int = 64
    keys: int = 512  # written before the load begins; at least one for each caller that writes
    value_bytes: int = 256
    watchers: int = 0  # of all keys, with previous values
    rate: int = 0  # operations a second of all callers; 0: as many as possible
    contenders: int = 4  # callers for each lock
    limit: int = 500  # keys in a list
    connections: int = 3


@dataclass(slots=True, frozen=True)
class Trial:
    """One load on one cluster."""

    side: Side
    protocol: Protocol
    load: Load
    heavy: Load | None = None  # what another user does meanwhile
    learners: int = 0  # if there are any, gets go to them


@dataclass(slots=True, frozen=True)
class Row:
    """Its ratio is the `figure` of `ours` divided by that of `base`.

    `goal` is the least ratio for a rate, and the highest for any other figure.
    """

    part: str
    name: str
    ours: Trial
    base: Trial
    figure: Literal["rate", "p50_ms", "cpu_us", "voter_us", "memory_mib"]
    goal: float | None = None


SINGLE_PUT: Final = Load("put", callers=1, keys=8)
SINGLE_GET: Final = Load("get", callers=1, keys=8)
PUT: Final = Load("put")
GET: Final = Load("get")
UPDATE: Final = Load("update", value_bytes=2048)
WATCHED: Final = replace(UPDATE, watchers=6)
PACED: Final = replace(WATCHED, callers=16, rate=300)
LIST: Final = Load("list", callers=4, keys=2000, value_bytes=2048)
LOCK: Final = Load("lock", keys=0)
LEASE: Final = Load("lease")
QUIET: Final = replace(SINGLE_PUT, connections=1)
NO_CLIENT: Final = Load("idle", callers=0, keys=0, connections=0)
WARM_UP: Final = Load("put", keys=64)

# The goals through the etcd proxy and through Assent's own protocol, as multiples of etcd's rate.
_SPEED: Final[tuple[tuple[str, Load, float | None, float | None], ...]] = (
    ("single put", SINGLE_PUT, 0.9, 1.0),
    ("single get", SINGLE_GET, 0.7, 1.0),
    ("put, 64 callers", PUT, 1.2, 2.0),
    ("get, 64 callers", GET, 1.2, 2.0),
    ("update, 64 callers", UPDATE, 1.1, 2.0),
    ("update with 6 watchers", WATCHED, 1.0, None),
    ("update with 6 watchers at 300/s", PACED, 1.3, None),
    ("list of 500, 4 callers", LIST, 1.0, 1.5),
    ("lock and unlock, 16 locks with 4 callers each", LOCK, 0.7, 1.5),
    ("grant, put and revoke, 64 callers", LEASE, None, None),
)
# The goals through the etcd proxy, as parts of etcd's time.
_HEAVY: Final = (
    ("1000 callers that update", replace(UPDATE, callers=1000, keys=1000), 0.25),
    ("64 callers that list", replace(LIST, callers=64), 0.5),
)
# Ten times the watchers or keys may make an operation ten times as dear. Ten times the leases or callers make
# ten times the operations, so there an operation may cost no more than before, but for what runs differ.
_TENFOLD, _SAME = 10.0, 1.25
_SHORT_QUEUES, _LONG_QUEUES = replace(LOCK, callers=8), replace(LOCK, callers=80, contenders=40)
_GROWN: Final[tuple[tuple[str, Protocol, Load, Load, float], ...]] = (
    ("update, 6 → 60 watchers", "etcd", WATCHED, replace(WATCHED, watchers=60), _TENFOLD),
    ("list of 500 among 2000 → 20 000 keys", "etcd", LIST, replace(LIST, keys=20_000), _TENFOLD),
    ("lock and unlock, 4 → 40 callers for each lock", "etcd", _SHORT_QUEUES, _LONG_QUEUES, _SAME),
    ("grant, put and revoke, 64 → 640 leases", "etcd", LEASE, replace(LEASE, callers=640, keys=640), _SAME),
    ("own: lock and unlock, 64 → 640 leases", "own", LOCK, replace(LOCK, callers=640), _SAME),
)
_BESIDE_LEARNERS: Final = (
    ("single put", SINGLE_PUT),
    ("put, 64 callers", PUT),
    ("single get", SINGLE_GET),
    ("get, 64 callers", GET),
    ("list of 500, 4 callers", LIST),
)
LEARNERS: Final = 2


def _idle() -> list[Row]:
    ours, etcd = Trial("assent", "etcd", NO_CLIENT), Trial("etcd", "etcd", NO_CLIENT)
    return [
        Row("idle", "no client: % of a core", ours, etcd, "cpu_us", 1.0),
        Row("idle", "no client: MiB", ours, etcd, "memory_mib", 1.7),
    ]


def _speed() -> list[Row]:
    proxy, own = [], []
    for name, load, proxy_goal, own_goal in _SPEED:
        etcd = Trial("etcd", "etcd", load)
        figure: Literal["rate", "p50_ms"] = "p50_ms" if load.rate else "rate"
        proxy.append(Row("proxy", name, Trial("assent", "etcd", load), etcd, figure, proxy_goal))
        if own_goal is not None:
            own.append(Row("own", name, Trial("assent", "own", load), etcd, figure, own_goal))
    # With a connection for each caller, no two requests share a frame.
    for load in (replace(PUT, connections=64), replace(GET, connections=64)):
        ours, etcd = Trial("assent", "own", load), Trial("etcd", "etcd", load)
        own.append(Row("own", f"{load.work}, 64 callers with a connection each", ours, etcd, "rate", 2.0))
    return proxy + own


def _neighbours() -> list[Row]:
    proxy, own = [], []
    for name, heavy, goal in _HEAVY:
        ours = Trial("assent", "etcd", QUIET, heavy)
        proxy.append(Row("neighbours", name, ours, replace(ours, side="etcd"), "p50_ms", goal))
        idle = Trial("assent", "own", QUIET)
        own.append(Row("neighbours", f"own: {name}", replace(idle, heavy=heavy), idle, "p50_ms", 5.0))
    return proxy + own


def _growth() -> list[Row]:
    return [
        Row(
            "growth", name, Trial("assent", protocol, large), Trial("assent", protocol, small), "cpu_us", goal
        )
        for name, protocol, small, large, goal in _GROWN
    ]


def _learners() -> list[Row]:
    trials = {name: Trial("assent", "own", load) for name, load in _BESIDE_LEARNERS}
    return [
        Row("learners", name, replace(base, learners=LEARNERS), base, "voter_us")
        for name, base in trials.items()
    ]


ROWS: Final = (*_idle(), *_speed(), *_neighbours(), *_growth(), *_learners())


def chosen_rows(words: list[str]) -> list[Row]:
    """Returns the rows that have one of the words in their part or name, or all rows without words."""
    return [row for row in ROWS if not words or any(word in f"{row.part} {row.name}" for word in words)]


def beside_other(row: Row) -> Row:
    """Returns the row that compares the same trial on two versions of Assent."""
    return replace(row, base=replace(row.ours, side="other"), goal=None)
