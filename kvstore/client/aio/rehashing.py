"""Replaces the hash of a password that comes from etcd, for the servers that check logins."""

import logging
from typing import Final

from kvstore.client.ops.users import rehash_call, users_call
from kvstore.errors import AssentError
lazy from kvstore.client import AsyncClient, User, UserList

log = logging.getLogger("assent.audit")

_WRITE_SECONDS: Final = 1.0  # clients of etcd wait for a login only a little longer


async def with_new_hash(root: AsyncClient, user: User, password_hash: bytes) -> User | None:
    """`user` has just given its password, of which `password_hash` is the new hash.

    Returns the user as it is afterwards, None if it was removed or has got another password meanwhile. If the
    cluster refuses the write, the old hash stays until a later login. Raises AssentError.
    """
    try:
        await root.lowlevel.ask(rehash_call(user, password_hash), _WRITE_SECONDS)
    except AssentError as error:
        log.warning("event=password_not_rehashed user=%r reason=%r", user.name, str(error))
    found: UserList = await root.lowlevel.ask(users_call(user.name), None)
    same = (user.number, user.password), (user.number, password_hash)
    return next((each for each in found.users if (each.number, each.password) in same), None)
