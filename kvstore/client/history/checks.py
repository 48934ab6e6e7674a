"""Writes that take several revisions: their order, and whether the cluster will take them all.

May know: quotas and transactions. A node judges each revision alone. Without these checks, a refusal of a
later revision would leave the keys half written.
"""

from collections.abc import Sequence
from contextlib import suppress
from itertools import accumulate
from typing import Final, NamedTuple

from kvstore.base.codes import QUOTA_TEXT
from kvstore.client.ops.call import read_call
from kvstore.client.ops.packing import in_groups
from kvstore.client.ops.quotas import Quota, decode_binding_quotas
from kvstore.client.ops.txn import Compare, Operation, Tree, transaction_call
from kvstore.client.steps import Steps
from kvstore.errors import BadRequest, PermissionDenied, QuotaExceeded
from kvstore.protocol import limits
from kvstore.protocol.key_paths import is_at_or_below, normal_path

_KEYS_IN_GROUP: Final = 60
_PROBED_KEYS: Final = 60 * _KEYS_IN_GROUP
_PROBED_BYTES: Final = 512 << 10  # leaves room for the path of a client that is under one


class Growth(NamedTuple):
    """What one write adds to the paths above its key.

    Writes are sorted by this. All that make room then come before all that need it, under every quota at
    once. So if the end fits, each revision on the way fits, too.
    """

    more_bytes: int
    more_keys: int
    key: bytes


def growth(key: bytes, before: bytes | None, after: bytes | None) -> Growth:
    """The values are None where the key does not exist."""
    old_bytes = 0 if before is None else len(key) + len(before)
    new_bytes = 0 if after is None else len(key) + len(after)
    return Growth(new_bytes - old_bytes, (after is not None) - (before is not None), key)


def rights_steps(keys: Sequence[bytes]) -> Steps[None]:
    """Raises PermissionDenied unless the user may write all these keys.

    A node checks the rights for a branch that it does not take. So these transactions change nothing.
    """
    start = 0
    while some := keys[start : start + _PROBED_KEYS]:
        some = some[: sum(size <= _PROBED_BYTES for size in accumulate(map(len, some)))]
        never = Compare.mod_revision(some[0], "<", 0)
        start += len(some)
        if len(some) > _KEYS_IN_GROUP:
            with suppress(PermissionDenied):  # for keys between them
                yield transaction_call(
                    Tree((never,), (Operation.delete_range(min(some), max(some) + b"\0"),))
                )
                continue
        yield transaction_call(
            Tree((never,), tuple(in_groups([*map(Operation.delete, some)], _KEYS_IN_GROUP)))
        )


def room_steps(revisions: Sequence[Sequence[Growth]]) -> Steps[None]:
    """Raises QuotaExceeded if one of these revisions would be refused by a quota."""
    try:
        quotas: list[Quota] = yield read_call(limits.quotas_body(), decode_binding_quotas)
    except BadRequest:  # a client under a path cannot ask for them
        return
    for quota in quotas:
        path = normal_path(quota.path)
        inside = [[each for each in some if is_at_or_below(each.key, path)] for some in revisions]
        more_bytes = [sum(each.more_bytes for each in some) for some in inside]
        more_keys = [sum(each.more_keys for each in some) for some in inside]
        _check_room(quota.path, "bytes", quota.size_bytes, quota.max_bytes, more_bytes)
        _check_room(quota.path, "keys", quota.keys, quota.max_keys, more_keys)


def _check_room(path: bytes, unit: str, used: int, most: int, steps: list[int]) -> None:
    """As at a node, a revision that does not grow a path always has room."""
    if any(more > 0 and 0 < most < used + total for more, total in zip(steps, accumulate(steps))):
        raise QuotaExceeded(
            f"{QUOTA_TEXT}{path.decode(errors='replace')} holds {used} of {most} {unit}, and would hold "
            f"{used + sum(steps)} afterwards. Nothing was written: delete keys there, or have an operator "
            "raise the quota"
        )
