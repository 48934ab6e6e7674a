"""Who is logged in. Knows root's client and the hashing of passwords, and nothing of HTTP.

Sessions are in this process's memory alone. Before each use of one, the cluster is asked whether its user
still has the same number and password. A user that is added again has another number.
"""

import asyncio
import ipaddress
import logging
import secrets
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from math import ceil
from typing import Final, NamedTuple

from kvstore.base.codes import MAX_USER_NAME_BYTES
from kvstore.client import AssentError, AsyncClient, RequestRefused, Right, Unreachable, User, UserList
from kvstore.client.aio.rehashing import with_new_hash
from kvstore.client.ops.users import users_call
from kvstore.http.ui.answers import Refusal
from kvstore.http.ui.lease_listing import Reading
from kvstore.http.ui.read_routes import FROM_ANY_NODE, FROM_LEADER
from kvstore.http.ui.visitors import Visitor
from kvstore.process.passwords import BcryptMissing, PasswordThreads, is_from_etcd, is_right, rehashed
from kvstore.protocol.users import is_user_name
from kvstore.system.lease_clock import lease_now

log = logging.getLogger("assent.audit")

SESSION_SECONDS: Final = 12 * 3600
IDLE_SECONDS: Final = 30 * 60  # an open page keeps asking, so this counts from when it was closed
MAX_SESSIONS: Final = 1000
MAX_OF_USER: Final = 20
MAX_WAITING: Final = 32  # passwords that wait to be checked: some seconds of work
SURELY: Final[Reading] = {"consistency": "linearizable", "timeout_seconds": 4.0}


@dataclass(slots=True)
class Session:
    user: User
    visitor: Visitor
    users_revision: int  # as of which `visitor` was made
    began_at: float
    used_at: float
    is_in_doubt: bool = False  # only a single node has confirmed it last
    token: str = field(default_factory=secrets.token_urlsafe, repr=False)  # for the cookie
    csrf: str = field(default_factory=secrets.token_urlsafe, repr=False)
    ends_at: float = field(default_factory=lambda: time.time() + SESSION_SECONDS)  # Unix time, for people


class Sessions:
    """One per process. `visitor_of` is given a user, and its rights with those of included users."""

    def __init__(
        self,
        root: AsyncClient,
        visitor_of: Callable[[User, list[Right]], Visitor],
        now: Callable[[], float] = lease_now,  # it also counts while a laptop sleeps
    ) -> None:
        self._root = root
        self._visitor_of = visitor_of
        self._now = now
        self._sessions: dict[str, Session] = {}  # by token
        self._attempts = Attempts()
        self._passwords = PasswordThreads(lambda: _slow_down("too many logins wait", 5), MAX_WAITING)

    async def log_in(self, name: str, password: str, address: str) -> Session:
        """Answers alike for a wrong password and an unknown name. Raises Refusal and AssentError."""
        name = name[: MAX_USER_NAME_BYTES + 1]
        if seconds := self._attempts.take(address, name, self._now()):
            raise _slow_down("too many wrong passwords", seconds)
        user, revision = None, 0
        try:
            if is_user_name(name.encode("utf-8", "surrogatepass")):
                user, revision = await self._look_up(name, SURELY)
            user = await self._if_right(user, password)
        except AssentError:  # the cluster is asked only before the check, and after a right password
            self._attempts.give_back(address, name)
            raise
        if user is None:
            log.warning("event=login_refused user=%r passwords=1 address=%.100s", name[:100], address)
            raise Refusal(401, "password", "the user name or the password is wrong")
        self._attempts.give_back(address, name)
        session = Session(user, await self._visitor(user, SURELY), revision, self._now(), self._now())
        self._make_room(name)
        self._sessions[session.token] = session
        log.info("event=logged_in user=%r address=%.100s", name, address)
        return session

    async def _if_right(self, user: User | None, password: str) -> User | None:
        """Returns the user, if this is its password. A hash that comes from etcd is replaced."""
        try:
            if not await self._passwords.run(is_right, password, user.password if user else b""):
                return None
        except BcryptMissing as missing:
            raise Refusal(503, "bcrypt_missing", str(missing)) from None
        if user is None or not is_from_etcd(user.password):
            return user
        new_hash = await self._passwords.run(rehashed, password, user.password)
        return await with_new_hash(self._root, user, new_hash)

    def _make_room(self, name: str) -> None:
        """A user with many sessions ends its own, and not those of others."""
        self._sessions = {token: each for token, each in self._sessions.items() if not self._is_over(each)}
        own = [each for each in self._sessions.values() if each.user.name == name]
        is_full = len(self._sessions) >= MAX_SESSIONS
        if len(own) >= MAX_OF_USER or is_full:
            self.end(min(own or self._sessions.values(), key=lambda each: each.used_at).token)

    def end(self, token: str) -> None:
        self._sessions.pop(token, None)

    def _is_over(self, session: Session) -> bool:
        now = self._now()
        return now - session.began_at >= SESSION_SECONDS or now - session.used_at >= IDLE_SECONDS

    def unconfirmed(self, token: str) -> Session | None:
        """Returns a session without asking the cluster, so its user may be gone."""
        session = self._sessions.get(token)
        if session is None or self._is_over(session):
            self.end(token)
            return None
        session.used_at = self._now()
        return session

    async def confirmed(self, token: str, *, only_reads: bool) -> Session | None:
        """Returns a session whose user still has its password. Raises AssentError.

        Without a leader, any node may confirm it for a read, as any node then answers that read.
        """
        try:
            return await self._confirmed(token, FROM_LEADER if only_reads else SURELY)
        except RequestRefused, Unreachable:
            if not only_reads:
                raise
            return await self._confirmed(token, FROM_ANY_NODE)

    async def _confirmed(self, token: str, reading: Reading) -> Session | None:
        if (session := self.unconfirmed(token)) is None:
            return None
        user, revision = await self._look_up(session.user.name, reading)
        session.is_in_doubt = reading["consistency"] == "local"
        if revision > session.users_revision:  # a lower one is from a node that lags
            if user is None or (user.number, user.password) != (session.user.number, session.user.password):
                self.end(token)
            else:  # what the former visitor has cached was read with other rights
                visitor = await self._visitor(user, reading)
                if revision > session.users_revision:
                    session.visitor, session.users_revision = visitor, revision
        return self._sessions.get(token)

    async def _look_up(self, name: str, reading: Reading) -> tuple[User | None, int]:
        call = users_call(name, reading["consistency"])
        found: UserList = await self._root.lowlevel.ask(call, reading["timeout_seconds"])
        return next(iter(found.users), None), found.users_revision

    async def _visitor(self, user: User, reading: Reading) -> Visitor:
        rights, met, waiting = list[Right](), {user.name}, [user]
        while waiting:
            some = waiting.pop()
            rights += some.rights
            new = [name for name in some.includes if name not in met]
            met.update(new)
            found = await asyncio.gather(*(self._look_up(name, reading) for name in new))
            waiting += [other for other, _ in found if other]
        return self._visitor_of(user, rights)


def _slow_down(why: str, seconds: float) -> Refusal:
    return Refusal(429, "slow_down", f"{why}: try again in {ceil(seconds)} s", retry_seconds=ceil(seconds))


# -- attempts to log in ----------------------------------------------------------------------------------
#
# Slows down the guessing of passwords. Pure: the time is passed in.
#
# Attempts count against the address that makes them, never against a name alone. So a stranger elsewhere
# cannot lock a user out, and a name that exists is treated like any other.


MAX_REMEMBERED: Final = 20_000


class Pace(NamedTuple):
    at_once: int
    seconds: float  # between further attempts


FOR_ONE_NAME: Final = Pace(5, 10.0)
FOR_ALL_NAMES: Final = Pace(20, 2.0)


class Attempts:
    """Each attempt is a debt of some seconds, which time pays off."""

    def __init__(self) -> None:
        self._paid_at: dict[tuple[str, ...], float] = {}  # least recently used first

    def take(self, address: str, name: str, now: float) -> float:
        """Counts an attempt before it is checked, and returns 0. Or returns how long it has to wait."""
        debts = [(key, pace, max(self._paid_at.get(key, now), now)) for key, pace in _accounts(address, name)]
        wait_seconds = max(paid_at - now - (pace.at_once - 1) * pace.seconds for _, pace, paid_at in debts)
        if wait_seconds > 0:
            return wait_seconds
        for key, pace, paid_at in debts:
            self._paid_at.pop(key, None)
            self._paid_at[key] = paid_at + pace.seconds
        while len(self._paid_at) > MAX_REMEMBERED:
            del self._paid_at[next(iter(self._paid_at))]
        return 0.0

    def give_back(self, address: str, name: str) -> None:
        """The password was right or unchecked. Earlier attempts still count: they may be another's."""
        for key, pace in _accounts(address, name):
            if key in self._paid_at:
                self._paid_at[key] -= pace.seconds


def _accounts(address: str, name: str) -> list[tuple[tuple[str, ...], Pace]]:
    network = _network_of(address)
    return [((network, name), FOR_ONE_NAME), ((network,), FOR_ALL_NAMES)]


def _network_of(address: str) -> str:
    """A machine with IPv6 can choose among all addresses of its /64."""
    try:
        parsed = ipaddress.IPv6Address(address)
    except ValueError:
        return address
    return str(parsed.ipv4_mapped or parsed.packed[:8].hex())
