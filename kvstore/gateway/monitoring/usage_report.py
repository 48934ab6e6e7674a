"""Reports which clients use this node, and the top consumer of each limit that is nearly reached.

Knows the callers, the watchers and what a user may see; the time is passed in. Only users with the right to
operate see addresses and the names of other users. Only users who may read all keys see the busiest key
paths.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final

import msgpack

from actors import Transport
from kvstore.base.codes import BAD_REQUEST, OK, PERMISSION_DENIED
from kvstore.gateway.auth.permission_queries import OPERATION, READS_ALL
from kvstore.gateway.clients.callers import PERIODS, Caller, Callers, Tenant, add_counts
from kvstore.gateway.clients.connections import CLIENT_PORT
from kvstore.gateway.clients.watchers import Watcher
from kvstore.gateway.dependencies import Applier
from kvstore.gateway.monitoring.hot_paths import HotPaths
from kvstore.gateway.pending_requests import PendingFrames
from kvstore.protocol import MalformedFrame, clients
from kvstore.protocol.clients import MAX_CLIENTS, ClientLoad, Program, UserLoad, busiest_first
from kvstore.protocol.limits import NO_USER, Bound, is_nearly_full
from kvstore.protocol.remedies import REMEDIES, AlarmCause
from kvstore.protocol.unpacking import error_result
from kvstore.protocol.users import user_tag_and_body

MAX_HOLDERS: Final = 3  # the most users or machines that one alarm about a limit names
# The key number of `assent http`. No user has it, because users' numbers are log positions. So the state
# machine refuses all its requests. Only STATUS and METRICS, which never get there, are answered.
OBSERVER_NUMBER: Final = 2**64 - 1
REPORT_SECONDS: Final = 3.0  # how long an etcd proxy's report stays valid; it sends one each second
HIDDEN_ALARMS: Final = {name: row.public_text for name, row in REMEDIES.items() if row.public_text}
_NEEDS: Final = {
    clients.LIST: "the clients: that needs the right to operate",
    clients.PATHS: "the busiest paths: that needs the right to read all keys",
}
_USER_SERIES: Final = (
    *("user_requests_total", "user_received_bytes_total", "user_sent_bytes_total"),
    *("user_refused_total", "user_watches"),
)
DONE: Final[bytes] = msgpack.packb((OK,))
_FIGURES: Final = 8  # the numbers in a row: connections, five counters, waiting requests and watches


class UsageReport:
    """Reports the load of clients and users, and the limits that are nearly reached. One per gateway."""

    def __init__(
        self,
        callers: Callers,
        pending: PendingFrames,
        applier: Applier,
        transport: Transport,
        contenders: Callable[[], Iterable[Caller]],
    ) -> None:
        """`contenders` yields a caller for each request that waits for a lock."""
        self._callers = callers
        self._pending = pending
        self._applier = applier
        self._transport = transport
        self._contenders = contenders
        self.paths = HotPaths()
        # The limits that were recently reached, by kind and subject: when, and the usage at that time.
        self._reached: dict[tuple[str, str], tuple[float, Bound]] = {}
        self._proxies: dict[Caller, None] = {}  # an ordered set: the etcd proxies that have sent a report

    # -- CLIENTS ---------------------------------------------------------------------------------------

    def answer(self, node: str, caller: Caller, body: bytes, now: float) -> bytes | None:
        """Handles a CLIENTS request. Returns its result, or None for the verbs that get no reply."""
        tag, body = user_tag_and_body(body)
        number = int.from_bytes(tag[2:], "big")
        try:
            verb, arguments = clients.decode_verb(body)
        except MalformedFrame as error:
            return error_result(BAD_REQUEST, error.reason)
        if verb == clients.INTRODUCE:
            self._callers.introduce(caller, arguments[0])
            return None
        if verb == clients.REPORT:
            if not number:
                # A limit's `kind` appears in the text of an alarm, so accept only plain names.
                limits = [each for each in arguments[1] if each.kind.isidentifier()]
                caller.report, self._proxies[caller] = (now, arguments[0], limits), None
            return None
        if not self._applier.may(number, OPERATION if verb == clients.LIST else READS_ALL):
            who = self._callers.names_of(number)[1] or "this key"
            return error_result(PERMISSION_DENIED, f"{who} may not see {_NEEDS[verb]}")
        if verb == clients.PATHS:
            answer: tuple[Any, ...] = (OK, self.paths.busiest(self._callers.recent(now)[1]))
        else:
            loads, users = self._loads(now)
            answer = (OK, node, loads[:MAX_CLIENTS], users, max(0, len(loads) - MAX_CLIENTS))
        packed: bytes = msgpack.packb(answer)
        return packed

    def _loads(self, now: float) -> tuple[list[ClientLoad], list[UserLoad]]:
        """Returns the load of each client and of each user. The connections of one program share a row."""
        callers = self._callers
        recent, seconds = callers.recent(now)
        waiting: Counter[Caller] = Counter()
        for _, frame in self._pending.all():
            waiting[frame.caller] += frame.remaining
        contenders = Counter(self._contenders())  # each counts as the watch that it replaces
        reports = self._reports(now)
        reporting = {proxy.connection for proxy in reports}
        rows: dict[tuple[str, str, Program, str], list[int]] = {}
        addresses: dict[tuple[str, str, Program, str], str] = {}
        users: dict[str, list[int]] = {}

        def add(user: str, key: str, who: Caller | Watcher, figures: list[int], is_listed: bool) -> None:
            add_counts(users, user, figures)
            if is_listed:
                row = user, key, who.program, "" if who.program.pid else who.address
                add_counts(rows, row, figures)
                addresses.setdefault(row, who.address)

        for caller, counts in recent.items():
            is_open = callers.is_open(caller.connection)
            if is_open or any(counts[:2]):
                figures = [int(is_open), *counts, waiting[caller], contenders[caller]]
                is_reported = caller.is_acting and caller.connection in reporting
                add(caller.user, caller.key, caller, figures, not is_reported)
        for watcher in self._applier.watchers:
            _, user, key = callers.names_of(watcher.key_number)
            add(user, key, watcher, [1, *[0] * (_FIGURES - 2), len(watcher.topics)], True)
        leases = {
            callers.names_of(number)[1]: count for number, count in self._applier.leases_by_user().items()
        }
        for user in leases:
            users.setdefault(user, [0] * _FIGURES)
        loads = [
            ClientLoad._make((*row[:2], *row[2], addresses[row], "", *_rates(figures, seconds)))
            for row, figures in rows.items()
        ]
        loads += [load._replace(via=proxy.address) for proxy, told in reports.items() for load in told[0]]
        totals = [
            UserLoad._make((name, *_rates(users[name], seconds), leases.get(name, 0))) for name in users
        ]
        return sorted(loads, key=busiest_first), sorted(totals, key=busiest_first)

    def _reports(self, now: float) -> dict[Caller, tuple[list[ClientLoad], list[Bound]]]:
        reports = {proxy: proxy.report for proxy in self._proxies if proxy.report}
        fresh = {proxy: told[1:] for proxy, told in reports.items() if now - told[0] <= REPORT_SECONDS}
        self._proxies = dict.fromkeys(fresh)
        return fresh

    # -- limits ----------------------------------------------------------------------------------------

    def note_reached(self, bound: Bound, now: float) -> None:
        """Remembers that a limit has held requests back, since usage may fall before the next status."""
        self._reached[bound.kind, bound.subject] = now, bound

    def reached(self, kind: str, used: int, most: int, now: float) -> Bound:
        """Records that a gateway limit is reached, and returns it with the tenant that uses most of it.

        A tenant is a user, or a connection without one. `kind` is also the name of the tenants' attribute
        that holds their usage.
        """
        at, bound = self._reached.get((kind, ""), (0.0, None))
        if bound is None or now - at >= 1.0:  # cache for a second: a flood causes many refusals
            tenant = max(self._callers.tenants(), key=lambda each: getattr(each, kind), default=Tenant())
            bound = Bound(kind, "", used, most, tenant.title, getattr(tenant, kind))
            self.note_reached(bound, now)
        return bound

    def nearly_full(self, now: float) -> list[Bound]:
        """Returns all limits that are nearly used up, the fullest first."""
        for kind, used, most in self._pending.usage():
            if is_nearly_full(used, most):
                self.reached(kind, used, most, now)
        self._reached = {key: each for key, each in self._reached.items() if now - each[0] <= PERIODS}
        found = [bound for _, bound in self._reached.values()] + self._applier.nearly_full()
        found += [
            each for _, told in self._reports(now).values() for each in told if is_nearly_full(*each[2:4])
        ]
        return sorted([*found, *self._crowds()], key=lambda bound: -bound.used / bound.most)

    def causes(self, now: float) -> Iterator[AlarmCause]:
        bounds = self.nearly_full(now)
        for kind in {bound.kind for bound in bounds}:
            texts = [bound.text() for bound in bounds if bound.kind == kind]
            yield AlarmCause("limit_near", kind, "; ".join(texts[:MAX_HOLDERS]))

    def _crowds(self) -> Iterable[Bound]:
        """Yields the connection limits that are nearly reached, each with its largest holder.

        Connections are grouped by user, or by machine if they have no user.
        """
        callers = self._callers
        of_clients, of_watchers = self._transport.connections(CLIENT_PORT), self._applier.port_watchers()
        most = self._transport.limits.client_connections
        if is_nearly_full(of_clients, most):
            own = (each for each in callers if not each.is_acting and callers.is_open(each.connection))
            yield _crowd("connections", of_clients, most, ((each.user, each.address) for each in own))
        if is_nearly_full(of_watchers, most):
            places = ((callers.names_of(each.key_number)[1], each.address) for each in self._applier.watchers)
            yield _crowd("watch_connections", of_watchers, most, places)

    # -- STATUS and METRICS ----------------------------------------------------------------------------

    def series(self, now: float) -> dict[str, Any]:
        callers = self._callers
        totals = dict(callers.totals)
        for caller in callers:
            if caller.received_bytes or caller.sent_bytes:
                callers.totals.setdefault(label := callers.label_of(caller.user), [0] * 5)
                add_counts(totals, label, caller.counts())
        watches: Counter[str] = Counter()
        for watcher in self._applier.watchers:
            callers.totals.setdefault(
                label := callers.label_of(callers.names_of(watcher.key_number)[1]), [0] * 5
            )
            watches[label] += len(watcher.topics)
        for caller, count in Counter(self._contenders()).items():
            watches[callers.label_of(caller.user)] += count
        return {
            "user_requests_total": {
                user: {"read": each[0], "write": each[1]} for user, each in totals.items()
            },
            "user_received_bytes_total": {user: each[2] for user, each in totals.items()},
            "user_sent_bytes_total": {user: each[3] for user, each in totals.items()},
            "user_refused_total": {user: each[4] for user, each in totals.items()},
            "user_watches": dict(watches),
            "limit_used_ratio": {
                each.kind: each.used / each.most for each in reversed(self.nearly_full(now))
            },
        }

    def sees_names(self, caller: Caller) -> bool:
        """Whether the caller may see user names: root, operators, and `assent http`, which serves metrics."""
        number = caller.key_number
        return number in (0, OBSERVER_NUMBER) or self._applier.may(number, OPERATION)


def without_names(told: Mapping[str, Any], user: str) -> dict[str, Any]:
    """Returns a status or the metrics without what only operators may see, such as other users' names."""
    shown = dict(told)
    for name in told.keys() & _USER_SERIES:
        shown[name] = {label: value for label, value in told[name].items() if label == user}
    if "nearly_full" in told:
        shown["nearly_full"] = []
    if "archives" in told:
        shown["archives"] = [("", *fields) for _, *fields in told["archives"]]
    if "alarms" in told:
        shown["alarms"] = [
            (name, subject, HIDDEN_ALARMS.get(name, text), since)
            for name, subject, text, since in told["alarms"]
        ]
    return shown


def _rates(figures: list[int], seconds: float) -> tuple[float, ...]:
    return figures[0], *(count / seconds for count in figures[1:6]), *figures[6:]


def _crowd(kind: str, used: int, most: int, places: Iterable[tuple[str, str]]) -> Bound:
    holders = Counter(
        f"the machine {address.rpartition(':')[0] or address}" if user in ("", NO_USER) else user
        for user, address in places
    )
    return Bound(kind, "", used, most, *(holders.most_common(1) or [("nobody", 0)])[0])
