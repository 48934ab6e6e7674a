"""Who uses the cluster and what takes its space, as JSON for the web UI. Nothing here writes.

May know: the client, and what the observer saw. The parts of an answer need different rights. A part that
is refused is null and a gap, so that the web UI still shows the others.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple

from starlette.routing import Route

from kvstore.client import AssentError, AsyncClient, LimitExceeded, PermissionDenied, Right
from kvstore.client.ops.quotas import Quota, Quotas
from kvstore.client.ops.users import Limits, decode_limits, users_call
from kvstore.http.monitor.problems import is_heard
from kvstore.http.ui import gaps
from kvstore.http.ui.answers import Found, text_of
from kvstore.http.ui.lease_listing import Reading
from kvstore.http.ui.own_rights import OwnRights
from kvstore.http.ui.past_reader import PastReader
from kvstore.http.ui.read_routes import Question, route
from kvstore.http.ui.store_as_json import ObserverView, silence_of
from kvstore.protocol.clients import sum_paths, sum_users

MAX_CLIENTS: Final = 200  # in one answer, the busiest first
MAX_CHILDREN: Final = 100
NODE_SECONDS: Final = 1.0  # how long a node may take to say who its clients are
USAGE_SECONDS: Final = 4.0  # a path may have a million keys; the web UI gives up after five


def usage_routes(
    client: AsyncClient, observer: ObserverView, *, user: str = "", rights: Sequence[Right] = ()
) -> list[Route]:
    usage = _Usage(client, observer, OwnRights(client, user, rights))
    return [route("clients", usage.clients), route("space", usage.space)]


class _Usage:
    def __init__(self, client: AsyncClient, observer: ObserverView, rights: OwnRights) -> None:
        self._client = client
        self._observer = observer
        self._rights = rights

    async def clients(self, _: Question, reading: Reading) -> Found:
        """Users, clients and the busiest paths of all nodes together, and the limits of users."""
        limits, refused = await _unless_refused("limits", "limits", self._limits(reading))
        await self._observer.attend()
        cluster = self._client.cluster
        (nodes, lacking), (paths, paths_lacking) = await asyncio.gather(
            self._ask_all("clients", cluster.clients, "users", "clients"),
            self._ask_all("busiest paths", cluster.busiest_paths, "paths"),
        )
        clients = [{"node": node.node, **_plain(client)} for node in nodes for client in node.clients]
        clients.sort(key=lambda each: -each["reads"] - each["writes"] - each["refused"])
        shown, count = clients[:MAX_CLIENTS], len(clients) + sum(node.omitted for node in nodes)
        cut = count > len(shown) and gaps.cut(
            f"these are the {len(shown)} busiest of {count} clients", "clients"
        )
        silence = silence_of(self._observer.nodes, "users", "clients", "paths")
        return {
            "users": [_plain(user) for user in sum_users(nodes)],
            "clients": shown,
            "paths": [_plain(path) for path in sum_paths(paths)],
            "limits": limits,
            "gaps": [silence, *lacking, *paths_lacking, cut, refused],
        }

    async def _ask_all[Result](
        self, what: str, ask: Callable[..., Awaitable[Result]], *fields: str
    ) -> tuple[list[Result], list[gaps.Gap]]:
        """Returns the answers of the nodes that are not silent, and why some gave none."""
        answers, lacking = [], dict[str, gaps.Gap]()

        async def ask_one(name: str, endpoint: str) -> None:
            try:
                answers.append(await ask(endpoint, timeout_seconds=NODE_SECONDS))
            except LimitExceeded:
                raise
            except PermissionDenied as error:
                lacking[""] = gaps.rights(f"the {what} are hidden: {error}", *fields)
            except AssentError as error:
                lacking[name] = gaps.cut(f"the {what} of {name} are missing: {error}", *fields)

        heard = [node for node in self._observer.nodes if is_heard(node, time.time())]
        await asyncio.gather(*(ask_one(node.name, node.endpoint) for node in heard))
        return answers, [lacking[name] for name in sorted(lacking)]

    async def _limits(self, reading: Reading) -> list[Found]:
        call = users_call("", reading["consistency"])
        call.decode = decode_limits
        found: dict[str, Limits] = await self._client.lowlevel.ask(call, reading["timeout_seconds"])
        return [{"user": user, **_plain(limits)} for user, limits in sorted(found.items())]

    async def space(self, asked: Question, reading: Reading) -> Found:
        """Keys and bytes of `path` and of its largest children, and the quotas.

        The quotas come first, because they fail soonest if there is no leader.
        """
        reader = PastReader(self._client, reading)
        quotas: list[Quota] = await Quotas[AsyncClient](lambda steps, _: reader.run(steps)).list()
        hidden = not await self._rights.operates(reading) and gaps.rights(
            "only the quotas of paths that you may read are shown. The right “operate” shows all", "quotas"
        )
        usage, refused = await _unless_refused(
            "sizes", "usage", self._usage(asked.key("path") or b"/", reading)
        )
        cut = None
        if usage and usage["child_count"] > len(usage["children"]):
            cut = gaps.cut(
                f"these are the {len(usage['children'])} largest of {usage['child_count']} names", "usage"
            )
        return {"usage": usage, "quotas": [*map(_plain, quotas)], "gaps": [refused, cut, hidden]}

    async def _usage(self, path: bytes, reading: Reading) -> Found:
        found = await self._client.usage(
            path, limit=MAX_CHILDREN, consistency=reading["consistency"], timeout_seconds=USAGE_SECONDS
        )
        return _plain(found) | {"children": [_plain(child) for child in found.children]}


def _plain(record: NamedTuple) -> Found:
    return {
        name: text_of(value) if isinstance(value, bytes) else value
        for name, value in record._asdict().items()
    }


async def _unless_refused[Result](
    what: str, field: str, asked: Awaitable[Result]
) -> tuple[Result | None, gaps.Gap | None]:
    try:
        return await asked, None
    except PermissionDenied as error:
        return None, gaps.rights(f"the {what} are hidden: {error}", field)
