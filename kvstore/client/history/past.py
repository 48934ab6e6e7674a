"""Reads of the past: the revision of a time, and keys as they were.

May know: calls, steps and pages. A read goes to the store's own history first, and then to the kept paths.
"""

from collections.abc import Callable, Iterable
from contextlib import suppress
from datetime import datetime
from typing import Any, NamedTuple

from kvstore.client import both
from kvstore.client.arguments import Seconds
from kvstore.client.both import AnyClient, Commands, Run
from kvstore.client.history.spans import Keys, When, keys_of, milliseconds
from kvstore.client.history.stamps import read_steps
from kvstore.client.history_results import KeyChange, change_of, fields, time_of
from kvstore.client.ops import kv, tree
from kvstore.client.ops.call import Call, read_call
from kvstore.client.ops.paging import Pager
from kvstore.client.ops.paths import check, checked
from kvstore.client.range_results import ChildrenResult, RangeResult
from kvstore.client.results import KeyValue
from kvstore.client.steps import Steps
from kvstore.errors import Compacted, PermissionDenied
from kvstore.protocol import history
from kvstore.protocol.key_paths import is_at_or_below
from kvstore.protocol.recipes import IDLE_LEASES


class Moment(NamedTuple):
    found: int
    floor: int
    oldest: datetime | None


def moment_steps(keys: Keys, time_ms: int) -> Steps[Moment]:
    return read_steps(history.moment_body(keys.path, time_ms), _decode_moment)


def _decode_moment(result: list[Any]) -> Moment:
    found, floor, oldest_ms = fields(result, int, int, int, int, int)[2:]
    return Moment(found, floor, time_of(oldest_ms) if oldest_ms else None)


def revision_steps(keys: Keys, when: When) -> Steps[int]:
    if not isinstance(when, datetime):
        return when
    found, floor, oldest = yield from moment_steps(keys, milliseconds(when))
    if found:
        return found
    if oldest is None:
        reason = "the cluster has recorded no times yet: it begins once the leader has heard from all members"
        raise Compacted(reason, floor)
    shown = oldest.isoformat(timespec="milliseconds")
    raise Compacted(f"the history of {keys} does not go back that far: it begins at {shown}", floor)


def read_past(call: Call) -> Steps[Any]:
    """Makes a read, and repeats it in the kept paths if its revision is compacted."""
    body, decode = call.body, call.decode  # a call that was made is used up
    try:
        return (yield call)
    except Compacted:
        return (yield read_call(history.from_kept(body), decode))


def records_steps(
    keys: Keys, revision: int, *, limit: int = 0, keys_only: bool = False
) -> Steps[list[KeyValue]]:
    """Reads all the keys as of one revision. 0 means now."""
    pager = Pager(keys.spans, "linearizable", limit=limit, revision=revision, keys_only=keys_only)
    records: list[KeyValue] = []
    while (call := pager.next_call()) is not None:
        try:
            page: RangeResult = yield from read_past(call)
        except PermissionDenied as refusal:
            pager.skip(refusal)
            continue
        pager.took(page)
        records += page.items
    return records


def differences(earlier: Iterable[KeyValue], later: Iterable[KeyValue]) -> list[KeyChange]:
    before, after = {each.key: each for each in earlier}, {each.key: each for each in later}
    keys = sorted(key for key in before | after if not is_same(before.get(key), after.get(key)))
    return [change_of(key, before.get(key), after.get(key)) for key in keys]


def is_same(one: KeyValue | None, other: KeyValue | None) -> bool:
    """Whether both are absent, or are known to have the same value and holder."""
    if one is None or other is None:
        return one is other
    if history.is_purged(one) or history.is_purged(other):
        return one.mod_revision == other.mod_revision
    return one.value == other.value and holder_of(one) == holder_of(other)


def holder_of(record: KeyValue) -> int:
    """Returns the key's lease, or 0 for a lease of nobody, which only removes an idle rate limit or mark."""
    return 0 if record.lease in IDLE_LEASES else record.lease


class Past(Commands[AnyClient]):
    """The keys as of one `revision`, to be read only. A read raises Compacted if they are no longer known."""

    def __init__(
        self,
        run: Run,
        revision: int,
        path: bytes = b"",
        bare: Callable[[str | bytes], bytes] = lambda _: b"",
    ) -> None:
        super().__init__(run)
        self.revision = revision
        self._bare = bare
        self._path = path  # the revision stands for the time that was asked for only in this tree

    @both.coroutine
    def get(self, key: str | bytes, *, timeout_seconds: Seconds | None = None) -> KeyValue | None:
        """Returns the key, or None if it did not exist."""
        call = kv.get_call(self._inside(key, "key").name, "linearizable", self.revision)
        steps: Steps[KeyValue | None] = read_past(call)
        return self._carry_out(steps, timeout_seconds)

    @both.coroutine
    def children(
        self,
        path: str | bytes,
        *,
        limit: int = 0,
        start_after: str | bytes = b"",
        timeout_seconds: Seconds | None = None,
    ) -> ChildrenResult:
        """Returns the names directly below a path, as client.children()."""
        name = self._inside(path, "tree").name
        call = tree.children_call(name, "linearizable", limit, start_after, self.revision)
        steps: Steps[ChildrenResult] = read_past(call)
        return self._carry_out(checked(self._spelling_steps(path), steps), timeout_seconds)

    @both.coroutine
    def walk(
        self,
        path: str | bytes,
        *,
        limit: int = 0,
        keys_only: bool = False,
        timeout_seconds: Seconds | None = None,
    ) -> list[KeyValue]:
        """Returns a list of the key of the path, if it existed, and all keys below it."""
        steps = records_steps(self._inside(path, "tree"), self.revision, limit=limit, keys_only=keys_only)
        return self._carry_out(checked(self._spelling_steps(path), steps), timeout_seconds)

    @both.coroutine
    def prefix(
        self,
        prefix: str | bytes,
        *,
        limit: int = 0,
        keys_only: bool = False,
        timeout_seconds: Seconds | None = None,
    ) -> list[KeyValue]:
        """Returns a list of all keys that began with `prefix`."""
        steps = records_steps(self._inside(prefix, "prefix"), self.revision, limit=limit, keys_only=keys_only)
        return self._carry_out(steps, timeout_seconds)

    def _spelling_steps(self, path: str | bytes) -> Steps[None]:
        with suppress(Compacted):  # no kept path has keys without the first slash
            yield from check(self._bare(path), revision=self.revision)

    def _inside(self, path: str | bytes, match: Any) -> Keys:
        keys = keys_of(path, match)
        if self._path and not is_at_or_below(keys.path, self._path):
            raise ValueError(f"{keys} is outside {Keys(self._path, 'tree')}, the path that as_of() was given")
        return keys
