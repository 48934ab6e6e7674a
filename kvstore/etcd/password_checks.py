"""Checks the passwords of logins, and hashes each right one only once.

A hash takes tenths of a second. Clients of etcd log in for each connection, and give up after two seconds. So
equal logins share one hash, which goes on when they give up, and the last right password of each name is
remembered.

That must not make guessing faster. So the checks of one name run one after the other, and a guess is compared
with the remembered password only when it will cost a hash if it is wrong.
"""

import asyncio
import hmac
import secrets
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, Final

from kvstore.client import User
from kvstore.etcd.errors import TOO_MANY_REQUESTS, Refusal
from kvstore.process.passwords import MAX_WAITING, PasswordThreads, is_right

MAX_OF_NAME: Final = 16  # different passwords that wait
MAX_REMEMBERED: Final = 10_000


class PasswordChecks:
    """Owned by the proxy."""

    def __init__(self, threads: PasswordThreads) -> None:
        self._threads = threads
        self._secret = secrets.token_bytes(32)
        self._right: dict[str, bytes] = {}  # by name: a digest of the password and its stored hash
        self._waiting: dict[str, dict[bytes, asyncio.Task[bool]]] = {}  # by name and such a digest, in order
        self._rehashing: dict[User, asyncio.Task[User | None]] = {}  # by the user with its old hash

    async def is_right(self, name: str, password: str, stored: bytes, on_wrong: Callable[[], None]) -> bool:
        """`stored` is the user's hash, and empty for an unknown name. Raises Refusal if too many wait.

        `on_wrong` is called if this login has begun a check that fails, even if the login gave up before.
        """
        waiting = self._waiting.get(name, {})
        if len(waiting) >= MAX_OF_NAME or sum(map(len, self._waiting.values())) >= MAX_WAITING:
            raise Refusal(*TOO_MANY_REQUESTS)
        given = b"%d:%b%b" % (len(stored), stored, password.encode("utf-8", "surrogatepass"))
        digest = hmac.digest(self._secret, given, "sha256")
        if digest not in waiting:
            check = asyncio.create_task(self._check(name, password, stored, digest, [*waiting.values()]))
            check.add_done_callback(partial(_tell, on_wrong))
            waiting[digest], self._waiting[name] = check, waiting
        return await asyncio.shield(waiting[digest])

    async def _check(
        self, name: str, password: str, stored: bytes, digest: bytes, before: list[asyncio.Task[bool]]
    ) -> bool:
        try:
            if before:
                await asyncio.wait(before)
            self._threads.check_room()
            if hmac.compare_digest(self._right.get(name, b""), digest):
                return True
            if not await self._threads.run(is_right, password, stored):
                return False
            self._right[name] = digest
            if len(self._right) > MAX_REMEMBERED:
                del self._right[next(iter(self._right))]
            return True
        finally:
            del self._waiting[name][digest]
            if not self._waiting[name]:
                del self._waiting[name]

    async def once(self, user: User, rehash: Callable[[], Coroutine[Any, Any, User | None]]) -> User | None:
        """Logins that have proved the same password share one `rehash`, which goes on when they give up."""
        if user not in self._rehashing:
            self._rehashing[user] = task = asyncio.create_task(rehash())
            task.add_done_callback(lambda done: done.cancelled() or done.exception())
            task.add_done_callback(lambda _: self._rehashing.pop(user))
        return await asyncio.shield(self._rehashing[user])

    async def close(self) -> None:
        checks: list[asyncio.Task[Any]] = [*self._rehashing.values()]
        checks += [check for waiting in self._waiting.values() for check in waiting.values()]
        for check in checks:
            check.cancel()
        await asyncio.gather(*checks, return_exceptions=True)


def _tell(on_wrong: Callable[[], None], check: asyncio.Task[bool]) -> None:
    if not check.cancelled() and check.exception() is None and not check.result():
        on_wrong()
