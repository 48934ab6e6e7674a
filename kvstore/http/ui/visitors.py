"""All reads and actions of the store, bound to the client of one visitor.

Each visitor has its own handlers. So whatever they cache was read with this visitor's rights.
"""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from starlette.requests import Request
from starlette.responses import Response

from kvstore.client import AsyncClient, Right
from kvstore.http.ui.answers import Action, Found, Given
from kvstore.http.ui.changes_as_json import changes_routes
from kvstore.http.ui.download import download_routes
from kvstore.http.ui.editing import editing_actions
from kvstore.http.ui.job_finder import Finder
from kvstore.http.ui.jobs import jobs_readings, jobs_routes
from kvstore.http.ui.lease_listing import Digests
from kvstore.http.ui.operating import operating_actions, users_routes
from kvstore.http.ui.own_rights import OwnRights
from kvstore.http.ui.plans import plan_actions
from kvstore.http.ui.queues import Queues
from kvstore.http.ui.store_as_json import ObserverView, store_routes
from kvstore.http.ui.usage_as_json import usage_routes


class Visitor:
    """One visitor's handlers by URL path: `reads` for GET, and `actions` for POST.

    The cluster enforces permissions. `rights` only tells the handlers what to show.
    """

    def __init__(
        self,
        client: AsyncClient,
        observer: ObserverView,
        digests: Digests,
        user: str,
        rights: Sequence[Right] = (),
    ) -> None:
        self.rights = rights
        finder = Finder(client, OwnRights(client, user, rights))
        queues, jobs = Queues(client, finder), jobs_readings(client, finder)
        self._readings = queues.readings, jobs
        routes = [
            *store_routes(client, observer, user=user, rights=rights, digests=digests),
            *changes_routes(client, user=user, rights=rights),
            *download_routes(client),
            *jobs_routes(jobs),
            *queues.routes(),
            *usage_routes(client, observer, user=user, rights=rights),
            *users_routes(client, user, rights),
        ]
        self.reads: dict[str, Callable[[Request], Awaitable[Response]]] = {
            each.path: each.endpoint for each in routes
        }
        actions = (
            editing_actions(client)
            | plan_actions(client)
            | operating_actions(client, digests)
            | queues.actions()
        )
        self.actions: dict[str, Action] = {
            f"/api/{path}": partial(self._act, action) for path, action in actions.items()
        }

    async def _act(self, action: Action, given: Given) -> Found:
        """Whoever has changed something sees it at once, also after an error midway."""
        try:
            return await action(given)
        finally:
            for each in self._readings:
                each.forget()
