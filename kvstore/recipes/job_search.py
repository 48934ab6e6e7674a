"""Finds queues and schedules among the keys that a user may read.

May know: steps, rights, and the keys of queues and schedules. Nothing registers those, so a search passes the
names of all keys, except for the jobs of a long queue. It goes page by page, so its owner can set the pace.
"""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

from kvstore.base.codes import ADMINISTERS, MAX_BOUND_BYTES, MAX_KEY_BYTES, READS, TREE
from kvstore.client import Right, UserList
from kvstore.client.history.job_keys import STATE, is_state
from kvstore.client.logger import client_log
from kvstore.client.ops import kv
from kvstore.client.ops.txn import Operation
from kvstore.client.ops.users import users_call
from kvstore.client.range_results import RangeResult
from kvstore.client.results import KeyValue
from kvstore.client.steps import Steps
from kvstore.errors import PermissionDenied, TooLarge
from kvstore.protocol.recipes import JOB_KEY_BYTES, QueueNames, span
from kvstore.recipes.queue_counts import end_of_priority
from kvstore.recipes.recipe_base import commit

PAGE_NAMES: Final = 4000  # a node answers as many in one step, without a look at deleted keys
SKIM_NAMES: Final = 250
_BATCH_KEYS: Final = 64  # a transaction has up to two reads for each

type Span = tuple[bytes, bytes]

_ALL: Final = b"\0", b"\xff" * MAX_BOUND_BYTES
_PATHS: Final = span(b"/")


class Scope(NamedTuple):
    """The ranges to search: in order, and with a gap between any two.

    If it `lacks_inherited`, the user has rights of other users, whose paths only an admin can list.
    """

    spans: tuple[Span, ...]
    lacks_inherited: bool = False
    users_revision: int = -1  # as of which the cluster was asked for it

    def has(self, path: bytes) -> bool:
        """Tells whether it has all keys below a path."""
        first, last = span(path + b"/")
        return any(start <= first and last <= end for start, end in self.spans)

    def caveat(self, *, of_paths: bool = False) -> str:
        """Says what a search leaves out. `of_paths`: keys without a first slash do not matter."""
        if self.spans == (_ALL,) or (of_paths and self.has(b"")):
            return ""
        if self.lacks_inherited:
            return "the paths that you have from other users may not have been searched: name one of them"
        return "only the keys that you may read were searched"


EVERYWHERE: Final = Scope((_ALL,))


def below(path: bytes) -> Scope:
    return Scope((kv.key_prefix(path.rstrip(b"/") + b"/"),))


def scope_of(rights: Iterable[Right], more: Iterable[Span] = ()) -> Scope:
    """Returns what these rights let a user read, and `more`."""
    spans = [*more]
    for right in rights:
        if right.allows & ADMINISTERS:
            return EVERYWHERE
        if right.allows & READS and right.scope == TREE:
            spans.append(span(right.key + b"/"))
        elif right.allows & READS and right.range_end:
            spans.append((right.key, _ALL[1] if right.range_end == b"\0" else right.range_end))
    merged: list[Span] = []
    for start, end in sorted(spans):
        if merged and start <= merged[-1][1]:
            merged[-1] = merged[-1][0], max(end, merged[-1][1])
        else:
            merged.append((start, end))
    return Scope(tuple(merged))


def own_scope(user: str, former: Scope = EVERYWHERE) -> Steps[Scope]:
    """Asks what the client's own user may read. Each refusal is a line in the audit log, so it returns the
    `former` answer while no user has changed."""
    if user in ("", "root"):
        return EVERYWHERE
    found: UserList = yield users_call(user, "linearizable")
    if found.users_revision == former.users_revision:
        return former
    rights = [right for each in found.users for right in each.rights]
    scope = scope_of(rights)
    if scope != EVERYWHERE and any(each.includes for each in found.users):
        scope = scope_of(rights, (yield from _usual_spans()))
        scope = scope._replace(lacks_inherited=not scope.has(b""))
    return scope._replace(users_revision=found.users_revision)


def _usual_spans() -> Steps[list[Span]]:
    """A user may not read the users whose rights it has. So it tries the widest and the usual ranges."""
    for each in (_ALL, _PATHS, span(b"/jobs/")):
        with suppress(PermissionDenied):
            yield kv.range_call(each, "linearizable", count_only=True)
            return [each]
    return []


class Search:
    """One pass over a scope. It may miss what is created meanwhile, and a name within a queue's jobs.

    If it `skims`, it leaves out the rest of each crowded folder, such as one of results or sessions.
    """

    def __init__(self, scope: Scope, *, for_schedules: bool = True, skims: bool = False) -> None:
        self._skims = skims
        self._scope = scope
        self._for_schedules = for_schedules
        # Without any right, the node's refusal says so. An empty result would pass for an answer.
        self._left = [*(scope.spans or [_PATHS])]
        self.queues: set[bytes] = set()  # with a job
        self.awaited: set[bytes] = set()  # queues with a waiting worker
        self.schedules: set[bytes] = set()

    @property
    def is_done(self) -> bool:
        return not self._left

    def step(self) -> Steps[None]:
        """Reads the next page. After an error, the next step reads that page again."""
        start, end = self._left[0]
        limit = SKIM_NAMES if self._skims else PAGE_NAMES
        page: RangeResult = yield kv.range_call((start, end), "linearizable", limit=limit, keys_only=True)
        self.queues |= self._owners({_queue_of(item.key) for item in page.items if b"/jobs" in item.key})
        self.awaited |= self._owners({_awaited_by(item) for item in page.items if b"/takers/" in item.key})
        if self._for_schedules:
            keys = [item.key for item in page.items if item.key.endswith(STATE)]
            keys = [key for key in keys if key.startswith(b"/") and key != STATE and self._scope.has(key)]
            self.schedules.update((yield from in_batches(_schedules_of, keys)))
        start = _after(page.items[-1].key) if page.more else end
        if self._skims and page.more:
            start = max(start, _after_crowd([item.key for item in page.items[limit // 2 :]]))
        self._left[:1] = [(start, end)] if start < end else []

    def _owners(self, names: set[bytes]) -> set[bytes]:
        """The dead jobs are a queue, too, but count for the queue in which they died."""
        pairs = ((name, name.removesuffix(b"/dead")) for name in names if name and self._scope.has(name))
        owners = {owner if owner and self._scope.has(owner) else name for name, owner in pairs}
        return {name for name in owners if len(name) + JOB_KEY_BYTES <= MAX_KEY_BYTES}


def _queue_of(key: bytes) -> bytes:
    """Returns the name of the queue of which this key is a job. Empty: it is no job."""
    name = key.rpartition(b"/")[0].rpartition(b"/")[0]
    queue = QueueNames(name)
    return name if queue.is_job(key) or queue.is_delayed(key) else b""


def _awaited_by(record: KeyValue) -> bytes:
    """Returns the name of the queue in whose line this key is a worker's place. Empty: it is none."""
    name = record.key.rpartition(b"/takers/")[0]
    return name if record.lease and record.key == QueueNames(name).place(record.lease) else b""


def _after(key: bytes) -> bytes:
    """Returns where the search goes on. After a job, it leaps over those that follow."""
    if not (name := _queue_of(key)):
        return key + b"\0"
    queue = QueueNames(name)
    return end_of_priority(queue, key) if queue.is_job(key) else queue.later + b":"


def _after_crowd(keys: list[bytes]) -> bytes:
    """Returns the key after the deepest folder that has all these keys, or nothing if it must be read on."""
    folder = keys[0].rpartition(b"/")[0] if keys else b""
    while folder and not keys[-1].startswith(folder + b"/"):
        folder = folder.rpartition(b"/")[0]
    has_queues = any(name.startswith(folder) for name in map(_queue_of, keys) if name)
    return span(folder + b"/")[1] if folder and not has_queues else b""


def _schedules_of(keys: Sequence[bytes]) -> Steps[list[bytes]]:
    """Other programs have keys that are called `schedule`, too."""
    found: list[Any] = (yield from commit((), tuple(map(Operation.get, keys)))).results
    return [record.key.removesuffix(STATE) for record in found if is_state(record)]


def in_batches[Item](
    read: Callable[[Sequence[bytes]], Steps[list[Item]]], keys: Sequence[bytes]
) -> Steps[list[Item]]:
    """Reads many schedules at a time. One that is too large, or has too long a name, must not hide others."""
    found: list[Item] = []
    left = [keys[at : at + _BATCH_KEYS] for at in range(0, len(keys), _BATCH_KEYS)]
    while left:
        some = left.pop(0)
        try:
            found += yield from read(some)
        except TooLarge as error:
            if half := len(some) // 2:
                left[:0] = some[:half], some[half:]
            else:
                client_log().warning("event=job_unreadable key=%r error=%r", some[0], error)
    return found
