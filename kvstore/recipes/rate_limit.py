"""A limit for how often something begins, on all machines together.

May know: steps and transactions. The key `<name>` has the times of the last `limit` turns, in milliseconds
since 1970, separated by spaces. A client reads it, finds out when its own turn is, and adds that time if the
key is unchanged. Then it waits by its own clock, so no client wakes another.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from kvstore.client.argument_errors import check_seconds, wrong
from kvstore.client.with_block_decorator import Function, around
from kvstore.recipes.recipe_base import (
    Face,
    Pause,
    Recipe,
    Steps,
    both_faces,
    is_awaited,
    numbers_of,
    pause_after,
    read,
    replace,
    run,
)

if TYPE_CHECKING:
    from kvstore.client.aio.client import AsyncClient
    from kvstore.client.blocking.client import Client

MOST_TURNS: Final = 1000


class RateLimit(Recipe[Face]):
    """At most `limit` turns in any `seconds`: `with rate: …`, `rate.acquire()`, or `@rate` before a function.

    The clocks of the clients have to agree. A clock that is ahead holds up the others by the difference.
    """

    def __init__(self, client: Face, name: str | bytes, limit: int, seconds: float = 1.0) -> None:
        super().__init__(client, name)
        if type(limit) is not int or not 0 < limit <= MOST_TURNS:
            raise ValueError(wrong("limit", limit, f"a whole number from 1 to {MOST_TURNS}"))
        check_seconds("seconds", seconds)
        if not 0.001 <= seconds < math.inf:
            raise ValueError(wrong("seconds", seconds, "0.001 or more"))
        self._limit = limit
        self._period_ms = math.ceil(seconds * 1000)

    @both_faces
    def acquire(self, *, wait_seconds: float = math.inf) -> Steps[bool]:
        """Waits for the caller's turn. Returns False at once if that would take longer than
        `wait_seconds`."""
        check_seconds("wait_seconds", wait_seconds)
        return (yield from self._take_turn(wait_seconds))

    def _take_turn(self, wait_seconds: float = math.inf) -> Steps[bool]:
        seen = yield from read(self._name)
        attempts = 0
        while True:
            attempts += 1
            times = numbers_of(seen)
            now = math.ceil(1000 * (yield Pause()))
            turn = max([now, *times[-1:]])
            if len(times) >= self._limit:
                turn = max(turn, times[-self._limit] + self._period_ms)
            if turn - now > 1000 * wait_seconds:
                return False
            latest = " ".join(map(str, [*times, turn][-self._limit :]))
            is_done, seen = yield from replace(self._name, seen, latest)
            if is_done:
                yield Pause((turn - now) / 1000)
                return True
            yield pause_after(attempts)

    def __enter__(self: RateLimit[Client]) -> None:
        self._check_block(is_async=False)
        run(self._client, self._take_turn())

    def __exit__(self, *_: object) -> None:
        pass

    async def __aenter__(self: RateLimit[AsyncClient]) -> None:
        self._check_block(is_async=True)
        await run(self._client, self._take_turn())

    async def __aexit__(self, *_: object) -> None:
        pass

    def __call__(self, function: Function) -> Function:
        """Decorates a function: each call of it waits for its turn."""
        return around(self, function, is_awaited=is_awaited(self._client))
