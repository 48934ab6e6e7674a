"""Owns each action from its request to its result, so that none depends on a connection.

May know: answers. The page gives each action an id. A request with a known id starts nothing, and gets the
answer of the first. An action that takes long is answered with its progress, and the page asks again.
A plan ends when nobody asks any more. A change always goes on.
"""

import asyncio
import logging
import re
from dataclasses import dataclass
from functools import partial
from typing import Final

from starlette.responses import Response

from kvstore.http.ui.answers import FAILURES, Action, Found, Given, Refusal, as_json, failure

log = logging.getLogger("assent.http")

WAIT_SECONDS: Final = 1.0  # for the end of an action, before its progress is the answer
TICK_SECONDS: Final = 1.0
MAX_UNASKED_TICKS: Final = (
    6  # of a plan. They are counted, since no question gets in while the server computes
)
KEPT_SECONDS: Final = 3600.0  # from the end of an action
MAX_RUNNING: Final = 16  # of one user
MAX_KEPT_BYTES: Final = 32 << 20  # of all answers; beyond that, the oldest go early
_ENTRY_BYTES: Final = 1000
_ID: Final = re.compile(r"[0-9a-zA-Z-]{1,64}")
_UNKNOWN: Final = (
    "the server does not know this request: it has not arrived, or the server was started again. "
    "The change may have been made, or a part of it: look again"
)

type _Key = tuple[int, str]  # the number of a user, and the id of an action


@dataclass(slots=True)
class _Running:
    given: Given
    task: asyncio.Task[Response]
    unasked_ticks: int = 0  # since the last question for it; only those of a plan are counted


class Outcomes:
    """One per process. An outcome belongs to a user, so it outlasts a session."""

    def __init__(self) -> None:
        self._running: dict[_Key, _Running] = {}
        self._ended: dict[_Key, tuple[Response, asyncio.TimerHandle]] = {}  # the oldest first
        self._ended_bytes = 0

    async def perform(
        self, user: int, action_id: str, action: Action, given: Given, *, is_plan: bool
    ) -> Response:
        """Returns the action's own answer, or status 202 with its progress."""
        if not _ID.fullmatch(action_id):
            raise ValueError("x-action-id: expected up to 64 letters, digits and dashes")
        key = user, action_id
        if key not in self._running and key not in self._ended:
            if sum(owner == user for owner, _ in self._running) >= MAX_RUNNING:
                raise Refusal(503, "busy", f"you have {MAX_RUNNING} actions under way: wait for their end")
            if is_plan:
                action = partial(self._while_asked, key, action)
            self._running[key] = _Running(given, asyncio.create_task(self._run(key, action, given)))
        return await self._answer(key)

    async def look(self, user: int, action_id: str) -> Response:
        """Wraps the answer of perform(), so that the page can tell it from a refusal of this question."""
        answer = await self._answer((user, action_id))
        wrapped = b'{"status": %d, "answer": %b}' % (answer.status_code, bytes(answer.body))
        return Response(wrapped, media_type="application/json")

    async def _answer(self, key: _Key) -> Response:
        if running := self._running.get(key):
            running.unasked_ticks = 0
            if (await asyncio.wait([running.task], timeout=WAIT_SECONDS))[0]:
                return running.task.result()
            return as_json({"progress": running.given.progress()}, 202)
        if key in self._ended:
            return self._ended[key][0]
        return failure(Refusal(404, "unknown", _UNKNOWN, may_be_made=True))

    async def _while_asked(self, key: _Key, plan: Action, given: Given) -> Found:
        running, work = self._running[key], asyncio.ensure_future(plan(given))
        try:
            while not (await asyncio.wait([work], timeout=TICK_SECONDS))[0]:
                running.unasked_ticks += 1
                if running.unasked_ticks >= MAX_UNASKED_TICKS:
                    raise Refusal(
                        503, "abandoned", "the server has dropped this plan, since nobody asked for it"
                    )
            return work.result()
        finally:
            work.cancel()

    async def _run(self, key: _Key, action: Action, given: Given) -> Response:
        try:
            answer = as_json(await action(given))
        except FAILURES as error:
            answer = failure(error)
        except Exception:
            log.exception("event=action_failed")
            text = "the server has met a defect, which its log names. The change may have been made"
            answer = failure(Refusal(500, "defect", text, may_be_made=True))
        answer.headers["x-action-id"] = key[1]  # a refusal without it says nothing about an earlier request
        del self._running[key]
        self._ended[key] = answer, asyncio.get_running_loop().call_later(KEPT_SECONDS, self._drop, key)
        self._ended_bytes += len(answer.body) + _ENTRY_BYTES
        while self._ended_bytes > MAX_KEPT_BYTES:
            self._drop(next(iter(self._ended)))
        return answer

    def _drop(self, key: _Key) -> None:
        answer, timer = self._ended.pop(key)
        timer.cancel()
        self._ended_bytes -= len(answer.body) + _ENTRY_BYTES
