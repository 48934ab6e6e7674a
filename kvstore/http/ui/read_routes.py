"""The route of a read: its parameters, the node that answers it, and the gaps of its answer.

May know: the client's errors. Every read of the store is made by `route()`, so none can be stale in silence.
"""

from collections.abc import Awaitable, Callable
from typing import Final
from urllib.parse import unquote_to_bytes

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from kvstore.client import LimitExceeded, NoLeader, RequestRefused, Unreachable
from kvstore.http.ui import gaps
from kvstore.http.ui.answers import FAILURES, Found, as_json, failure, text_of
from kvstore.http.ui.lease_listing import Reading

FROM_LEADER: Final[Reading] = {"consistency": "linearizable", "timeout_seconds": 1.0}
FROM_ANY_NODE: Final[Reading] = {"consistency": "local", "timeout_seconds": 2.0}


class Question:
    """The parameters in the query string of a request."""

    def __init__(self, query: bytes) -> None:
        parts = (part.partition(b"=") for part in query.split(b"&"))
        self._values = {name.decode("latin-1"): unquote_to_bytes(value) for name, _, value in parts}

    def key(self, name: str) -> bytes:
        return self._values.get(name, b"")

    def number(self, name: str) -> int:
        """Returns 0 if none was given. Raises ValueError."""
        given = self._values.get(name, b"")
        if given and not (given.isdigit() and len(given) < 20):
            raise ValueError(f"{name}: expected a whole number, got {text_of(given)!r}")
        return int(given or 0)


type Answer = Callable[[Question, Reading], Awaitable[Found]]


def route(path: str, answer: Answer, *, needs_leader: bool = False) -> Route:
    """Without a leader, any node answers from what it has, unless the read `needs_leader`.

    In the `gaps` that `answer` returns, a false item stands for none.
    """

    async def read(question: Question) -> Found:
        try:
            return await answer(question, FROM_LEADER)
        except (RequestRefused, Unreachable) as error:
            if needs_leader or isinstance(error, LimitExceeded):  # another node has the same limit
                raise
            why = "no leader answers" if isinstance(error, NoLeader) else "no leader has answered in time"
        found = await answer(question, FROM_ANY_NODE)
        gap = gaps.stale(f"{why}. This is what one node knows, which may be out of date")
        return found | {"gaps": [gap, *found.get("gaps", ())]}

    async def respond(request: Request) -> Response:
        try:
            found = await read(Question(request.scope["query_string"]))
        except FAILURES as error:
            return failure(error)
        lacking = [*filter(None, found.pop("gaps", ()))]
        return as_json(found | {"gaps": lacking} if lacking else found)

    return Route(f"/api/{path}", respond, methods=["GET"])
