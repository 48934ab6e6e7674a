"""A put whose key ends after a time: a lease that nobody renews, and then the put.

May know: calls and steps.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

from kvstore.client.arguments import Seconds, to_seconds, wrong
from kvstore.client.ops import kv, leases
from kvstore.client.ops.call import Call
from kvstore.client.ops.messages import noting
from kvstore.client.results import PutResult
from kvstore.client.steps import Steps
from kvstore.errors import AssentError, NotApplied, RequestFailed


def expiring_put(
    key: str | bytes,
    value: str | bytes,
    ttl_seconds: Seconds,
    *,
    previous: bool,
    ignore_value: bool,
    names_lease: bool,
    message: str,
) -> Steps[PutResult]:
    """Checks the arguments at once, and returns the steps."""
    ttl_seconds = to_seconds("ttl_seconds", ttl_seconds)
    if ttl_seconds <= 0:
        raise ValueError(wrong("ttl_seconds", ttl_seconds, "more than 0, or None for a key that stays"))
    if names_lease:
        raise ValueError("ttl_seconds gives the key a lease of its own: leave out lease and ignore_lease")

    def put(lease: int) -> Steps[PutResult]:
        call = kv.put_call(key, value, previous, lease=lease, ignore_value=ignore_value)
        return noting(_make(call), message)

    put(0)  # wrong arguments cost no lease
    return _steps(leases.grant_call(ttl_seconds), put)


def _make(call: Call) -> Steps[PutResult]:
    result: PutResult = yield call
    return result


def _steps(grant: Call, put: Callable[[int], Steps[PutResult]]) -> Steps[PutResult]:
    lease = (yield grant).id
    try:
        return (yield from put(lease))
    except NotApplied as error:
        if isinstance(error, RequestFailed):  # the cluster answers, so this does not take long
            with suppress(AssentError):
                yield leases.revoke_call(lease)
        raise
