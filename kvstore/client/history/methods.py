"""`History`: each method of `client.history`, with its documentation and the checks of its arguments.

May know: the steps of this folder. A method checks its arguments at once and returns steps, which
`@both.steps` has carried out with the method's `timeout_seconds`.
"""

from collections.abc import Callable, Iterable
from datetime import datetime, timedelta
from math import ceil
from typing import Any

from kvstore.base.codes import KEEP_HISTORY, MAX_TTL_SECONDS
from kvstore.client import both
from kvstore.client.arguments import Seconds, to_seconds, wrong
from kvstore.client.both import AnyClient, Commands, Run
from kvstore.client.history import undo
from kvstore.client.history.difference import diff_steps
from kvstore.client.history.log import after, log_steps, spelling_steps
from kvstore.client.history.past import Past, revision_steps
from kvstore.client.history.purge import purge_steps
from kvstore.client.history.spans import Keys, Match, When, check_when, keys_of
from kvstore.client.history.stamps import read_steps, stamps_steps
from kvstore.client.history_results import (
    Applied,
    KeptPath,
    KeyChange,
    Log,
    PendingBounds,
    Plan,
    Purged,
    Stamp,
    fields,
    time_of,
)
from kvstore.client.ops import kv
from kvstore.client.ops.messages import check_message
from kvstore.client.ops.paths import check, checked
from kvstore.client.ops.tree import tree_path
from kvstore.client.ops.upgrades import write_steps
from kvstore.client.ops.upkeep import keep_later_steps, set_time_steps
from kvstore.client.results import Event, KeyValue
from kvstore.client.steps import Steps
from kvstore.protocol import history, is_integer


class History(Commands[AnyClient]):
    """Who changed what and when, the keys as they were, and undo.

    A moment is a revision, or a datetime with a time zone. A `path` stands for its own key and all below it.
    With `match="key"` it is exactly one key, and with `match="prefix"` all keys that begin with it. A method
    may take several requests, and each may take `timeout_seconds`.
    """

    def __init__(self, run: Run, bare: Callable[[str | bytes], bytes]) -> None:
        super().__init__(run)
        self._bare = bare

    def _in_path[Result](self, path: str | bytes, match: Match, steps: Steps[Result]) -> Steps[Result]:
        """Checks a path that lacks its first slash before these steps."""
        bare = self._bare(path) if match == "tree" else b""
        return checked(check(bare), steps)

    def _in_past[Result](
        self, path: str | bytes, match: Match, since: When | None, steps: Steps[Result]
    ) -> Steps[Result]:
        """Also checks the path's spelling against the keys that were deleted from `since` on."""
        bare = self._bare(path) if match == "tree" else b""
        return checked(check(bare), checked(spelling_steps(bare, since), steps))

    # -- looking -----------------------------------------------------------------------------------------

    @both.steps
    def log(
        self,
        path: str | bytes = "/",
        *,
        match: Match = "tree",
        since: When | None = None,
        until: When | None = None,
        user: str | None = None,
        limit: int = 100,
        values: bool = True,
        timeout_seconds: Seconds | None = None,
    ) -> Steps[Log]:
        """Returns the last `limit` revisions that changed a path, the newest first. A `limit` of 0 is none.

        Deleted keys are included, and so are the moments `since` and `until`. `user` selects an author: a
        user, "user/key", or the name of a client. Without `values`, all values are empty.
        """
        for name, when in (("since", since), ("until", until)):
            if when is not None:
                check_when(name, when)
        if not isinstance(user, str | None):
            raise TypeError(wrong("user", user, "str"))
        kv.check_limit(limit)
        steps = log_steps(keys_of(path, match), since, until, user or "", limit, values=values)
        return self._in_past(path, match, since, steps)

    @both.steps
    def revision_at(
        self,
        time: datetime,
        path: str | bytes = "/",
        *,
        match: Match = "tree",
        timeout_seconds: Seconds | None = None,
    ) -> Steps[int]:
        """Returns a revision at which the path was as at that time. Raises Compacted if that is not known."""
        if not isinstance(time, datetime):
            raise TypeError(wrong("time", time, "a datetime with a time zone"))
        check_when("time", time)
        return self._in_past(path, match, time, revision_steps(keys_of(path, match), time))

    @both.steps
    def as_of(
        self,
        when: When,
        path: str | bytes = "/",
        *,
        match: Match = "tree",
        timeout_seconds: Seconds | None = None,
    ) -> Steps[Past[AnyClient]]:
        """Returns a view of the path as it was, with get(), children(), walk() and prefix()."""
        check_when("when", when)
        return self._in_past(path, match, after(when), self._view_steps(keys_of(path, match), when))

    def _view_steps(self, keys: Keys, when: When) -> Steps[Any]:
        revision = yield from revision_steps(keys, when)
        return Past(self._carry_out, revision, keys.path if isinstance(when, datetime) else b"", self._bare)

    @both.steps
    def diff(
        self,
        path: str | bytes,
        start: When,
        end: When | None = None,
        *,
        match: Match = "tree",
        timeout_seconds: Seconds | None = None,
    ) -> Steps[list[KeyChange]]:
        """Returns the keys that were created, deleted or got another value or lease from `start` to `end`.

        Without `end`, they are compared with the present.
        """
        check_when("start", start)
        if end is not None:
            check_when("end", end)
        return self._in_past(path, match, after(start), diff_steps(keys_of(path, match), start, end))

    @both.steps
    def stamps(
        self, records: Iterable[KeyValue | Event], *, timeout_seconds: Seconds | None = None
    ) -> Steps[list[Stamp | None]]:
        """Returns the stamp of each record or event, in their order, or None where none is known."""
        versions = []
        for record in records:
            if not isinstance(record, KeyValue | Event):
                raise TypeError(wrong("records", record, "KeyValue or Event objects"))
            versions.append((record.key, record.mod_revision))
        return stamps_steps(versions)

    # -- taking back -------------------------------------------------------------------------------------

    @both.steps
    def plan_undo(
        self,
        revision: int,
        *,
        force: bool = False,
        jobs: bool = False,
        per_key: bool = False,
        timeout_seconds: Seconds | None = None,
    ) -> Steps[Plan]:
        """Returns the writes that take one change back. Keys that were changed since need `force`.

        If the revision is a piece of a larger command, the plan covers all pieces, or Compacted is raised.
        It skips a list whose items would mix. With `per_key` it skips none, and still keeps newer values.

        Every plan leaves counters and the state of schedules and queues alone, unless `jobs` is true: numbers
        and jobs would be repeated or lost. Without it, an undo still takes back the last addition, and queued
        jobs that were put, or deleted by hand.
        The round of a double barrier counts as such a state.
        """
        return _undo_plan(revision, force, jobs, per_key)

    @both.steps
    def plan_revert(
        self,
        path: str | bytes,
        when: When,
        *,
        match: Match = "tree",
        jobs: bool = False,
        timeout_seconds: Seconds | None = None,
    ) -> Steps[Plan]:
        """Returns the writes that make a path as it was, whoever has changed it since."""
        check_when("when", when)
        steps = undo.revert_plan_steps(keys_of(path, match), when, jobs=jobs)
        return self._in_past(path, match, after(when), steps)

    @both.steps
    def plan_restore(
        self,
        path: str | bytes,
        records: Iterable[KeyValue],
        *,
        match: Match = "tree",
        jobs: bool = False,
        timeout_seconds: Seconds | None = None,
    ) -> Steps[Plan]:
        """Returns the writes that leave exactly these records in a path. Records outside it do not count."""
        steps = undo.restore_plan_steps(keys_of(path, match), records, jobs=jobs)
        return self._in_path(path, match, steps)

    @both.steps
    def plan_rest(
        self, plan: Plan, *, force: bool = False, timeout_seconds: Seconds | None = None
    ) -> Steps[Plan]:
        """Returns what is left to do of a plan, and needs no history for that.

        Keys that somebody has changed since the plan was made need `force`.
        """
        return undo.rest_plan_steps(_checked(plan), force=force)

    @both.steps
    def check(self, plan: Plan, *, timeout_seconds: Seconds | None = None) -> Steps[Plan]:
        """Returns the plan, or raises PermissionDenied or QuotaExceeded as apply() would. Changes nothing.

        It knows only the quotas that quotas.list() shows to this client.
        """
        return undo.check_steps(_checked(plan))

    @both.steps
    def apply(
        self, plan: Plan, *, message: str | None = None, timeout_seconds: Seconds | None = None
    ) -> Steps[Applied]:
        """Carries out a plan, and skips each key that has changed after the plan was made.

        More than 2700 keys or 1.4 MB take several revisions. Such a plan is checked first, and the nodes keep
        its history until it is done. After an error, what was written stays written: apply the same plan
        again, which writes no key twice, or repeat undo() or revert().
        """
        check_message(_checked(plan).message if message is None else message)
        return undo.apply_steps(plan, message)

    @both.steps
    def undo(
        self,
        revision: int,
        *,
        force: bool = False,
        jobs: bool = False,
        per_key: bool = False,
        message: str | None = None,
        timeout_seconds: Seconds | None = None,
    ) -> Steps[Applied]:
        """Takes one change back: plan_undo(), and then apply()."""
        check_message(message or "")
        return _applied(_undo_plan(revision, force, jobs, per_key), message)

    @both.steps
    def revert(
        self,
        path: str | bytes,
        when: When,
        *,
        match: Match = "tree",
        jobs: bool = False,
        message: str | None = None,
        timeout_seconds: Seconds | None = None,
    ) -> Steps[Applied]:
        """Makes a path as it was: plan_revert(), and then apply()."""
        check_when("when", when)
        check_message(message or "")
        steps = _applied(undo.revert_plan_steps(keys_of(path, match), when, jobs=jobs), message)
        return self._in_past(path, match, after(when), steps)

    # -- kept paths --------------------------------------------------------------------------------------

    @both.steps
    def keep(
        self,
        path: str | bytes,
        seconds: Seconds,
        *,
        max_bytes: int | None = None,
        after_seconds: Seconds = 0,
        timeout_seconds: Seconds | None = None,
    ) -> Steps[bool]:
        """Keeps each change of a path from now on for so long, whatever is compacted. It needs `operate`.

        At `max_bytes`, which is 64 MiB unless it was set, the oldest changes go. Lower bounds take effect
        `after_seconds`, unless another call replaces them. Returns whether the path was kept before.
        """
        seconds = to_seconds("seconds", seconds)
        if not 0 < seconds <= MAX_TTL_SECONDS:
            expected = f"more than 0 and at most {MAX_TTL_SECONDS}. release() ends the keeping"
            raise ValueError(wrong("seconds", seconds, expected))
        if max_bytes is not None and not (is_integer(max_bytes) and max_bytes):
            raise ValueError(wrong("max_bytes", max_bytes, "a whole number from 1 on"))
        steps = _keep_steps(tree_path(path), ceil(seconds), max_bytes or 0, after_seconds)
        return self._in_path(path, "tree", steps)

    @both.steps
    def release(
        self, path: str | bytes, *, after_seconds: Seconds = 0, timeout_seconds: Seconds | None = None
    ) -> Steps[bool]:
        """Ends the keeping of a path and drops its record, `after_seconds`. Returns whether it was kept."""
        return _keep_steps(tree_path(path), 0, 0, after_seconds)

    @both.steps
    def kept(self, *, timeout_seconds: Seconds | None = None) -> Steps[list[KeptPath]]:
        """Returns the paths that keep their history."""
        return read_steps(history.kept_paths_body(), _decode_kept)

    @both.steps
    def purge(
        self, key: str | bytes, *, recursive: bool = False, timeout_seconds: Seconds | None = None
    ) -> Steps[Purged]:
        """Drops all values of a key but its current one, for good. It needs `operate`.

        It compacts the whole store as far as that takes. Backups and the nodes' files are not rewritten.
        `recursive` also purges the keys below it, which the user must be allowed to read. Without it, a purge
        that finds earlier values only below the key raises BadRequest.
        """
        return purge_steps(kv.one_key(key)[0], recursive=recursive)

    @both.steps
    def set_time(self, *, timeout_seconds: Seconds | None = None) -> Steps[timedelta]:
        """Sets the history's time back to the cluster's clock, after a clock was ahead. It needs `operate`.

        No stamp is rewritten. Returns how far the time went back.
        """
        return _set_time_steps()


def _checked(plan: Plan) -> Plan:
    if not isinstance(plan, Plan):
        raise TypeError(wrong("plan", plan, "a Plan"))
    return plan


def _undo_plan(revision: int, force: bool, jobs: bool, per_key: bool) -> Steps[Plan]:
    if not (is_integer(revision) and revision):
        raise ValueError(wrong("revision", revision, "a whole number from 1 on"))
    return undo.undo_plan_steps(revision, force=force, jobs=jobs, per_key=per_key)


def _applied(planning: Steps[Plan], message: str | None) -> Steps[Applied]:
    return (yield from undo.apply_steps((yield from planning), message))


def _set_time_steps() -> Steps[timedelta]:
    before_ms, after_ms = yield from set_time_steps()
    return timedelta(milliseconds=max(0, before_ms - after_ms))


def _keep_steps(path: bytes, seconds: int, max_bytes: int, after: Seconds) -> Steps[bool]:
    after_seconds: Any = after if isinstance(after, int | float) else ceil(to_seconds("after_seconds", after))
    if not (is_integer(after_seconds) and after_seconds <= MAX_TTL_SECONDS):
        raise ValueError(wrong("after_seconds", after_seconds, f"a whole number from 0 to {MAX_TTL_SECONDS}"))
    if after_seconds:
        return keep_later_steps(path, seconds, max_bytes, after_seconds)
    return write_steps(KEEP_HISTORY, _decode_flag, path, seconds, max_bytes)


def _decode_flag(result: list[Any]) -> bool:
    return bool(fields(result, int, int, int)[2])


def _decode_kept(result: list[Any]) -> list[KeptPath]:
    paths = []
    for item in fields(result, int, int, int, list)[3]:
        path, seconds, max_bytes, size_bytes, revisions, floor, oldest_ms = fields(item, bytes, *[int] * 6)
        oldest = time_of(oldest_ms) if oldest_ms else None
        pending = PendingBounds(*fields(item[7:], int, int, int)) if item[7:] else None
        paths.append(
            KeptPath(path or b"/", seconds, max_bytes, size_bytes, revisions, floor, oldest, pending)
        )
    return paths
