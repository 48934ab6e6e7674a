"""The store for the web UI: keys with their history, leases, locks and watches, as JSON. Nothing here writes.

May know: the client, what the observer saw, and how a request asks. `store_routes()` has all paths. Each
answer is one page of something, so it takes as long with a million keys as with ten.

- In JSON, keys and values are text. A byte that is not valid UTF-8 becomes a lone surrogate, as with Python's
  "surrogateescape". In a URL, keys are percent-encoded bytes.
- An answer that is stale, cut short or limited by the user's rights says so in its `gaps`.
- With `at`, a revision or a time, the keys are shown as they were then.
"""

import asyncio
import time
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from itertools import accumulate
from typing import Final, Protocol

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from kvstore.client import (
    AsyncClient,
    Compacted,
    KeyValue,
    PermissionDenied,
    Right,
    TooLarge,
)
from kvstore.client.history.past import read_past
from kvstore.client.history_results import Stamp
from kvstore.client.locks.contenders import lock_of
from kvstore.client.ops.kv import key_prefix, key_range, one_key
from kvstore.client.ops.tree import children_call, tree_path
from kvstore.http.monitor.observation_types import SeenNode
from kvstore.http.monitor.problems import is_heard
from kvstore.http.ui import gaps
from kvstore.http.ui.answers import Found, as_json, in_words, text_of
from kvstore.http.ui.key_history import last_deletion, past_versions
from kvstore.http.ui.key_search import ALL_KEYS, keys_containing, readable_spans
from kvstore.http.ui.lease_listing import MAX_KEYS, Digests, Reading, SeenLease, list_leases, read_leases
from kvstore.http.ui.locks import Line, LockLines
from kvstore.http.ui.own_rights import UNKNOWN_PATHS, OwnRights
from kvstore.http.ui.past_reader import Moment, PastReader
from kvstore.http.ui.read_routes import Answer, Question, route
from kvstore.http.ui.recipe_places import is_lock, slots_of
from kvstore.recipes.queue_upkeep import is_shared_lease

PAGE: Final = 200  # names or keys in one answer
PAGE_LEASES: Final = 100
SHOWN_KEYS: Final = 3  # of each lease in a list
FEW_KEYS: Final = 100  # a list reads the keys of each lease with no more than this
FURTHER_KEYS: Final = 20_000  # and this many of larger leases
MAX_MOMENTS: Final = 1000
VALUE_BYTES: Final = 64 << 10  # of a value, unless all of it is asked for
LABEL_BYTES: Final = 200  # of a value that says who holds a lock
# Keys that no path leads to, because they do not begin with a slash. An end of one zero byte means no end.
PATHLESS: Final = ((b"\0", b"/"), (b"0", b"\0"))


class ObserverView(Protocol):
    """What this part needs of the observer."""

    @property
    def nodes(self) -> Sequence[SeenNode]: ...

    async def attend(self) -> None:
        """Polls the nodes again, unless their answers are fresh."""


def store_routes(
    client: AsyncClient,
    observer: ObserverView,
    *,
    user: str = "",
    rights: Sequence[Right] = (),
    digests: Digests | None = None,
) -> list[Route]:
    """Returns the routes for a client that may read the store. `user` is the name of its user."""
    store = _Store(client, observer, OwnRights(client, user, rights), digests or Digests(client))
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
        return as_json({"error": reason}, 403)

    parts = ("keys", "changes", "leases", "locks", "jobs", "queues", "watches", "clients", "space", "users")
    return [Route(f"/api/{part}{{rest:path}}", refuse) for part in parts]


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


def told(stamp: Stamp | None) -> Found:
    """Describes a revision. Its time is [Unix time, whether it is exact]. What is not known is null."""
    if stamp is None:
        return {"changed": None, "author": None, "message": None}
    changed = Moment(stamp.time.timestamp(), True)
    return {"changed": changed, "author": stamp.author, "message": stamp.message}


async def _nameless(reader: PastReader, path: bytes, revision: int) -> list[list[object]]:
    """Returns a child without a name if there are keys such as "/a/" or "/a//b". CHILDREN omits them."""
    spans = one_key(path + b"/"), key_prefix(path + b"//")
    own, below = await asyncio.gather(*(reader.range(it, revision=revision, count_only=True) for it in spans))
    return [["", own.count > 0, below.count > 0]] if own.count or below.count else []


async def _count_pathless(reader: PastReader, revision: int) -> int:
    counts = (reader.range(span, revision=revision, count_only=True) for span in PATHLESS)
    try:
        return sum(page.count for page in await asyncio.gather(*counts))
    except PermissionDenied, Compacted:  # a kept root has only the keys of paths
        return 0


async def _count_below(reader: PastReader, key: bytes, revision: int) -> int:
    try:
        return (await reader.range(key_prefix(key + b"/"), revision=revision, count_only=True)).count
    except PermissionDenied, TooLarge:  # the longest keys have none below them
        return 0


async def _versions(reader: PastReader, records: list[KeyValue]) -> list[Found]:
    """Describes versions. A lease id is a string: it has too many digits for a JavaScript number."""
    asked = {(each.key, at) for each in records for at in (each.mod_revision, each.create_revision) if at}
    stamps = await reader.stamps(sorted(asked))
    long_ago = await reader.long_ago() if len(stamps) < len(asked) else None

    def moment(revision: int) -> Moment | None:
        return Moment(stamps[revision].time.timestamp(), True) if revision in stamps else long_ago

    return [
        {
            "revision": record.mod_revision,
            **told(stamps.get(record.mod_revision)),
            "changed": moment(record.mod_revision),
            "create_revision": record.create_revision,
            "created": moment(record.create_revision) if record.create_revision else None,
            "version": record.version,
            "size": len(record.value),
            "lease": str(record.lease or ""),
            "is_purged": not record.create_revision,
        }
        for record in records
    ]


async def shown_record(reader: PastReader, record: KeyValue, *, is_whole: bool) -> Found:
    """Describes a version with its value, which is cut if it is long, unless `is_whole`."""
    value = record.value if is_whole else beginning_of(record.value, VALUE_BYTES)
    [version] = await _versions(reader, [record])
    shown = {**version, "value": text_of(value), "is_cut": len(value) < len(record.value)}
    lock = lock_of(record.key, record.lease)
    if lock and not await reader.run(is_lock(lock, record)):
        return {**shown, "lock": "", "is_of_recipe": True}
    return {**shown, "lock": text_of(lock)}


class _Store:
    def __init__(
        self, client: AsyncClient, observer: ObserverView, rights: OwnRights, digests: Digests
    ) -> None:
        self._digests = digests
        self._client = client
        self._observer = observer
        self._rights = rights
        self._locks = LockLines(client, rights)
        self._moments: dict[int, Moment | None] = {}  # by the revision since which a lock is held

    # -- keys ------------------------------------------------------------------------------------------

    async def children(self, asked: Question, reading: Reading) -> Found:
        """The names directly below `path`: those after the name `after`, or from the name `from` on."""
        path, start, after = tree_path(asked.key("path")), asked.key("from"), asked.key("after")
        if start:
            after = just_before(start)
        is_first, reader = not after, PastReader(self._client, reading)
        try:
            revision = await reader.revision(asked.key("at"), path, "tree")
            page, nameless, pathless = await asyncio.gather(
                reader.run(read_past(children_call(path, "linearizable", PAGE, after, revision))),
                _nameless(reader, path, revision) if is_first else _nothing(),
                _count_pathless(reader, revision) if is_first and not path else _nothing(),
            )
        except PermissionDenied as error:
            places = [] if path else await self._rights.places(reading)
            if not places:
                raise
            return {"items": [], "more": False, "places": places, "refusal": str(error)}
        except Compacted as error:
            kept = [] if path else [each.path for each in await reader.history.kept() if each.path != b"/"]
            if not kept:
                raise
            places = [[text_of(each), True] for each in kept]
            return {
                "items": [],
                "more": False,
                "places": places,
                "refusal": in_words(error),
                "are_kept": True,
            }
        items = [[text_of(child.name), child.has_value, child.has_children] for child in page.items]
        found = {"items": [*(nameless or []), *items], "more": page.more}
        return found if pathless is None else {**found, "pathless": pathless}

    async def pathless(self, asked: Question, reading: Reading) -> Found:
        """The keys that no path leads to, after the key `after`, or from the key `from` on."""
        after, keys, more = asked.key("after"), list[str](), False
        reader = PastReader(self._client, reading)
        revision = await reader.revision(asked.key("at"), b"", "prefix")
        for first, end in PATHLESS:
            start = max(first, after + b"\0" if after else asked.key("from"))
            if start < end or end == b"\0":
                page = await reader.range(
                    key_range(start, end), limit=PAGE, revision=revision, keys_only=True
                )
                keys += [text_of(item.key) for item in page.items]
                more = more or page.more
        return {"keys": keys[:PAGE], "more": more or len(keys) > PAGE}

    async def search(self, asked: Question, reading: Reading) -> Found:
        """The keys that begin with `prefix`, after the key `after`. With `name`, those that contain it."""
        after, reader = asked.key("after"), PastReader(self._client, reading)
        if asked.key("name"):
            return await self._search_within(asked, reading)
        start, end = key_prefix(asked.key("prefix"))
        revision = await reader.revision(asked.key("at"), asked.key("prefix"), "prefix")
        span = key_range(after + b"\0" if after else start, end)
        page = await reader.range(span, limit=PAGE, revision=revision, keys_only=True)
        return {"keys": [text_of(item.key) for item in page.items], "more": page.more, "count": page.count}

    async def _search_within(self, asked: Question, reading: Reading) -> Found:
        reader = PastReader(self._client, reading)
        revision = await reader.revision(asked.key("at"), b"", "prefix")
        search = partial(
            keys_containing, reader, asked.key("name"), after=asked.key("after"), revision=revision, most=PAGE
        )
        gap = None
        try:
            keys, go_on_after = await search([ALL_KEYS])
        except PermissionDenied:
            if not (spans := [*readable_spans(await self._rights.read(reading))]):
                raise
            keys, go_on_after = await search(spans)
            usual = "only the keys that you may read were searched"
            gap = gaps.rights(UNKNOWN_PATHS if self._rights.has_unknown_paths else usual, "keys")
        found = {
            "keys": [*map(text_of, keys)],
            "more": bool(go_on_after),
            "go_on_after": text_of(go_on_after),
        }
        return found | {"gaps": [gap]}

    async def value(self, asked: Question, reading: Reading) -> Found:
        """A key as it is, or as it was at `revision`. A long value is cut, unless `whole` is 1."""
        key, reader = asked.key("key"), PastReader(self._client, reading)
        tree_revision = await reader.revision(asked.key("at"), key, "key")
        revision = asked.number("revision") or tree_revision
        try:
            page, below = await asyncio.gather(
                reader.range(one_key(key), revision=revision), _count_below(reader, key, tree_revision)
            )
        except PermissionDenied:
            with suppress(PermissionDenied, TooLarge):  # the user's right may be one to the prefix
                rest = await reader.range(key_prefix(key + b"/"), revision=tree_revision, count_only=True)
                return {"record": None, "below": rest.count, "is_hidden": True}
            raise
        if not page.items:
            return {"record": None, "below": below}
        shown = await shown_record(reader, page.items[0], is_whole=bool(asked.number("whole")))
        if (lease := page.items[0].lease) and not revision:
            return {"record": shown, "below": below, **await self._time_left(lease, reading)}
        return {"record": shown, "below": below}

    async def _time_left(self, lease: int, reading: Reading) -> Found:
        """Asks first whether the user may see the lease: a refusal would be a line in the audit log."""
        is_own = (await self._owners([lease], reading)).get(lease) == self._rights.user
        if not (is_own or await self._rights.operates(reading)):
            why = "the time left on another user's lease needs the right “operate”"
            return {"gaps": [gaps.rights(why, "remaining")]}
        info = await self._client.lease_info(lease, **reading)
        return {"remaining": _remaining(info.remaining_seconds, reading)}

    async def history(self, asked: Question, reading: Reading) -> Found:
        """Returns the key's versions at `revision` and before. With `search` 1, the key did not exist at
        `revision`, and the list begins with the revision that deleted it."""
        key, revision = one_key(asked.key("key"))[0], asked.number("revision")
        reader = PastReader(self._client, reading)
        deleted: list[Found] = []
        if asked.number("search"):
            deleted_at = await last_deletion(reader, key, revision)
            if not deleted_at:
                return {"versions": [], "then": "compacted", "go_on_at": 0}
            stamp = (await reader.stamps([(key, deleted_at)])).get(deleted_at)
            deleted = [{"revision": deleted_at, "is_delete": True, **told(stamp)}]
            revision = deleted_at - 1
        past = await past_versions(reader, key, revision)
        versions = deleted + await _versions(reader, past.versions)
        return {"versions": versions, "then": past.then, "go_on_at": past.go_on_at}

    # -- leases, locks and watches ---------------------------------------------------------------------

    async def leases(self, asked: Question, reading: Reading) -> Found:
        """The leases that follow the id `after`, each with some of its keys."""
        ids, total = await list_leases(self._client, reading, PAGE_LEASES + 1, after=asked.number("after"))
        some = ids[:PAGE_LEASES]
        seen = await read_leases(self._client, some, FEW_KEYS, reading)
        large = [lease for lease in seen if lease.key_count > FEW_KEYS]
        totals = accumulate(lease.key_count for lease in large)
        further = [lease.id for lease, keys in zip(large, totals, strict=True) if keys <= FURTHER_KEYS]
        named = {lease.id: lease for lease in await read_leases(self._client, further, MAX_KEYS, reading)}
        seen = [named.get(lease.id, lease) for lease in seen]
        owners = await self._owners(some, reading)
        leases = [_lease(lease, SHOWN_KEYS, owners, reading) for lease in seen]
        last = str(some[-1]) if len(ids) > PAGE_LEASES else ""
        return {"leases": leases, "count": total, "more_after": last, "gaps": [_hidden_keys(seen)]}

    async def keys_of_lease(self, asked: Question, reading: Reading) -> Found:
        """The lease with this `id`, and all of its keys."""
        seen = await read_leases(self._client, [asked.number("id")], MAX_KEYS, reading)
        owners = await self._owners([lease.id for lease in seen], reading)
        if not seen:
            return {"lease": None}
        lease = _lease(seen[0], MAX_KEYS, owners, reading) | {
            "digest": await self._digests.of(seen[0], reading)
        }
        return {"lease": lease, "gaps": [_hidden_keys(seen)]}

    async def _owners(self, ids: Sequence[int], reading: Reading) -> dict[int, str]:
        return await self._client.lease_owners(ids, **reading) if ids else {}

    async def locks(self, asked: Question, reading: Reading) -> Found:
        """All locks and elections, or the one with this `name`."""
        name = asked.key("name").rstrip(b"/")
        names, lacking, _ = ([name], [], 0) if name else await self._locks.find(reading)
        lines, unread = await self._locks.read_some(names, PAGE, reading, is_named=bool(name))
        shown = [each for line in lines for each in line.contenders[: None if name else 1]]
        owners = await self._owners([each.lease for each in shown], reading)
        locks = await asyncio.gather(*(self._lock(each, owners, reading) for each in lines))
        return {"locks": locks, "gaps": [*lacking, *unread]}

    async def _lock(self, line: Line, owners: dict[int, str], reading: Reading) -> Found:
        since = await self._moment(line.held_since, reading) if line.held_since else None
        if since and not line.is_since_exact:
            since = since._replace(is_exact=False)
        return {
            "name": text_of(line.name),
            "count": line.size,
            "holders": line.holders,
            "slots": slots_of(line.name, line.contenders[0]),
            "is_of_recipe": line.is_of_recipe,
            "since": since,
            "since_revision": line.held_since,
            "contenders": [
                {
                    "key": text_of(each.key),
                    "says": text_of(beginning_of(each.value, LABEL_BYTES)),
                    "token": each.create_revision,
                    "lease": str(each.lease or ""),
                    "owner": owners.get(each.lease),
                }
                for each in line.contenders
            ],
        }

    async def _moment(self, revision: int, reading: Reading) -> Moment | None:
        """Asks once for each revision, so a lock's time stays exact after a compaction."""
        if revision not in self._moments:
            self._moments[revision] = await PastReader(self._client, reading).moment(revision)
            if len(self._moments) > MAX_MOMENTS:
                del self._moments[next(iter(self._moments))]
        return self._moments.get(revision)

    async def watches(self, _: Question, __: Reading) -> Found:
        """Each node's figures about its watchers. Nodes count streams, and do not report what is watched."""
        await self._observer.attend()
        now = time.time()
        nodes = sorted(self._observer.nodes, key=lambda each: (each.name, each.endpoint))
        return {
            "at": now,
            "nodes": [_watch_figures(node, now) for node in nodes],
            "gaps": [silence_of(nodes, "nodes")],
        }


def silence_of(nodes: Sequence[SeenNode], *fields: str) -> gaps.Gap | None:
    """Returns the gap of an answer to which each node adds its own figures."""
    silent = sorted(node.name or node.endpoint for node in nodes if not is_heard(node, time.time()))
    if not silent:
        return None
    return gaps.cut(f"the figures of silent nodes are missing: {', '.join(silent)}", *fields)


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


def _remaining(seconds: int | None, reading: Reading) -> int | None:
    """Only a leader knows when a lease ends."""
    return None if reading["consistency"] == "local" else seconds


def _hidden_keys(leases: Sequence[SeenLease]) -> gaps.Gap | None:
    if not any(lease.is_hidden for lease in leases):
        return None
    return gaps.rights("the keys of a lease are named only if you have the right to read all of them", "keys")


def _lease(lease: SeenLease, most_keys: int, owners: dict[int, str], reading: Reading) -> Found:
    return {
        "id": str(lease.id),
        "owner": None if is_shared_lease(lease.id) else owners.get(lease.id),  # the cluster names root
        "is_shared": is_shared_lease(lease.id),
        "remaining": _remaining(lease.remaining_seconds, reading),
        "ttl": lease.ttl_seconds,
        "count": lease.key_count,
        "keys": None if lease.keys is None else [text_of(key) for key in lease.keys[:most_keys]],
    }
