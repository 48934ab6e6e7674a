"""Asks the application as the page does, without a server."""

import json
from typing import Any
from urllib.parse import quote

from starlette.applications import Starlette

from kvstore.client import AsyncClient
from kvstore.http.monitor.observation_types import SeenNode
from kvstore.http.ui.changes_as_json import changes_routes
from kvstore.http.ui.store_as_json import store_routes


class Observer:
    """Has seen nothing, unless a test says so."""

    def __init__(self) -> None:
        self.nodes: list[SeenNode] = []

    async def attend(self) -> None:
        pass


class Page:
    """Asks as the page does. `user` has the rights of a key; without one, everything can be read."""

    def __init__(self, client: AsyncClient, user: str = "") -> None:
        self.client = client
        self.observer = Observer()
        self.app = Starlette(
            routes=[*store_routes(client, self.observer, user=user), *changes_routes(client, user=user)]
        )

    async def ask(self, path: str, /, *, status: int = 200, **parameters: Any) -> Any:
        given = ((name.rstrip("_"), value) for name, value in parameters.items())
        query = "&".join(
            f"{name}={quote(value if isinstance(value, bytes) else str(value))}" for name, value in given
        )
        answered, body = await get(self.app, f"/api/{path}", query)
        assert answered == status, body
        return json.loads(body)


async def get(app: Starlette, path: str, query: str = "") -> tuple[int, bytes]:
    """What a server does for one request."""
    scope = {"type": "http", "http_version": "1.1", "method": "GET", "path": path, "raw_path": path.encode()}
    scope |= {"query_string": query.encode(), "headers": [], "scheme": "http", "root_path": ""}
    sent: list[dict[str, Any]] = []

    async def send(message: Any) -> None:
        sent.append(message)

    async def receive() -> Any:
        return {"type": "http.request", "body": b"", "more_body": False}

    await app(scope, receive, send)
    return sent[0]["status"], b"".join(message.get("body", b"") for message in sent)
