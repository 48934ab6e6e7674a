"""All paths of `assent http`, and what they answer. Nothing here changes a node or a key.

/metrics, /livez, /readyz and /healthz are about the node at the first endpoint. The page at / is about all
nodes.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse, PlainTextResponse, Response
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles

from kvstore.client import AssentError, AsyncClient, BadFrame
from kvstore.http import prometheus
from kvstore.http.changes_as_json import changes_routes
from kvstore.http.health import APPLIED_SECONDS, Check, liveness, readiness, report
from kvstore.http.observer import Observer
from kvstore.http.overview_data import overview
from kvstore.http.store_as_json import closed_store_routes, store_routes
from kvstore.http.usage_as_json import usage_routes

PAGE: Final = Path(__file__).with_name("page")
SCRAPE_SECONDS: Final = 2.0  # how long a node may take to return its metrics


class App:
    """One per process."""

    def __init__(
        self,
        client: AsyncClient,
        endpoints: Sequence[str],
        *,
        user: str = "",
        is_beside: bool = False,
        closed_because: str = "",
    ) -> None:
        """`user` is the name in the client's key file, if it has one. `is_beside`: the first endpoint's node
        has started this process and ends it. `closed_because` says why the store is not shown. If it is
        empty, whoever reaches this process sees what the client may read."""
        self._client = client
        self._endpoint = endpoints[0]
        self._is_beside = is_beside
        self._closed_because = closed_because
        self.observer = Observer(client, endpoints)
        self._store = (
            closed_store_routes(closed_because)
            if closed_because
            else [
                *store_routes(client, self.observer, user=user),
                *changes_routes(client, user=user),
                *usage_routes(client, self.observer),
            ]
        )

    def routes(self) -> Starlette:
        return Starlette(
            routes=[
                Route("/metrics", self._metrics),
                Route("/livez", self._live),
                Route("/readyz", self._ready),
                Route("/healthz", self._ready),
                Route("/api/cluster", self._cluster),
                *self._store,
                Mount("/", StaticFiles(directory=PAGE, html=True)),
            ],
        )

    async def _metrics(self, _: Request) -> Response:
        metrics = None
        with suppress(AssentError):
            try:
                metrics = await self._client.metrics(self._endpoint, timeout_seconds=SCRAPE_SECONDS)
            except BadFrame:  # the node runs an earlier version
                status = await self._client.status(self._endpoint, timeout_seconds=SCRAPE_SECONDS)
                metrics = prometheus.metrics_of(status)
        return Response(prometheus.text_of(metrics), headers={"content-type": prometheus.CONTENT_TYPE})

    async def _live(self, request: Request) -> Response:
        return _told(request, await liveness(self.observer, self._endpoint, is_beside=self._is_beside))

    async def _ready(self, request: Request) -> Response:
        status = await self.observer.ask_own()
        return _told(request, readiness(status, self.observer.committed(APPLIED_SECONDS)))

    async def _cluster(self, request: Request) -> Response:
        """`?seconds=N` chooses how far back the rates go."""
        await self.observer.attend()
        asked = request.query_params.get("seconds", "")
        return JSONResponse(
            overview(
                self.observer.nodes,
                self.observer.timeline,
                self.observer.rates.seconds,
                time.time(),
                span_seconds=int(asked) if asked.isdecimal() and len(asked) < 9 else None,
                shows_store=not self._closed_because,
                store_hint=self._closed_because,
            )
        )


def _told(request: Request, checks: Sequence[Check]) -> Response:
    code, text = report(checks, is_verbose="verbose" in request.query_params)
    return PlainTextResponse(text, code)
