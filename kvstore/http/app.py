"""All paths of `assent http`, and what they answer. Those about the store are in `access.py`.

/metrics, /livez, /readyz and /healthz are about the node at the first endpoint. The page at / is about all
nodes, and /metrics/jobs about the schedules and queues of the cluster.
"""

import asyncio
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse, PlainTextResponse, Response
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles

from kvstore.client import AssentError, AsyncClient
from kvstore.http.monitor import prometheus
from kvstore.http.monitor.health import APPLIED_SECONDS, Check, liveness, readiness, report
from kvstore.http.monitor.observer import Observer
from kvstore.http.ui.access import Access, Policy
from kvstore.http.ui.job_series import JobSeries
from kvstore.http.ui.overview_data import overview

PAGE: Final = Path(__file__).with_name("ui") / "page"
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
        has_login: bool = False,
        may_edit: bool = False,
        needs_https: bool = False,
        hides_users: bool = False,
    ) -> None:
        """`user` is the name in the client's key file, if it has one. `is_beside`: the first endpoint's node
        has started this process and ends it. `closed_because` says why the store is not shown. If it is
        empty, whoever reaches this process sees what the client may read, unless it `has_login`: then the
        client must be root's. `hides_users`: the metrics name no users."""
        self._client = client
        self._endpoint = endpoints[0]
        self._is_beside = is_beside
        self._hides_users = hides_users
        self._has_keys = bool(user)
        self._jobs = JobSeries(client, user, with_names=not (closed_because or has_login))
        self.observer = Observer(client, endpoints)
        policy = Policy(closed_because, has_login, may_edit, needs_https)
        self._access = Access(client, self.observer, user, policy)

    def routes(self) -> Starlette:
        return Starlette(
            routes=[
                Route("/metrics", self._metrics),
                Route("/metrics/jobs", self._only_jobs),
                Route("/livez", self._live),
                Route("/readyz", self._ready),
                Route("/healthz", self._ready),
                Route("/api/cluster", self._cluster),
                *self._access.routes(),
                Mount("/", StaticFiles(directory=PAGE, html=True)),
            ],
        )

    async def _metrics(self, _: Request) -> Response:
        of_node, of_jobs = await asyncio.gather(self._of_node(), self._of_jobs_if_open())
        return _series(prometheus.text_of(of_node) + prometheus.text_of_jobs(of_jobs))

    async def _only_jobs(self, _: Request) -> Response:
        try:
            return _series(prometheus.text_of_jobs(await self._jobs.values()))
        except AssentError as error:
            return PlainTextResponse(f"the jobs cannot be read: {error}\n", 503)

    async def _of_jobs_if_open(self) -> dict[str, Any]:
        """A node's own key may read nothing, and each attempt would be a line in the audit log."""
        with suppress(AssentError):
            return {} if self._has_keys else await self._jobs.values()
        return {}

    async def _of_node(self) -> dict[str, Any] | None:
        metrics = None
        with suppress(AssentError):
            metrics = await self._client.metrics(self._endpoint, timeout_seconds=SCRAPE_SECONDS)
        return prometheus.without_users(metrics) if metrics and self._hides_users else metrics

    async def _live(self, request: Request) -> Response:
        return _told(request, await liveness(self.observer, self._endpoint, is_beside=self._is_beside))

    async def _ready(self, request: Request) -> Response:
        status = await self.observer.ask_own()
        return _told(request, readiness(status, self.observer.committed(APPLIED_SECONDS)))

    async def _cluster(self, request: Request) -> Response:
        """`?seconds=N` chooses how far back the rates go."""
        standing, _ = await asyncio.gather(self._access.standing(request), self.observer.attend())
        asked = request.query_params.get("seconds", "")
        return JSONResponse(
            overview(
                self.observer.nodes,
                self.observer.timeline,
                self.observer.rates.seconds,
                time.time(),
                watched_since=self.observer.watched_since,
                span_seconds=int(asked) if asked.isdecimal() and len(asked) < 9 else None,
                shows_store=not standing.hint,
                store_hint=standing.hint,
                shows_names=standing.sees_names,
                beside=(self._endpoint, request.scope["server"][1]) if self._is_beside else None,
            )
        )


def _series(text: bytes) -> Response:
    return Response(text, headers={"content-type": prometheus.CONTENT_TYPE})


def _told(request: Request, checks: Sequence[Check]) -> Response:
    code, text = report(checks, is_verbose="verbose" in request.query_params)
    return PlainTextResponse(text, code)
