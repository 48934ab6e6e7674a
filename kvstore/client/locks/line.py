"""The line for a lock or an election: a contender, and its two ways to wait.

May know: transactions, results and the lease of a contender; no socket, thread, clock or event loop. A
generator yields the steps one by one, and is sent their outcomes. The blocking or the asyncio client runs the
steps.

A contender's key is `<name>/<its lease in hexadecimal digits>`. The contender whose key has the lowest
create_revision holds the lock, and that number is its token. So each later holder has a higher token.
`contenders.py` tells these keys from others below the name.

Each contender waits only for the one right before it, so the end of one wakes one other. A contender that
wakes looks again, also for its own key, which it may have lost meanwhile.
"""

from collections.abc import Callable, Iterator
from contextlib import suppress
from operator import attrgetter
from typing import Any, Final, Protocol

from kvstore import protocol
from kvstore.base.codes import WAIT
from kvstore.client.engine.leasing.keepalive import BaseLease
from kvstore.client.engine.timeouts import MAX_LAG_SECONDS
from kvstore.client.errors import HeldByAnother, NotHeld, is_outage
from kvstore.client.locks.contenders import Span, contends, find_all
from kvstore.client.locks.contenders import contender_key as contender_key
from kvstore.client.locks.contenders import lock_of as lock_of
from kvstore.client.ops import kv
from kvstore.client.ops.call import Call, OldTurn, read_call
from kvstore.client.ops.txn import Compare, Operation, Tree, TxnResult, transaction_call
from kvstore.client.range_results import RangeResult
from kvstore.client.results import KeyValue
from kvstore.client.steps import AGAIN_SECONDS, FOREVER, Ask, Change, Finish, Sleep, Steps
from kvstore.errors import AssentError, Compacted, EmptyKey, LeaseNotFound, Overloaded, TooLarge
from kvstore.protocol.key_paths import below
from kvstore.protocol.locks import FOLDERS, GONE, HELD, MAX_WAIT_MS, WAITING, turn_body

_LONGEST_LEASE: Final = b"f" * 16
_MAX_COMPARED: Final = 16  # earlier contenders that one remembers; with more, each look reads the line
_LAPSED_SECONDS: Final = 1.0  # between two looks of a contender whose lease has yet to be renewed
_LONGEST_SECONDS: Final = MAX_WAIT_MS / 1000
_CANNOT_WAIT: Final = Overloaded, TooLarge, OldTurn


class KeptLease(Protocol):
    """What a contender needs of a Lease or an AsyncLease."""

    @property
    def id(self) -> int: ...

    def remaining(self) -> float: ...


def checked_name(name: str | bytes) -> bytes:
    """Returns the name without slashes at its end. Raises EmptyKey and TooLarge."""
    encoded = kv.to_bytes(name, "name").rstrip(b"/")
    if not encoded:
        raise EmptyKey("a lock or an election needs a name")
    kv.one_key(encoded + b"/" + _LONGEST_LEASE)
    return encoded


type ContenderMaker = Callable[[bytes, bytes, KeptLease, float], Contender]
"""Makes a contender from a name, a value, a lease and the client's timeout."""


class Contender:
    """A contender in the line, which waits by watches. Owned by its lock or leadership."""

    is_in_line = True  # it begins with join()
    is_patient = True  # it waits for others, and an outage does not end that
    is_counted = False  # a contender that its client has given up would pass for a companion
    is_ending = False  # its holder has asked the cluster to end it and its lease, so that is no loss
    has_ended = False  # and the cluster has done so
    is_exclusive = True  # another contender of its kind has to wait for it
    _most = 1  # how many of the earlier contenders it has to see

    def __init__(
        self, name: bytes, value: bytes, lease: KeptLease, timeout_seconds: float, rivals: bytes = b""
    ) -> None:
        """Waits for the earlier contenders for `rivals`, by default those for the same name."""
        self.key = contender_key(name, lease.id)
        self.token = 0  # until the key exists
        self.former: KeyValue | None = None  # its key, if that existed before the contender joined
        self._rivals = rivals or name
        self._value = value
        self._lease = lease
        self._timeout_seconds = timeout_seconds  # of the client
        self.revision = 0  # at which it was last seen
        self._begun: list[object] = []  # its claim, if that was sent ahead
        self._seen: TxnResult | None = None  # the look that came with the claim, until it is used
        self._before: list[KeyValue] = []  # the contenders before it at the last look, if they are few

    def first_calls(self) -> list[Call]:
        """Returns what can be sent right behind the grant of the lease."""
        return [transaction_call(self._claim(self._spans()))] if self.is_in_line else []

    def undo_call(self) -> Call:
        """Returns the write that takes back the first calls, whether they were applied or not."""
        return kv.delete_call(self.key, b"", False)

    def go_on(self, lease: KeptLease, begun: list[object]) -> None:
        """The lease is granted, and the first calls are on their way."""
        self._lease, self._begun = lease, begun

    def wait_for_turn(self, seconds_left: Callable[[], float]) -> Steps[None]:
        """Joins the line, and ends when no other contender is before this one.

        Raises HeldByAnother when no seconds are left, and NotHeld if its key was lost.
        """
        yield from self.join(seconds_left)
        yield from self._wait_by_watches(seconds_left)

    def _wait_by_watches(self, seconds_left: Callable[[], float]) -> Steps[None]:
        while True:
            seconds = seconds_left()
            ahead = self._who_is_ahead((yield from self._those_before(seconds)))
            if ahead is None:
                return
            seconds = seconds_left()
            if seconds <= 0:
                raise HeldByAnother(self._rivals)
            yield from self._await(ahead, seconds)

    def _await(self, change: Change, seconds_left: float, most_seconds: float = FOREVER) -> Steps[bool]:
        """Returns whether the change came. Waits no longer than the lease lasts, to notice a lost key."""
        try:
            has_come: bool = yield change._replace(
                timeout_seconds=self._watch_seconds(seconds_left),
                wait_seconds=min(seconds_left, most_seconds, self._lease_seconds()),
            )
        except AssentError as error:
            if not (self._outlasts_outage() and is_outage(error)):
                raise
            return False  # the next look waits for the cluster
        if has_come:
            self._before = []  # comparing them would fail, and make each hand-over dearer
        return has_come

    def join(self, seconds_left: Callable[[], float]) -> Steps[None]:
        """Puts the contender's key, which takes the last place. Raises NotHeld if the lease has ended."""
        try:
            claimed = yield from self._claimed(seconds_left)
        except LeaseNotFound:
            raise NotHeld(self.key) from None
        *pages, own = claimed.results
        self.former, self.revision = None if claimed.succeeded else own, claimed.revision
        if claimed.succeeded:  # every node would have to read the key back
            own = KeyValue(self.key, self._value, self.revision, self.revision, 1, self._lease.id)
        self.token, self._before = own.create_revision, []
        self._seen = claimed._replace(results=[own, *pages]) if pages else None

    def _claimed(self, seconds_left: Callable[[], float]) -> Steps[Any]:
        """A claim that was sent ahead may have overtaken its grant, or lacked time, so it is repeated."""
        if self._begun:
            with suppress(AssentError):
                return (yield Finish(self._begun.pop()))
        else:
            with suppress(TooLarge):  # other keys below the name
                call = transaction_call(self._claim(self._spans()))
                return (yield Ask(call, self._answer_seconds(seconds_left())))
        return (yield Ask(transaction_call(self._claim(())), self._answer_seconds(seconds_left())))

    def keep(self) -> Steps[None]:
        """Watches the key of the holder. Ends when the key is gone, or raises NotHeld.

        A key that somebody has put with another lease, or with none, is as good as gone: it contends no more.
        """
        while True:
            seconds = self._answer_seconds(FOREVER)
            if (yield Change(self.key, self.revision + 1, seconds, puts=True, lease=self._lease.id)):
                return
            with suppress(Overloaded):  # that says nothing about the lock
                self._check_own((yield Ask(transaction_call(self._look(())), self._answer_seconds(FOREVER))))

    def leave(self) -> Steps[None]:
        """The cleanup steps after the holder has released its key."""
        yield from ()

    def pass_up(self, seconds: float | None = None) -> Steps[None]:
        """The cleanup steps for a turn that has come, but that the program will not get."""
        yield from ()

    def _outlasts_outage(self) -> bool:
        return isinstance(self._lease, BaseLease) and self._lease._is_patient

    def _lease_seconds(self) -> float:
        """Returns how long its key is taken to last. Raises NotHeld if the lease is over."""
        seconds = max(self._lease.remaining(), _LAPSED_SECONDS if self._outlasts_outage() else 0.0)
        if seconds <= 0:
            raise NotHeld(self.key)
        return seconds

    def _answer_seconds(self, seconds_left: float) -> float:
        """Returns how long to wait for an answer. Raises NotHeld if the lease is over.

        That is as long as the lock may take, but at least the client's own timeout. Only a contender that
        waits goes on beyond its lease: one call spans the outage, so the session applies a write once.
        """
        seconds = min(self._lease_seconds(), max(seconds_left, self._timeout_seconds))
        return max(seconds, min(seconds_left, FOREVER)) if self._outlasts_outage() else seconds

    def _watch_seconds(self, seconds_left: float) -> float:
        """A contender whose watch does not begin has to look again, or it would hold up those behind it."""
        if self._outlasts_outage():
            return min(seconds_left, self._lease_seconds())
        return self._answer_seconds(seconds_left)

    def _claim(self, spans: tuple[Span, ...]) -> Tree:
        """The transaction that looks at the line and joins it. If it is repeated, it finds its own key."""
        get = Operation.get(self.key)
        put = Operation.put(self.key, self._value, lease=self._lease.id)
        return Tree((Compare.is_absent(self.key),), (*self._last_before(spans), put), (get,))

    def _spans(self) -> tuple[Span, ...]:
        """The ranges in which the contenders are that this one has to wait for."""
        return (below(self._rivals),)

    def _look(self, spans: tuple[Span, ...]) -> Tree:
        """The transaction that reads its own key and those right before it, as of one revision."""
        return Tree((), (Operation.get(self.key), *self._last_before(spans)))

    def _last_before(self, spans: tuple[Span, ...]) -> Iterator[Operation]:
        return (
            Operation.range(
                *span,
                limit=self._most,
                keys_only=True,
                sort_by="create",
                descending=True,
                max_create_revision=max(0, self.token - 1),
            )
            for span in spans
        )

    def _those_before(self, seconds_left: float) -> Steps[list[KeyValue]]:
        """Returns the contenders right before this one as of `revision`, the latest first. Raises NotHeld if
        its own key is gone.

        One request is enough, unless other keys are among them. A node reads and sorts the whole line to
        find them. So the request first compares the contenders of the last look: nobody can join before this
        one, and while they are unchanged they are still the answer.
        """
        while True:
            seen: Any
            seen, self._seen = self._seen, None
            known, self._before = self._before, []
            try:
                if seen is None:
                    look = self._look(self._spans())
                    if known:
                        same = (Compare.mod_revision(each.key, "=", each.mod_revision) for each in known)
                        look = Tree(tuple(same), self._look(()).operations, look.operations)
                    seen = yield Ask(transaction_call(look), self._answer_seconds(seconds_left))
                    if known and seen.succeeded:
                        self._check_own(seen)
                        self._before = known
                        return known
            except TooLarge:  # the values of other keys
                seen = yield Ask(transaction_call(self._look(())), self._answer_seconds(seconds_left))
            self._check_own(seen)
            pages: list[RangeResult] = seen.results[1:]
            if not pages or any(map(self._hides_contenders, pages)):
                try:
                    pages = [(yield from self._find_all(seconds_left))]
                except Compacted:
                    continue
                self._check_own(seen)  # its lease may be over by now
            found = (item for page in pages for item in page.items if item.create_revision < self.token)
            before = [item for item in found if contends(self._rivals, item)]
            before = sorted(before, key=attrgetter("create_revision"), reverse=True)[: self._most]
            self._before = before if len(before) <= _MAX_COMPARED else []
            return before

    def _hides_contenders(self, page: RangeResult) -> bool:
        return page.more and sum(contends(self._rivals, item) for item in page.items) < self._most

    def _find_all(self, seconds_left: float) -> Steps[RangeResult]:
        return find_all(
            self._rivals,
            self._answer_seconds(seconds_left),
            revision=self.revision,
            spans=self._spans(),
            keys_only=True,
        )

    def _check_own(self, seen: TxnResult) -> None:
        """Takes a result that begins with the contender's own key. Raises NotHeld if that is gone."""
        own = seen.results[0]
        as_put = self.token, self._lease.id
        is_there = isinstance(own, KeyValue) and (own.create_revision, own.lease) == as_put
        # If this process was stopped since the answer, another contender may be first now.
        if not is_there or not (self._lease.remaining() > 0 or self._outlasts_outage()):
            raise NotHeld(self.key)
        self.revision = seen.revision

    def _who_is_ahead(self, before: list[KeyValue]) -> Change | None:
        """Returns a step that waits for the predecessor to leave, or None if there is none."""
        return Change(before[0].key, self.revision + 1) if before else None


class Turn(Contender):
    """The contender of a lock, a leader, a reader or a writer, for which the node waits.

    It joins the line, and asks once when its turn comes. It asks the leader, because a follower may lag.
    At a leader that has no room, it waits by watches, as any other. A holder always watches its key.
    """

    _detail = 0  # of the last answer

    def wait_for_turn(self, seconds_left: Callable[[], float]) -> Steps[None]:
        yield from self.join(seconds_left)
        seen: Any
        seen, self._seen = self._seen, None
        if seen is not None and not any(page.count for page in seen.results[1:]):
            self._check_own(seen)
            return
        try:
            while (seconds := seconds_left()) > 0:
                if (yield from self._ask(seconds)) == HELD:
                    self._lease_seconds()  # if this process was stopped since, another may be first now
                    return
        except _CANNOT_WAIT:
            pass
        yield from self._wait_by_watches(seconds_left)  # at the deadline or the turn, this is one look

    def _ask(self, seconds_left: float) -> Steps[int]:
        """Returns WAITING also if no answer came. Raises NotHeld if the key is gone."""
        wait_seconds = min(seconds_left, self._lease_seconds(), _LONGEST_SECONDS)
        body = self._question(1 + int(wait_seconds * 1000))
        late_seconds = max(self._timeout_seconds, MAX_LAG_SECONDS)  # the answer may take that long to come
        call = read_call(body, _decode, WAIT)
        call.is_paced = True
        try:
            revision, state, self._detail = yield Ask(call, min(seconds_left, wait_seconds + late_seconds))
        except AssentError as error:
            if isinstance(error, _CANNOT_WAIT) or not is_outage(error):
                raise
            self._lease_seconds()
            return WAITING
        if state == GONE:
            raise NotHeld(self.key)
        self.revision = revision
        return int(state)

    def _question(self, wait_ms: int) -> bytes:
        folder = FOLDERS.index(self.key.rpartition(b"/")[0][len(self._rivals) :])
        return turn_body(self._rivals, folder, self._lease.id, self.token, wait_ms)

    def _ask_for_place(self, seconds_left: float) -> Steps[int]:
        """As _ask(), for a slot or a job. Nobody waits for these by watches."""
        try:
            return (yield from self._ask(seconds_left))
        except OldTurn:
            pass
        except Overloaded:
            yield Sleep(min(AGAIN_SECONDS, seconds_left))
        return WAITING

    def _claim(self, spans: tuple[Span, ...]) -> Tree:
        """It only counts the keys before it, which costs the same for any number. None: the lock is free."""
        counts = (Operation.range(*span, count_only=True) for span in spans)
        put = Operation.put(self.key, self._value, lease=self._lease.id)
        return Tree((Compare.is_absent(self.key),), (*counts, put), (Operation.get(self.key),))


def _decode(result: list[Any]) -> tuple[int, int, int]:
    if len(result) < 3 or not all(map(protocol.is_integer, result[1:4])):
        raise protocol.MalformedFrame("the result of TURN is [code, revision, state]")
    return result[1], result[2], sum(result[3:4])


def proclamation(key: bytes, token: int, value: str | bytes) -> Tree:
    """The transaction that gives the leader another value. It changes nothing if that contender no longer
    leads."""
    return Tree((Compare.is_held(key, token),), (Operation.put(key, value, ignore_lease=True),))
