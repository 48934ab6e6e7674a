"""Changes of many keys: deleting a path, undo and revert. Each is first shown as a plan.

The server keeps no plans. To carry one out, it makes the plan again, and compares its digest with that of the
one that was shown. The client then writes each key only if it is still as the plan saw it.
"""

import hashlib
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from itertools import filterfalse, islice
from typing import Any, Final

from kvstore.client import (
    AsyncClient,
    KeyValue,
    PermissionDenied,
    Plan,
    QuotaExceeded,
    RangeResult,
    TxnResult,
)
from kvstore.client.history.job_keys import names_claim
from kvstore.client.history.methods import History
from kvstore.client.history.reach import why_too_large
from kvstore.client.history.spans import Match
from kvstore.client.history_results import LEASED, KeyChange, Skipped, Written, lease_note, list_hint
from kvstore.client.ops.call import Call, each_call
from kvstore.client.steps import Sleep, Steps
from kvstore.http.ui.answers import Action, Found, Given, Refusal, text_of
from kvstore.http.ui.past_reader import when_of
from kvstore.http.ui.store_as_json import VALUE_BYTES, beginning_of, told

MAX_KEYS: Final = 150_000  # of a plan
SHOWN_KEYS: Final = 2000  # of its changes, and of the keys that it leaves out
OLDER_KEYS: Final = 20  # whose older value is offered
MAX_READ_KEYS: Final = 600_000  # to make a plan
LARGE_READ_KEYS: Final = 50_000  # only one request at a time may read more
TURN_SECONDS: Final = 15  # that it waits for another to end; a plan that nobody asks for ends sooner
MAX_READ_BYTES: Final = 64 << 20
SHOWN_BYTES: Final = 1 << 20  # of all values before a plan, and as many of those after it
_TOO_LARGE: Final = "this is too much for the web UI: use `assent del`, `assent undo` or `assent revert`"


def plan_actions(client: AsyncClient) -> dict[str, Action]:
    large: set[object] = set()  # the request that has a large plan, if there is one

    async def act(action: Callable[..., Awaitable[Found]], given: Given) -> Found:
        request = object()

        def grow() -> Steps[None]:
            deadline = time.monotonic() + TURN_SECONDS
            while large - {request}:
                if time.monotonic() > deadline:
                    raise Refusal(503, "busy", "another large plan is under way: try again in a minute")
                yield Sleep(0.1)
            large.add(request)

        try:
            return await action(client, given, _bounded_history(client, grow))
        finally:
            large.discard(request)

    return {"plan": partial(act, _show), "plan/apply": partial(act, _apply)}


async def _show(client: AsyncClient, given: Given, history: History[AsyncClient]) -> Found:
    plan = await _plan(client, history, given)
    try:
        await client.history.check(plan)
    except QuotaExceeded as error:
        return _described(plan) | {"refusal": str(error)}
    except PermissionDenied as error:
        if len(plan.changes) > SHOWN_KEYS:  # otherwise the web UI names the keys that its user may only read
            return _described(plan) | {"refusal": str(error)}
    return _described(plan)


async def _apply(client: AsyncClient, given: Given, history: History[AsyncClient]) -> Found:
    digest, message = given.get("digest", str), given.get("message", str, "")
    plan = await _plan(client, history, given)
    if _digest(plan) != digest:
        text = "keys have changed since this plan was made, so nothing was written"
        raise Refusal(409, "plan_changed", text, plan=_described(plan))
    written = plan.written or Written()
    given.progress = lambda: (len(written.keys), len(plan.changes))
    applied = await client.history.apply(plan._replace(written=written), message=message or None)
    return {
        "action": given.get("action", str),
        "revisions": applied.revisions,
        "done": len(applied.done),
        **_skipped(applied.skipped),
        "unseen": applied.unseen,
        "has_late_skips": len(applied.skipped) > len(plan.skipped),  # keys have changed while it was written
    }


async def _plan(client: AsyncClient, history: History[AsyncClient], given: Given) -> Plan:
    action, jobs = given.get("action", str), given.get("jobs", bool, False)
    if action == "undo":
        plan = await history.plan_undo(
            given.get("revision", int), force=given.get("force", bool, False), jobs=jobs
        )
    elif action == "revert":
        path, match = _keys(given)
        plan = await history.plan_revert(path, when_of(given.moment("to"), "to"), match=match, jobs=jobs)
    elif action == "delete":
        path, match = _keys(given)
        plan = await history.plan_restore(path, [], match=match, jobs=True)  # a job is deleted on purpose
        plan = plan._replace(message=plan.message.replace("restore", "delete", 1))
    else:
        raise ValueError("action: expected delete, undo or revert")
    if len(plan.changes) + len(plan.skipped) > MAX_KEYS:
        raise ValueError(f"the plan has more than {MAX_KEYS} keys; {_TOO_LARGE}")
    bound, kept = (await client.status()).history_limit_bytes, await client.history.kept()
    replaced = ((each.key, each.before and each.before.value) for each in plan.changes)
    warnings = plan.warning, why_too_large(bound, kept, replaced)
    return plan._replace(warning=". Also, ".join(filter(None, warnings)))


def _keys(given: Given) -> tuple[bytes, Match]:
    path, match = given.data("path"), given.get("match", str, "tree")
    if not path:
        raise ValueError("path: it is empty. For the root, write /")
    if match not in ("tree", "key"):
        raise ValueError("match: expected tree or key")
    return path, "key" if match == "key" else "tree"


def _bounded_history(client: AsyncClient, grow: Callable[[], Steps[None]]) -> History[AsyncClient]:
    """A plan holds all that it reads, and a path may be larger than this process's memory."""
    keys = size_bytes = 0

    def counted(call: Call) -> Steps[Any]:
        nonlocal keys, size_bytes
        result = yield call
        for record in _records_in(result):
            keys, size_bytes = keys + 1, size_bytes + len(record.key) + len(record.value)
        if keys > MAX_READ_KEYS or size_bytes > MAX_READ_BYTES:
            raise ValueError(_TOO_LARGE)
        if keys > LARGE_READ_KEYS:
            yield from grow()
        return result

    return History(lambda steps, _: client.lowlevel.run(each_call(steps, counted)), client.lowlevel.unchecked)


def _records_in(result: object) -> Iterator[KeyValue]:
    if isinstance(result, KeyValue):
        yield result
    elif isinstance(result, RangeResult):
        yield from result.items
    elif isinstance(result, TxnResult):
        yield from _records_in(result.results)
    elif isinstance(result, list | tuple):
        for part in result:
            yield from _records_in(part)


def _digest(plan: Plan) -> str:
    """Covers each write with its lease, and the version that it replaces."""
    digest = hashlib.sha256()
    for key, before, after, *_ in sorted(plan.changes, key=lambda change: change.key):
        sizes = len(key), before.mod_revision if before else 0, len(after.value) if after else -1
        digest.update(
            b"%d %d %d %d " % (*sizes, after.lease if after else 0) + key + (after.value if after else b"")
        )
    return digest.hexdigest()


def _gravest_first(change: KeyChange) -> tuple[bool, bool]:
    return change.kind != "deleted", not lease_note(change)


def _described(plan: Plan) -> Found:
    most_bytes = min(VALUE_BYTES, SHOWN_BYTES // max(1, min(len(plan.changes), SHOWN_KEYS)))
    changes = [
        {
            "key": text_of(change.key),
            "kind": change.kind,
            "before": change.before and text_of(beginning_of(change.before.value, most_bytes)),
            "after": change.after and text_of(beginning_of(change.after.value, most_bytes)),
            "is_cut": any(len(each.value) > most_bytes for each in (change.before, change.after) if each),
            **({"lease_note": note} if (note := lease_note(change)) else {}),
            **told(plan.last_changes.get(change.key)),
        }
        for change in sorted(plan.changes, key=_gravest_first)[:SHOWN_KEYS]
    ]
    return {
        "digest": _digest(plan),
        "message": plan.message,
        "revision": plan.revision,
        "changes": changes,
        "counts": Counter(change.kind for change in plan.changes),
        "lease_notes": Counter(filter(None, map(lease_note, plan.changes))),
        "pieces": len(plan.pieces),
        "warning": plan.warning,
        **({"hint": hint} if (hint := list_hint(plan)) else {}),
        **_skipped(plan.skipped),
        "unseen": plan.unseen,
        "older": _older(plan),
    }


def _older(plan: Plan) -> Found:
    """Names the keys that are left out for their lease. The user may write their older values by hand."""
    leased = (each.key for each in plan.skipped if each.reason == LEASED and plan.source)
    offered = islice(filterfalse(names_claim, leased), OLDER_KEYS)
    return {"revision": plan.source, "keys": [*map(text_of, offered)]}


def _skipped(skipped: list[Skipped]) -> Found:
    shown = [
        {"key": text_of(each.key), "reason": each.reason, "code": each.code} for each in skipped[:SHOWN_KEYS]
    ]
    more = Counter(each.code for each in skipped[SHOWN_KEYS:])
    return {"skipped": shown, "more_skipped": more} if more else {"skipped": shown}
