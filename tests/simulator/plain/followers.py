"""JSON clients that follow keys with waiting requests, and compare each page with the model."""

from bisect import bisect_right
from functools import partial
from random import Random

from kvstore import protocol
from kvstore.base.codes import ADD_KEY, ADD_USER, GRANT, READS, REVOKE, TREE
from kvstore.protocol.users import Right, user_body
from tests.simulator.model import Record, StoreModel
from tests.simulator.plain.asker import Asker, Fields, record_of
from tests.simulator.tracing import Violation
from tests.simulator.workload import Workload

WAIT_SECONDS = 0, 1, 3, 3
GUEST_KEY = b"g" * 32
GUEST_RIGHT = Right(READS, TREE, b"", b"")
QUIET = {"key": "/quiet"}  # nobody writes it, so only time, rights and faults end such a wait


def changes_for(model: StoreModel, request: Fields, until: int) -> list[tuple[int, bytes, Record | None]]:
    """Returns what a `changes` request has to report up to a revision, by revision and then by key."""
    first = bisect_right(model.changes, request["after_revision"], key=lambda change: change[0])
    return [
        (revision, key, record)
        for revision, key, record in sorted(model.changes[first:], key=lambda change: change[:2])
        if revision <= until
        and (
            key.decode() == request["key"] if "key" in request else key.decode().startswith(request["prefix"])
        )
    ]


class Follower(Asker):
    """Sees each change once and in order, unless it is compacted. Owned by the workload."""

    def __init__(
        self, workload: Workload, name: str, rng: Random, keys: Fields, public_key: bytes = b""
    ) -> None:
        """`keys` has the field `key` or `prefix`."""
        super().__init__(workload, name, rng, public_key)
        self._keys = keys
        self._revision = 1

    def begin(self) -> None:
        if not self._workload.is_closing:
            request = {"op": "changes", "after_revision": self._revision, **self._keys}
            request["wait"] = self._rng.choice(WAIT_SECONDS)
            on_page = partial(self._on_page, request, self._model.revision, self._model.guest.granted_at)
            self._ask(request, on_page, "compacted", "permission_denied")

    def _on_page(self, request: Fields, floor: int, granted_at: int, page: Fields) -> None:
        """`floor` and `granted_at` are as the model had them when the request began."""
        if complaint := self._judge(request, floor, granted_at, page):
            raise Violation(f"{self.name} {complaint}: {request} was answered {page}")
        if page["ok"]:
            self._revision = page["revision"]
            self._cluster.trace.counts["json events"] += len(page["events"])
        elif page["error"] == "compacted":
            self._revision = self._model.revision

    def _judge(self, request: Fields, floor: int, granted_at: int, page: Fields) -> str:
        model, guest = self._model, self._model.guest
        if page.get("error") == "compacted":
            return "" if self._revision < model.compact_revision else "is refused a history that is there"
        if not page["ok"]:
            return (
                "is refused its right" if not self._public_key or 0 < granted_at == guest.granted_at else ""
            )
        if not (self._revision if page["more"] else floor) <= page["revision"] <= model.revision:
            return "got a page of the past or the future"
        events = [
            (each["mod_revision"], each["key"].encode(), record_of(each) if each["type"] == "put" else None)
            for each in page["events"]
        ]
        if self._public_key and not guest.granted_at and events and events[-1][0] > guest.last_readable:
            return "has a wait that outlives its right"
        expected = changes_for(model, request, page["revision"])
        return "" if events == expected else f"has a gap or a wrong event, and should have got {expected}"


class Administrator:
    """Adds the guest, and then grants and revokes its right in turn. The model tells it what is applied."""

    def __init__(self, workload: Workload, rng: Random, right: Right = GUEST_RIGHT) -> None:
        self._workload = workload
        self._rng = rng
        self._right = right

    def act(self) -> None:
        cluster, guest = self._workload.cluster, self._workload.oracles.model.guest
        if guest.key_number and self._workload.is_closing:
            return
        if not guest.key_number:
            changes, seconds = [(ADD_USER,), (ADD_KEY, b"main", GUEST_KEY)], 0.3
        elif guest.granted_at:
            changes, seconds = [(REVOKE, *self._right)], self._rng.uniform(0.0, 2.0)
        else:
            changes, seconds = [(GRANT, *self._right)], self._rng.uniform(0.0, 5.0)
        if leader := cluster.leader():
            bodies = [user_body(0, 0, 0, action, "guest", *rest) for action, *rest in changes]
            link = cluster.network.memory.connect_client(cluster.client_endpoint(leader.name))
            link.send(protocol.encode_request(protocol.WRITE, 1, 1000, bodies))
            cluster.schedule.after(1.0, link.close)
        cluster.schedule.after(seconds, self.act)
