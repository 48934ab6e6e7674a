"""The rights of a visitor. The cluster enforces them: here they only tell what an answer leaves out.

May know: the client, and the form of a right.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from kvstore.base.codes import ADMINISTERS, KEY_RANGE, OPERATES, READS, TREE
from kvstore.client import AsyncClient, PermissionDenied, Right, UserList
from kvstore.client.ops.kv import key_prefix, range_call
from kvstore.client.ops.users import EVERYTHING, OPERATION, users_call
from kvstore.http.ui.answers import text_of
from kvstore.http.ui.lease_listing import Reading, list_leases
from kvstore.recipes.job_search import EVERYWHERE, Scope, own_scope, scope_of

UNKNOWN_PATHS: Final = "the paths that you have from other users were not searched: only admins can list them"
_ALL_KEYS: Final = key_prefix(b"")


def allows(rights: Sequence[Right], what: int) -> bool:
    return any(right.allows & (what | ADMINISTERS) for right in rights)


def _reads_all(rights: Sequence[Right]) -> bool:
    return allows(rights, ADMINISTERS) or any(
        right.allows & READS and (right.key, right.range_end) == _ALL_KEYS for right in rights
    )


class OwnRights:
    """Those of the user with this name. Root, and a client without a user, may do everything."""

    def __init__(self, client: AsyncClient, user: str = "", known: Sequence[Right] = ()) -> None:
        """The rights of a login are `known`. Those of a key file are asked for each time."""
        self._client = client
        self.user = user
        self._known = [EVERYTHING] if user in ("", "root") else known
        self._inherited: tuple[int, list[Right]] = (-1, [])  # as of a revision of the users
        self._scope = EVERYWHERE  # as last read
        self.has_unknown_paths = False  # the last `read()` may lack paths that the user has inherited

    async def read(self, reading: Reading) -> Sequence[Right]:
        if self._known:
            return self._known
        call = users_call(self.user, reading["consistency"])
        found: UserList = await self._client.lowlevel.ask(call, reading["timeout_seconds"])
        inherits = any(user.includes for user in found.users)
        if self._inherited[0] != found.users_revision:
            self._inherited = found.users_revision, await self._try_rights(reading) if inherits else []
        rights = [right for user in found.users for right in user.rights] + self._inherited[1]
        self.has_unknown_paths = inherits and not _reads_all(rights)
        return rights

    async def _try_rights(self, reading: Reading) -> list[Right]:
        """A user may not read the users whose rights it has. So it tries the two rights that name no path."""
        rights = []
        with suppress(PermissionDenied):
            await list_leases(self._client, reading, 1)
            rights.append(OPERATION)
        with suppress(PermissionDenied):
            call = range_call(_ALL_KEYS, reading["consistency"], limit=1, keys_only=True, uncounted=True)
            await self._client.lowlevel.ask(call, reading["timeout_seconds"])
            rights.append(Right(READS, KEY_RANGE, *_ALL_KEYS))
        return rights

    async def scope(self) -> Scope:
        """Returns where to search for the user's queues and schedules."""
        if self._known:
            return scope_of(self._known)
        self._scope = await self._client.lowlevel.run(own_scope(self.user, self._scope))
        return self._scope

    async def operates(self, reading: Reading) -> bool:
        return allows(await self.read(reading), OPERATES)

    async def places(self, reading: Reading) -> list[list[object]]:
        """Returns what the user may read: [path, True], [prefix, False] or [key, None]."""
        places = [
            (right.key, right.scope == TREE or (False if right.range_end else None))
            for right in await self.read(reading)
            if right.allows & READS
        ]
        return [[text_of(key), is_path] for key, is_path in dict.fromkeys(places)]
