"""The rights of a visitor. The cluster enforces them: here they only tell what an answer leaves out.

May know: the client, and the form of a right.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from kvstore.client import AsyncClient, PermissionDenied, Right, UserList
from kvstore.client.ops.users import EVERYTHING, OPERATION, users_call
from kvstore.http.answers import text_of
from kvstore.http.lease_listing import Reading
from kvstore.protocol_codes import ADMINISTERS, OPERATES, READS, TREE


def allows(rights: Sequence[Right], what: int) -> bool:
    return any(right.allows & (what | ADMINISTERS) for right in rights)


class OwnRights:
    """Those of the user with this name. Root, and a client without a user, may do everything."""

    def __init__(self, client: AsyncClient, user: str = "", known: Sequence[Right] = ()) -> None:
        """The rights of a login are `known`. Those of a key file are asked for each time."""
        self._client = client
        self.user = user
        self._known = [EVERYTHING] if user in ("", "root") else known
        self._inherited: tuple[int, list[Right]] = (-1, [])  # as of a revision of the users

    async def read(self, reading: Reading) -> Sequence[Right]:
        if self._known:
            return self._known
        call = users_call(self.user, reading["consistency"])
        found: UserList = await self._client.lowlevel.ask(call, reading["timeout_seconds"])
        if self._inherited[0] != found.users_revision:
            inherited = []
            if any(user.includes for user in found.users):  # it may not read those users, so it has to try
                with suppress(PermissionDenied):
                    await self._client.leases(**reading)
                    inherited = [OPERATION]
            self._inherited = found.users_revision, inherited
        return [right for user in found.users for right in user.rights] + self._inherited[1]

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
