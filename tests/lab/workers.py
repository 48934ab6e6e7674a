"""What the clients of a lab do: write and read, hold locks and leases, and follow changes.

Knows the client library by `faces.py`, and writes all that it sees into a notebook. Every value is written
once, so that each result tells which write it is of. Nothing is judged here.
"""

import asyncio
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from random import Random
from typing import Any

from kvstore.client import Compare, KeyValue, Operation
from kvstore.client.range_results import RangeResult
from kvstore.errors import AssentError, MaybeApplied
from kvstore.protocol import prefix_range
from kvstore.protocol.key_paths import below
from tests.lab.faces import Face
from tests.lab.records import MAYBE, NO, Notebook

GROUPS = (b"a", b"b", b"c")
KEYS_PER_GROUP = 4
TALLIES = 3  # keys that are only ever put, so that their version counts the puts
LOCKS = 2
TTL_SECONDS = (2, 3, 4)
WAIT_SECONDS = 3.0  # for a lock
LISTEN_SECONDS = 0.1


@dataclass(slots=True)
class Room:
    """What all workers of a process share in one round."""

    notebook: Notebook
    base: bytes
    first_revision: int
    pause_seconds: float
    ttls_seconds: Sequence[float] = TTL_SECONDS  # of locks and leases
    wait_seconds: float = WAIT_SECONDS
    is_writing: bool = True
    last_revision: int | None = None  # what watches have to hear of, once it is known
    seen_revision: int = 0  # the newest that an answer named


class Worker(ABC):
    """Works on its own until the round is over. Owned by its process."""

    def __init__(self, face: Face, room: Room, name: str, random: Random) -> None:
        self.name = name
        self._face = face
        self._room = room
        self._random = random
        self._values = 0

    async def run(self) -> None:
        while self._room.is_writing:
            await self._step()
            await self._pause()

    @abstractmethod
    async def _step(self) -> None:
        """One operation, or a few that belong together."""

    async def _pause(self) -> None:
        await asyncio.sleep(self._random.expovariate(1 / self._room.pause_seconds))

    def _new_value(self) -> bytes:
        self._values += 1
        return b"%s.%d" % (self.name.encode(), self._values)

    async def _ask(
        self,
        kind: str,
        key: bytes,
        call: Callable[[Any], Any],
        note: Callable[[Any], dict[str, Any]] = lambda _: {},
        **fields: Any,
    ) -> Any:
        """Asks, and writes down what comes of it. Returns None after an error."""
        notebook = self._room.notebook
        fields |= {"is_etcd": self._face.is_etcd, "is_json": self._face.is_json}
        number = notebook.begin("call", kind=kind, key=key, called=time.monotonic(), **fields)
        try:
            result = await self._face.ask(call)
        except AssentError as error:
            applied = MAYBE if isinstance(error, MaybeApplied) else NO
            notebook.add(number, "failure", error=type(error).__name__, applied=applied, message=str(error))
            return None
        answer: dict[str, Any] = {"returned": time.monotonic()} | note(result)
        notebook.add(number, "answer", **answer)
        self._room.seen_revision = max(self._room.seen_revision, answer.get("revision", 0))
        return result


# ---------------------------------------------------------------- keys


class Writer(Worker):
    """Writes and reads a few keys that all writers share."""

    def __init__(self, face: Face, room: Room, name: str, random: Random) -> None:
        super().__init__(face, room, name, random)
        self._known: dict[bytes, KeyValue | None] = {}  # what was last found there

    def _ways(self) -> dict[Callable[..., Any], int]:
        return {
            self._put: 28,
            self._get: 16,
            self._read_with_revision: 8,
            self._delete: 8,
            self._clear: 2,
            self._list: 5,
            self._compare_and_set: 20,
            self._read_past: 3,
            self._read_local: 4,
            self._tally: 10,
        }

    async def _step(self) -> None:
        ways = self._ways()
        [way] = self._random.choices(list(ways), list(ways.values()))
        group = b"%s/k/%s/" % (self._room.base, self._random.choice(GROUPS))
        await way(group, b"%s%d" % (group, self._random.randrange(KEYS_PER_GROUP)))

    async def _put(self, group: bytes, key: bytes) -> None:
        value = self._new_value()
        await self._ask("put", key, lambda client: client.put(key, value), _revision, value=value)

    async def _tally(self, group: bytes, key: bytes) -> None:
        await self._put(group, b"%s/k/tally/%d" % (self._room.base, self._random.randrange(TALLIES)))

    async def _get(self, group: bytes, key: bytes) -> None:
        await self._ask("get", key, lambda client: client.get(key), self._note_one(key))

    def _note_one(self, key: bytes) -> Callable[[KeyValue | None], dict[str, Any]]:
        def note(found: KeyValue | None) -> dict[str, Any]:
            self._known[key] = found
            return {"records": [] if found is None else [found]}

        return note

    async def _read_with_revision(self, group: bytes, key: bytes) -> None:
        await self._ask("get", key, lambda client: client.range(key, key + b"\0"), self._note_range)

    def _note_range(self, found: RangeResult) -> dict[str, Any]:
        self._known.update((item.key, item) for item in found.items)
        return {"revision": found.revision, "records": found.items}

    async def _delete(self, group: bytes, key: bytes) -> None:
        self._known[key] = None
        await self._ask("delete", key, lambda client: client.delete(key), _deleted)

    async def _clear(self, group: bytes, key: bytes) -> None:
        await self._ask(
            "clear",
            group,
            lambda client: client.delete_prefix(group, previous=True),
            lambda result: _deleted(result) | {"records": result.previous},
            range_end=prefix_range(group)[1],
        )

    async def _list(self, group: bytes, key: bytes) -> None:
        end = prefix_range(group)[1]
        await self._ask("list", group, lambda client: client.prefix(group), self._note_range, range_end=end)

    async def _read_past(self, group: bytes, key: bytes) -> None:
        oldest, newest = self._room.first_revision, self._room.seen_revision
        if newest > oldest:
            past = self._random.randint(oldest, newest)
            await self._ask(
                "past",
                group,
                lambda client: client.prefix(group, revision=past),
                lambda found: {"revision": found.revision, "records": found.items},
                range_end=prefix_range(group)[1],
                past=past,
            )

    async def _read_local(self, group: bytes, key: bytes) -> None:
        await self._ask(
            "local",
            group,
            lambda client: client.prefix(group, consistency="local"),
            lambda found: {"revision": found.revision, "records": found.items},
            range_end=prefix_range(group)[1],
        )

    async def _compare_and_set(self, group: bytes, key: bytes) -> None:
        """Puts a key if it is as it was last seen. Sometimes another one goes or comes with it."""
        known, value = self._known.get(key), self._new_value()
        other = b"%s%d" % (group, self._random.randrange(KEYS_PER_GROUP))
        toggled = other if other != key and self._random.random() < 0.4 else b""
        is_same = Compare.is_absent(key) if known is None else Compare.is_unchanged(known)
        then = [Operation.put(key, value)]
        if toggled:
            remove, put = Operation.delete(toggled), Operation.put(toggled, value)
            then.append(Operation.nested([Compare.exists(toggled)], [remove], [put]))
        look = Operation.prefix(group)

        def note(result: Any) -> dict[str, Any]:
            found = self._note_range(result.results[-1])
            existed = result.results[1].succeeded if result.succeeded and toggled else None
            return found | {"revision": result.revision, "succeeded": result.succeeded, "existed": existed}

        await self._ask(
            "txn",
            group,
            lambda client: client.txn().when(is_same).then(*then, look).otherwise(look).commit(),
            note,
            range_end=prefix_range(group)[1],
            compared=key,
            expected=None if known is None else known.value,
            toggled=toggled,
            value=value,
        )


def _revision(result: Any) -> dict[str, Any]:
    return {"revision": result.revision}


def _deleted(result: Any) -> dict[str, Any]:
    return {"revision": result.revision, "deleted": result.deleted}


# ---------------------------------------------------------------- locks and leases


class Owner(Worker):
    """Has something for a while, and writes down for how long it may be sure of it."""

    def _claim(self, number: int, owned: Any) -> bool:
        """Returns False once it is lost."""
        since = time.monotonic()
        left = owned.remaining()
        if left <= 0 or owned.lost.is_set():
            self._room.notebook.add(number, "lost", at=since)
            return False
        self._room.notebook.add(number, "claim", since=since, until=since + left)
        return True


class Holder(Owner):
    """Takes a lock, and writes its token where all holders of that lock do."""

    async def _step(self) -> None:
        place = self._random.randrange(LOCKS)
        name, guarded = b"%s/lock/%d" % (self._room.base, place), b"%s/guarded/%d" % (self._room.base, place)
        made: list[Any] = []

        def acquire(client: Any) -> Any:
            ttl_seconds = self._random.choice(self._room.ttls_seconds)
            made.append(client.lock(name, ttl_seconds=ttl_seconds, wait_seconds=self._room.wait_seconds))
            return made[0].acquire()

        called = time.monotonic()
        if await self._ask("lock", name, acquire) is None:
            return
        [lock] = made
        notebook = self._room.notebook
        number = notebook.begin(
            "hold", kind="lock", name=name, token=lock.token, called=called, acquired=time.monotonic()
        )
        for _ in range(self._random.randint(1, 6)):
            if not self._claim(number, lock):
                break
            await self._write(number, lock, guarded)
            await self._pause()
        notebook.add(number, "given_up", at=time.monotonic())
        await self._ask("unlock", name, lambda _: lock.release())

    async def _write(self, number: int, lock: Any, guarded: bytes) -> None:
        """A write that the store refuses once another client may hold the lock."""
        put = Operation.put(guarded, b"%d" % lock.token)
        done = await self._ask(
            "guarded", guarded, lambda client: client.txn().when(lock.is_held()).then(put).commit(), _revision
        )
        if done is not None and not done.succeeded:
            self._room.notebook.add(number, "refused", at=time.monotonic())


class Lessee(Owner):
    """Puts a key with a lease that the library renews, and ends it in one of two ways."""

    async def _step(self) -> None:
        called = time.monotonic()
        ttl_seconds = self._random.choice(self._room.ttls_seconds)
        lease = await self._ask("lease", self._room.base, lambda client: client.lease(ttl_seconds))
        if lease is None:
            return
        value = self._new_value()
        key = b"%s/leased/%s" % (self._room.base, value)
        put = await self._ask(
            "put", key, lambda client: client.put(key, value, lease=lease), _revision, value=value
        )
        notebook = self._room.notebook
        number = notebook.begin(
            "hold", kind="lease", name=key, token=lease.id, called=called, acquired=time.monotonic()
        )
        for _ in range(self._random.randint(1, 60)):
            if put is None or not self._claim(number, lease) or not self._room.is_writing:
                break
            await self._pause()
        if self._random.random() < 0.5:
            lease.release()  # it lasts as long as was promised
        else:
            notebook.add(number, "given_up", at=time.monotonic())
            await self._ask("revoke", key, lambda _: lease.revoke())


# ---------------------------------------------------------------- watches


class Follower(Worker):
    """Has one watch at a time. It ends them at random, and goes on behind the last revision that it had."""

    def __init__(self, face: Face, room: Room, name: str, random: Random) -> None:
        super().__init__(face, room, name, random)
        base = room.base
        one_key = b"%s/k/a/0" % base
        self._start, self._method, span, path, self._options = random.choice(
            [
                (room.first_revision, "watch", prefix_range(b"%s/k/" % base), b"", {"previous": True}),
                (0, "watch", prefix_range(b"%s/" % base), b"", {"progress": True}),
                (room.first_revision, "watch_tree", (base, below(base)[1]), base, {"previous": True}),
                (room.first_revision, "watch", (one_key, b""), b"", {}),
                (0, "watch", prefix_range(b"%s/k/" % base), b"", {"puts": False, "progress": True}),
            ]
        )
        self._span = span
        self._number = room.notebook.begin(
            "watch",
            key=span[0],
            range_end=span[1],
            path=path,
            start_revision=self._start,
            wants_previous="previous" in self._options,
            no_puts="puts" in self._options,
            name=f"the watch {name} of {span[0].decode()} from {self._start} on",
        )
        self._is_registered = False

    async def run(self) -> None:
        while not self._has_heard_all():
            await self._step()
            await self._pause()
        self._room.notebook.add(self._number, "heard_out")

    def _has_heard_all(self) -> bool:
        return self._room.last_revision is not None and self._start > self._room.last_revision

    async def _step(self) -> None:
        """One watch of the library, until it is ended."""
        key, end = self._span
        options: dict[str, Any] = (
            dict(self._options) if self._method == "watch_tree" else self._options | {"end": end}
        )
        options["start_revision"] = self._start

        def follow(client: Any) -> Any:
            return getattr(client, self._method)(key, **options)

        watch = await self._ask("watch", key, follow)
        if watch is None:
            return
        notebook = self._room.notebook
        if not self._is_registered:
            self._is_registered = True
            notebook.add(self._number, "registered", revision=watch.revision, at=time.monotonic())
        try:
            await self._listen(watch)
        finally:
            watch.cancel()
        self._start = watch.revision + 1
        notebook.add(self._number, "promise", revision=watch.revision)

    async def _listen(self, watch: Any) -> None:
        left = self._random.randint(20, 400)
        while left and not (self._room.last_revision and watch.revision >= self._room.last_revision):
            try:
                batch = await self._face.next_batch(watch, LISTEN_SECONDS)
            except AssentError as error:
                fields = {"error": type(error).__name__, "applied": NO, "message": str(error)}
                number = self._room.notebook.begin("call", kind="follow", key=self._span[0], called=0.0)
                self._room.notebook.add(number, "failure", **fields)
                return
            if batch is not None:
                left -= 1
                events = [(*event[:7], event.previous) for event in batch.events]
                fields = {"revision": batch.revision, "events": events, "at": time.monotonic()}
                self._room.notebook.add(self._number, "batch", **fields)
