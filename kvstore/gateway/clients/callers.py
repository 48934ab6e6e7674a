"""Who sends the requests: callers, the tenants that they belong to, and what each has done lately.

Bookkeeping only; the time is passed in. A *tenant* is a user, or one connection if that has no user. Each
tenant has its own queue of writes and a share of each limit. A *caller* is one connection, or one user for
whom the connection of an etcd proxy acts.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import count
from typing import Final

from actors.envelopes import split_envelope
from actors.outflow import Outflow
from kvstore.base.codes import TAG_BYTES, USER_TAG
from kvstore.protocol.clients import ClientLoad, Program
from kvstore.protocol.limits import NO_USER, Bound
lazy from kvstore.gateway.admission.rate_limiter import RateLimiter
lazy from kvstore.gateway.auth.allowed_public_keys import KnownKeys

KEY_NUMBER_BYTES: Final = TAG_BYTES - len(USER_TAG)
PERIOD_SECONDS: Final = 1.0
PERIODS: Final = 5  # rates are averages over this many
MAX_NAMED_USERS: Final = 32  # have series of their own in the metrics
OTHERS: Final = "(others)"

Counts = tuple[int, int, int, int, int]
"""Reads, writes, received bytes, sent bytes and refused requests."""


@dataclass(slots=True, eq=False)
class Tenant:
    """A user, or a connection without one. Each part of the gateway keeps its own fields here."""

    number: int = 0  # of the user; negative for a connection
    title: str = ""  # what messages call it
    waiting_requests: int = 0  # of PendingFrames
    waiting_bytes: int = 0  # likewise
    unread_bytes: int = 0  # of UnreadReplies
    rate_limiter: RateLimiter | None = None  # None: no operator has limited its rates
    # Of FairQueue, which counts in work:
    in_flight: int = 0  # proposed and not answered
    queue: deque[tuple[int, list[bytes]]] | None = None  # tickets and bodies; None: nothing waits
    credit: int = 0  # its deficit counter: what it may still propose in its turn; may be negative
    recent: int = 0  # offered; halved with each period
    request_work: int = 0  # of one request beyond the usual; also halved
    renewals: int = 0  # in this period
    period: int = 0  # in which the last three were brought up to date


@dataclass(slots=True, eq=False)
class Caller:
    """The counts are those of the present period."""

    tenant: Tenant
    connection: bytes = b""
    address: str = ""
    tag: bytes = b""  # for its bodies; empty for root, and without keys
    is_acting: bool = False  # its connection has no user, and acts for one
    user: str = ""  # the name
    key: str = ""  # likewise
    program: Program = field(default_factory=Program)
    # All callers of a connection share it; see `replies/send_queues.py`.
    outflow: Outflow = field(default_factory=Outflow)
    report: tuple[float, list[ClientLoad], list[Bound]] | None = None  # of an etcd proxy, and when
    reads: int = 0
    writes: int = 0
    received_bytes: int = 0
    sent_bytes: int = 0
    refused: int = 0

    @property
    def key_number(self) -> int:
        return int.from_bytes(self.tag[len(USER_TAG) :], "big")

    def counts(self) -> Counts:
        return self.reads, self.writes, self.received_bytes, self.sent_bytes, self.refused


def title_of(program: Program, address: str) -> str:
    """Returns what messages call a connection. The program's name is quoted, because anybody chooses it."""
    who = f"the client {program.name[:60]!r}" if program.name else "a client"
    return f"{who} at {address}" if address else who


class Callers:
    """Owned by one gateway. Forgets a caller a few seconds after its connection has ended."""

    def __init__(
        self, *, has_keys: bool, address_of: Callable[[bytes], str], is_open: Callable[[bytes], bool]
    ) -> None:
        self._has_keys = has_keys
        self._address_of = address_of
        self.is_open = is_open
        self._callers: dict[bytes, Caller] = {}  # by connection, and behind it the tag of an acting caller
        self.get = self._callers.get
        self._users: dict[int, Tenant] = {}  # by the number of the user
        self._numbers = count(-1, -1)  # for the tenants of connections
        self._names: dict[int, tuple[int, str, str]] = {}  # by user or key: the user's number and name, label
        self._periods: deque[tuple[float, dict[Caller, Counts]]] = deque(maxlen=PERIODS)  # with their starts
        self._began_at = 0.0  # the present period
        self._period_count = 0
        self.totals: dict[str, list[int]] = {}  # Counts by user, up to the present period

    def __iter__(self) -> Iterator[Caller]:
        return iter(self._callers.values())

    def follow(self, known: KnownKeys) -> None:
        names = dict(known.users)
        self._names = {number: (number, name, "") for number, name in known.users}
        for (number, full_name, _), user in zip(known.keys, known.owners):
            self._names[number] = user, names[user], full_name[len(names[user]) + 1 :]
        self._users = {number: tenant for number, tenant in self._users.items() if number in names}
        for caller in self:
            if caller.is_acting and not caller.user:  # this node had not heard of the user
                self._name(caller, caller.tenant.number)

    def names_of(self, number: int) -> tuple[int, str, str]:
        """Returns the user's number and name, and the label, for the number of a key or a user."""
        return self._names.get(number) or (number, NO_USER if self._has_keys and not number else "", "")

    def user(self, number: int) -> Tenant:
        """Returns the tenant for the number of a key or a user."""
        number, name, _ = self.names_of(number)
        if not name:
            return Tenant(number, f"the user with number {number}")  # it is unknown, so it can do nothing
        return self._users.get(number) or self._users.setdefault(number, Tenant(number, name))

    def meet(self, connection: bytes) -> Caller:
        """Returns the caller of a new connection, or of a name with an envelope."""
        connection, _ = split_envelope(connection)
        if (caller := self.get(connection)) is not None:
            return caller
        address = self._address_of(connection)
        tenant = Tenant(next(self._numbers), title_of(Program(), address))
        caller = self._callers[connection] = Caller(tenant, connection, address)
        number = int.from_bytes(connection[:KEY_NUMBER_BYTES], "big") if self._has_keys else 0
        self._name(caller, number)
        if number:
            caller.tag = USER_TAG + connection[:KEY_NUMBER_BYTES]
        return caller

    def acting(self, proxy: Caller, tag: bytes) -> Caller:
        """Returns the caller for the bodies of `proxy` that begin with these bytes, which may be a tag."""
        if not tag.startswith(USER_TAG):
            return proxy
        caller = self._callers.get(proxy.connection + tag)
        if caller is None:
            caller = Caller(proxy.tenant, proxy.connection, proxy.address)
            caller.is_acting, caller.program, caller.outflow = True, proxy.program, proxy.outflow
            self._name(caller, int.from_bytes(tag[len(USER_TAG) :], "big"))
            self._callers[proxy.connection + tag] = caller
        return caller

    def _name(self, caller: Caller, number: int) -> None:
        _, caller.user, caller.key = self.names_of(number)
        if number:
            caller.tenant = self.user(number)

    def introduce(self, caller: Caller, program: Program) -> None:
        caller.program = program
        if caller.tenant.number < 0:
            caller.tenant.title = title_of(program, caller.address)

    def tenants(self) -> Iterable[Tenant]:
        return {caller.tenant: None for caller in self}

    # -- rates -----------------------------------------------------------------------------------------

    def tick(self, now: float) -> bool:
        """Ends the period if it is over, and returns whether it was."""
        if now - self._began_at < PERIOD_SECONDS:
            return False
        active = {caller: caller.counts() for caller in self if caller.received_bytes or caller.sent_bytes}
        for caller, counts in active.items():
            caller.reads = caller.writes = caller.received_bytes = caller.sent_bytes = caller.refused = 0
            add_counts(self.totals, self.label_of(caller.user), counts)
        self._periods.append((max(self._began_at, now - 2 * PERIOD_SECONDS), active))
        self._began_at = now
        self._period_count += 1
        if self._period_count % PERIODS == 0:
            for name in [name for name, each in self._callers.items() if not self.is_open(each.connection)]:
                del self._callers[name]
        return True

    def label_of(self, user: str) -> str:
        """Returns the label of a user's series. The first users to be active keep a label of their own."""
        user = user or NO_USER
        return user if user in self.totals or len(self.totals) < MAX_NAMED_USERS else OTHERS

    def recent(self, now: float) -> tuple[dict[Caller, list[int]], float]:
        """Returns the Counts of all callers in the last few seconds, and how many seconds these are."""
        found = {caller: list(caller.counts()) for caller in self}
        for _, active in self._periods:
            for caller, counts in active.items():
                add_counts(found, caller, counts)
        return found, max(PERIOD_SECONDS, now - (self._periods[0][0] if self._periods else self._began_at))


def add_counts[Key](sums: dict[Key, list[int]], key: Key, counts: Iterable[int]) -> None:
    known = sums.get(key)
    sums[key] = list(counts) if known is None else [one + other for one, other in zip(known, counts)]
