"""The store for the page: keys with their history, leases, locks and watches, as JSON. Nothing here writes.

May know: the client, what the observer saw, and how a request asks. `store_routes()` has all paths. Each
answer is one page of something, so it takes as long with a million keys as with ten.

- In JSON, keys and values are text. A byte that is not valid UTF-8 becomes a lone surrogate, as with Python's
  "surrogateescape". In a URL, keys are percent-encoded bytes.
- Without a leader, any node answers from what it has. The answer then has `is_stale`.
"""

from __future__ import annotations

import asyncio
import json
import time
from bisect import bisect_right
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final, Protocol, TypeAlias
from urllib.parse import unquote_to_bytes

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from kvstore.client import (
    AssentError,
    AsyncClient,
    Compacted,
    KeyValue,
    PermissionDenied,
    RequestRefused,
    TooLarge,
    Unreachable,
    UpgradeNeeded,
)
from kvstore.client.ops.kv import key_prefix
from kvstore.client.ops.tree import tree_path
from kvstore.http.key_history import last_deletion, past_versions
from kvstore.http.lease_listing import Reading, SeenLease, read_leases
from kvstore.http.lock_queues import LockQueues, Queue
from kvstore.http.observation_types import SeenNode
from kvstore.http.problems import is_heard
from kvstore.http.revision_times import RevisionTimes
from kvstore.protocol_codes import ADMINISTERS, READS, TREE

PAGE: Final = 200  # names or keys in one answer
PAGE_LEASES: Final = 100
SHOWN_KEYS: Final = 3  # of each lease in a list
FEW_KEYS: Final = 100  # a list shows no keys for a lease with more than this: reading them takes too long
MOST_KEYS: Final = 10_000  # that a lease can have
VALUE_BYTES: Final = 64 << 10  # of a value, unless all of it is asked for
LABEL_BYTES: Final = 200  # of a value that says who holds a lock
FROM_LEADER: Final[Reading] = {"consistency": "linearizable", "timeout_seconds": 1.0}
FROM_ANY_NODE: Final[Reading] = {"consistency": "local", "timeout_seconds": 2.0}
# Keys that no path leads to, because they do not begin with a slash. An end of one zero byte means no end.
PATHLESS: Final = ((b"\0", b"/"), (b"0", b"\0"))

Found: TypeAlias = dict[str, Any]


class ObserverView(Protocol):
    """What this part needs of the observer."""

    @property
    def nodes(self) -> Sequence[SeenNode]: ...

    @property
    def revision_times(self) -> RevisionTimes: ...

    async def attend(self) -> None:
        """Polls the nodes again, unless their answers are fresh."""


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


Answer: TypeAlias = Callable[[Question, Reading], Awaitable[Found]]


def store_routes(client: AsyncClient, observer: ObserverView, *, user: str = "") -> list[Route]:
    """Returns the routes for a client that may read the store. `user` is the name in its key file."""
    store = _Store(client, observer, user)
    answers: dict[str, Answer] = {
        "keys": store.children,
        "keys/pathless": store.pathless,
        "keys/search": store.search,
        "keys/value": store.value,
        "keys/history": store.history,
        "leases": store.leases,
        "leases/keys": store.keys_of_lease,
        "locks": store.locks,
        "watches": store.watches,
    }
    return [route(path, answer) for path, answer in answers.items()]


def closed_store_routes(reason: str) -> list[Route]:
    """Returns routes that answer with the reason why the store is not shown."""

    async def refuse(_: Request) -> Response:
        return _json({"error": reason}, 403)

    parts = ("keys", "leases", "locks", "watches", "clients", "space")
    return [Route(f"/api/{part}{{rest:path}}", refuse) for part in parts]


def route(path: str, answer: Answer) -> Route:
    async def respond(request: Request) -> Response:
        try:
            question = Question(request.scope["query_string"])
            try:
                return _json(await answer(question, FROM_LEADER))
            except (RequestRefused, Unreachable):
                return _json({**await answer(question, FROM_ANY_NODE), "is_stale": True})
        except (AssentError, ValueError) as error:
            return _json({"error": str(error)}, _status_of(error))

    return Route(f"/api/{path}", respond, methods=["GET"])


def _json(found: Found, status: int = 200) -> Response:
    """Returns a JSON response. Non-ASCII is escaped, because lone surrogates cannot be encoded."""
    return Response(json.dumps(found), status, media_type="application/json")


def _status_of(error: Exception) -> int:
    if isinstance(error, PermissionDenied):
        return 403
    return 503 if isinstance(error, RequestRefused | Unreachable) else 400


def text_of(data: bytes) -> str:
    return data.decode("utf-8", "surrogateescape")


def beginning_of(value: bytes, most_bytes: int) -> bytes:
    """Returns the first bytes of a value, without splitting a UTF-8 character."""
    end = most_bytes
    while len(value) > end > most_bytes - 3 and value[end] & 0xC0 == 0x80:
        end -= 1
    return value[:end]


def just_before(name: bytes) -> bytes:
    """Returns bytes that sort before `name`, but after any text that sorts before it."""
    return name[:-1] + bytes([name[-1] - 1]) + b"\xff" if name[-1] else name[:-1]


async def _nothing() -> None:
    """A placeholder for a read that is not needed."""


class _Store:
    def __init__(self, client: AsyncClient, observer: ObserverView, user: str) -> None:
        self._client = client
        self._observer = observer
        self._user = user
        self._locks = LockQueues(client)

    # -- keys ------------------------------------------------------------------------------------------

    async def children(self, asked: Question, reading: Reading) -> Found:
        """The names directly below `path`: those after the name `after`, or from the name `from` on."""
        path, start, after = tree_path(asked.key("path")), asked.key("from"), asked.key("after")
        if start:
            after = just_before(start)
        is_first = not after
        try:
            page, nameless, pathless = await asyncio.gather(
                self._client.children(path, start_after=after, limit=PAGE, **reading),
                self._nameless(path, reading) if is_first else _nothing(),
                self._count_pathless(reading) if is_first and not path else _nothing(),
            )
        except PermissionDenied as error:
            places = [] if path else await self._places(reading)
            if not places:
                raise
            return {"items": [], "more": False, "places": places, "refusal": str(error)}
        items = [[text_of(child.name), child.has_value, child.has_children] for child in page.items]
        found = {"items": [*(nameless or []), *items], "more": page.more}
        return found if pathless is None else {**found, "pathless": pathless}

    async def _nameless(self, path: bytes, reading: Reading) -> list[list[object]]:
        """Returns a child without a name if there are keys such as "/a/" or "/a//b". CHILDREN omits them."""
        own, below = await asyncio.gather(
            self._client.get(path + b"/", **reading),
            self._client.prefix(path + b"//", count_only=True, **reading),
        )
        return [["", own is not None, below.count > 0]] if own or below.count else []

    async def _count_pathless(self, reading: Reading) -> int:
        counts = (self._client.range(*span, count_only=True, **reading) for span in PATHLESS)
        try:
            return sum(page.count for page in await asyncio.gather(*counts))
        except PermissionDenied:
            return 0

    async def _places(self, reading: Reading) -> list[list[object]]:
        """Returns what this user may read if that is not everything: [path, True] or [prefix, False]."""
        if not self._user:
            return []
        try:
            user = await self._client.users.show(self._user, timeout_seconds=reading["timeout_seconds"])
        except AssentError:
            return []
        return [
            [text_of(right.key), right.scope == TREE]
            for right in user.rights
            if right.allows & READS and not right.allows & ADMINISTERS
        ]

    async def pathless(self, asked: Question, reading: Reading) -> Found:
        """The keys that no path leads to, after the key `after`."""
        after, keys, more = asked.key("after"), list[str](), False
        for first, end in PATHLESS:
            start = max(first, after + b"\0") if after else first
            if start < end or end == b"\0":
                page = await self._client.range(start, end, limit=PAGE, keys_only=True, **reading)
                keys += [text_of(item.key) for item in page.items]
                more = more or page.more
        return {"keys": keys[:PAGE], "more": more or len(keys) > PAGE}

    async def search(self, asked: Question, reading: Reading) -> Found:
        """The keys that begin with `prefix`, after the key `after`."""
        after = asked.key("after")
        start, end = key_prefix(asked.key("prefix"))
        page = await self._client.range(
            after + b"\0" if after else start, end, limit=PAGE, keys_only=True, **reading
        )
        return {"keys": [text_of(item.key) for item in page.items], "more": page.more, "count": page.count}

    async def value(self, asked: Question, reading: Reading) -> Found:
        """A key as it is, or as it was at `revision`. A long value is cut, unless `whole` is 1."""
        key, revision = asked.key("key"), asked.number("revision")
        try:
            record, below = await asyncio.gather(
                self._client.get(key, revision=revision, **reading), self._count_below(key, reading)
            )
        except Compacted as error:
            oldest = error.compact_revision
            raise ValueError(f"revision {revision} is forgotten: {oldest} is the oldest left") from None
        if record is None:
            return {"record": None, "below": below}
        value = record.value if asked.number("whole") else beginning_of(record.value, VALUE_BYTES)
        shown = {**self._version(record), "value": text_of(value), "is_cut": len(value) < len(record.value)}
        return {"record": shown, "below": below}

    async def _count_below(self, key: bytes, reading: Reading) -> int:
        try:
            return (await self._client.prefix(key + b"/", count_only=True, **reading)).count
        except (PermissionDenied, TooLarge):  # the longest keys have none below them
            return 0

    async def history(self, asked: Question, reading: Reading) -> Found:
        """Returns the key's versions at `revision` and before. With `search` 1, the key did not exist at
        `revision`, and the list begins with the revision that deleted it."""
        key, revision = asked.key("key"), asked.number("revision")
        deleted: list[Found] = []
        if asked.number("search"):
            search = await last_deletion(self._client, key, revision, reading["timeout_seconds"])
            if not search.deleted_at:
                then = "absent" if search.go_on_at else "compacted"
                return {"versions": [], "then": then, "go_on_at": search.go_on_at}
            deleted = [{"revision": search.deleted_at, "is_delete": True, **self._when(search.deleted_at)}]
            revision = search.deleted_at - 1
        past = await past_versions(self._client, key, revision, reading)
        versions = deleted + [self._version(version) for version in past.versions]
        return {"versions": versions, "then": past.then, "go_on_at": past.go_on_at}

    def _version(self, record: KeyValue) -> Found:
        """Describes a version. The lease id is a string: it has too many digits for a JavaScript number."""
        created = self._observer.revision_times.moment(record.create_revision)
        return {
            "revision": record.mod_revision,
            **self._when(record.mod_revision),
            "create_revision": record.create_revision,
            "created": created,
            "version": record.version,
            "size": len(record.value),
            "lease": str(record.lease or ""),
        }

    def _when(self, revision: int) -> Found:
        """The time of a revision: [Unix time, whether it is exact], or null."""
        return {"changed": self._observer.revision_times.moment(revision)}

    # -- leases, locks and watches ---------------------------------------------------------------------

    async def leases(self, asked: Question, reading: Reading) -> Found:
        """The leases that follow the id `after`, each with some of its keys."""
        ids = (await self._client.leases(**reading)).ids
        first = bisect_right(ids, asked.number("after"))
        some = ids[first : first + PAGE_LEASES]
        seen = await read_leases(self._client, some, FEW_KEYS, reading)
        owners = await self._owners(some, reading)
        leases = [_lease(lease, SHOWN_KEYS, owners) for lease in seen]
        last = str(some[-1]) if first + PAGE_LEASES < len(ids) else ""
        return {"leases": leases, "count": len(ids), "more_after": last}

    async def keys_of_lease(self, asked: Question, reading: Reading) -> Found:
        """The lease with this `id`, and all of its keys."""
        seen = await read_leases(self._client, [asked.number("id")], MOST_KEYS, reading)
        owners = await self._owners([lease.id for lease in seen], reading)
        return {"lease": _lease(seen[0], MOST_KEYS, owners) if seen else None}

    async def _owners(self, ids: Sequence[int], reading: Reading) -> dict[int, str]:
        """Returns the users of these leases. A node of an earlier version does not tell them."""
        try:
            return await self._client.lease_owners(ids, **reading) if ids else {}
        except UpgradeNeeded:
            return {}

    async def locks(self, asked: Question, reading: Reading) -> Found:
        """All locks and elections, or the one with this `name`."""
        name = asked.key("name").rstrip(b"/")
        names, is_all = ([name], True) if name else await self._locks.find(reading)
        queues = await asyncio.gather(*(self._locks.read(each, reading) for each in names[:PAGE]))
        shown = [each for queue in queues for each in queue.contenders[: None if name else 1]]
        owners = await self._owners([each.lease for each in shown], reading)
        return {
            "locks": [self._lock(queue, owners) for queue in queues if queue.size],
            "count": len(names),
            "is_all": is_all and len(names) <= PAGE,
        }

    def _lock(self, queue: Queue, owners: dict[int, str]) -> Found:
        since = self._observer.revision_times.moment(queue.held_since) if queue.held_since else None
        if since and not queue.is_since_exact:
            since = since._replace(is_exact=False)
        return {
            "name": text_of(queue.name),
            "count": queue.size,
            "since": since,
            "since_revision": queue.held_since,
            "contenders": [
                {
                    "key": text_of(each.key),
                    "says": text_of(beginning_of(each.value, LABEL_BYTES)),
                    "token": each.create_revision,
                    "lease": str(each.lease or ""),
                    "owner": owners.get(each.lease),
                }
                for each in queue.contenders
            ],
        }

    async def watches(self, _: Question, __: Reading) -> Found:
        """Each node's figures about its watchers. Nodes count streams, and do not report what is watched."""
        await self._observer.attend()
        now = time.time()
        nodes = sorted(self._observer.nodes, key=lambda each: (each.name, each.endpoint))
        return {"at": now, "nodes": [_watch_figures(node, now) for node in nodes]}


def _watch_figures(node: SeenNode, now: float) -> Found:
    """A silent node has none: its last answer says nothing about the present."""
    status, metrics = (node.status, node.metrics) if is_heard(node, now) else (None, {})
    return {
        "name": node.name or node.endpoint,
        "watchers": status.watchers if status else None,
        **{
            series: metrics.get(f"watch_{series}")
            for series in ("streams", "messages_total", "dropped_total")
        },
    }


def _lease(lease: SeenLease, most_keys: int, owners: dict[int, str]) -> Found:
    return {
        "id": str(lease.id),
        "owner": owners.get(lease.id),
        "remaining": lease.remaining_seconds,
        "ttl": lease.ttl_seconds,
        "count": lease.key_count,
        "keys": None if lease.keys is None else [text_of(key) for key in lease.keys[:most_keys]],
    }
