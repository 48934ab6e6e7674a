"""Ends a lease that belongs to no user by etcd's rule: whoever may write all its keys may revoke it.

Such a lease was moved from etcd, or granted by root or before clients had to log in. The state machine lets a
proxy's user renew it, but not end it. The proxy makes up for that, so that the rules for logged commands stay
the same in all releases: it asks the cluster for the user's rights, and then revokes the lease as root.

The user's calls wait behind its others, so it decides how long they take. Therefore root looks at the keys
last. A key that gets the lease between that look and the revocation ends with it, as at an expiry.
"""

import asyncio
import logging

from kvstore.base.codes import MAX_TXN_OPERATIONS
from kvstore.client import LeaseNotFound, Operation
from kvstore.client.ops import leases as lease_calls
from kvstore.client.ops.txn import Tree, transaction_call
from kvstore.client.results import LeaseInfo, LeaseRevoked
from kvstore.etcd.errors import DENIED, NO_LEADER, Refusal
from kvstore.etcd.method import LEADER_SECONDS, Caller
from kvstore.etcd.proxy import Proxy
from kvstore.protocol.recipes import IDLE_LEASES

log = logging.getLogger("assent.audit")


async def revoke(proxy: Proxy, lease: int, caller: Caller) -> LeaseRevoked:
    """Takes a revocation that the cluster has denied to the caller's user."""
    if lease in IDLE_LEASES:  # the rate limits of all users join it
        raise Refusal(*DENIED)
    as_root = Caller(caller.timeout_seconds, address=caller.address, user=0)
    try:
        async with asyncio.timeout(caller.wait_seconds or LEADER_SECONDS):
            checked: set[bytes] = set()
            keys = await _keys_of(proxy, lease, as_root)
            while True:
                # This is denied if the lease is another user's.
                await proxy.ask(lease_calls.lease_info_call(lease, "linearizable", keys=False), caller)
                await _check_writable(proxy, sorted(keys - checked), caller)
                checked |= keys
                keys = await _keys_of(proxy, lease, as_root)
                if keys <= checked:
                    break
    except TimeoutError:
        raise Refusal(*NO_LEADER) from None
    revoked: LeaseRevoked = await proxy.ask(lease_calls.revoke_call(lease), as_root)
    log.info("event=lease_revoked who=%r lease=%d address=%s", caller.user_name, lease, caller.address)
    return revoked


async def _keys_of(proxy: Proxy, lease: int, as_root: Caller) -> set[bytes]:
    info: LeaseInfo = await proxy.ask(lease_calls.lease_info_call(lease, "linearizable", keys=True), as_root)
    if len(info.keys) < info.key_count:  # their names do not fit into an answer
        raise Refusal(*DENIED)
    if info.ttl_seconds is None:  # it has run out, and its id may be granted to anybody at any moment
        raise LeaseNotFound("requested lease not found")
    return set(info.keys)


async def _check_writable(proxy: Proxy, keys: list[bytes], caller: Caller) -> None:
    """Raises PermissionDenied. The cluster judges both branches of a transaction, and here takes the empty
    one."""
    for first in range(0, len(keys), MAX_TXN_OPERATIONS):
        deletes = tuple(map(Operation.delete, keys[first : first + MAX_TXN_OPERATIONS]))
        await proxy.ask(transaction_call(Tree((), (), deletes)), caller)
