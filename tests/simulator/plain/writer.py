"""A JSON client that writes in a session and reads. It shares its keys and history with binary clients."""

from functools import partial
from random import Random

from kvstore.protocol import prefix_range
from kvstore.protocol.key_paths import below
from tests.simulator.history import Seen
from tests.simulator.model import Record
from tests.simulator.plain.asker import Asker, Fields, record_of
from tests.simulator.tracing import Violation
from tests.simulator.workload import Workload

RECEIPT = "/receipt"  # the second key that each transaction puts


class Writer(Asker):
    """Owned by the workload."""

    def __init__(self, workload: Workload, name: str, rng: Random) -> None:
        super().__init__(workload, name, rng)
        self._cluster_name = self._session = ""
        self._sequence = self._writes = 0
        self._known: dict[bytes, Record] = {}  # as of its last list

    def begin(self) -> None:
        if self._workload.is_closing:
            return
        if not self._cluster_name:
            self._ask({"op": "status"}, self._on_status)
        elif not self._session:
            self._ask({"op": "open_session"}, self._on_session)
        elif self._rng.random() < 0.03:
            self._ask({"op": "close_session", "session": self._session}, self._on_session, "session_expired")
        elif self._rng.random() < 0.5:
            self._call(*self._draw_read())
        else:
            oldest_open = max(1, self._sequence + 1 - self._rng.choice([0, 3]))
            for _ in range(self._rng.choice([1, 1, 1, 3])):  # a node batches the writes of one turn
                self._sequence += 1
                head = {"session": self._session, "sequence": self._sequence, "oldest_open": oldest_open}
                fields, seen = self._draw_write()
                self._call(fields | head, seen)

    def _call(self, fields: Fields, seen: Seen) -> None:
        self._workload.history.add(seen)
        errors = ["session_expired"] * bool(self._cluster.swarm.max_sessions)
        errors += {"txn": ["condition_failed"], "past": ["compacted"]}.get(seen.kind, [])
        self._ask(fields | {"cluster": self._cluster_name}, partial(self._note, seen), *errors)

    def _on_status(self, answer: Fields) -> None:
        self._cluster_name = answer["cluster"]

    def _on_session(self, answer: Fields) -> None:
        self._session, self._sequence = answer.get("session", ""), 0

    def _draw_write(self) -> tuple[Fields, Seen]:
        self._writes += 1
        key, value = self._rng.choice(self._cluster.swarm.key_names), f"{self.name}-{self._writes}"
        kind = self._rng.choices(["put", "txn", "delete", "clear"], [4, 4, 1, 1])[0]
        seen = Seen(self.name, kind, key, self._schedule.now)
        if kind == "delete":
            fields = {"op": "delete", "key": key.decode()}
        elif kind == "clear":
            fields, seen.range_end = {"op": "delete_prefix", "prefix": key.decode()}, prefix_range(key)[1]
        else:
            fields, seen.value = {"op": "put", "key": key.decode(), "value": value}, value.encode()
        if kind == "txn":
            fields = {
                "op": "txn",
                "when": [self._condition(seen)],
                "then": [fields, fields | {"key": RECEIPT}],
            }
        if self._model.has_new_rules and self._rng.random() < 0.3:
            fields["message"] = f"{kind} of {self.name}"
        return fields, seen

    def _condition(self, seen: Seen) -> Fields:
        """Returns one of the ways to say that the key is as this client knows it."""
        seen.compared, ways = seen.key, [{"version": 0}, {"create_revision": 1, "compare": "<"}]
        if seen.key in self._known:
            _, seen.expected, _, mod_revision, *_ = self._known[seen.key]
            ways = [{"value": seen.expected.decode()}, {"mod_revision": mod_revision}]
        return {"key": seen.key.decode(), **self._rng.choice(ways)}

    def _draw_read(self) -> tuple[Fields, Seen]:
        kind = self._rng.choice(["get", "past", "list", "list", "children"])
        seen = Seen(self.name, kind, self._rng.choice(self._cluster.swarm.key_names), self._schedule.now)
        if kind == "list":
            seen.key, seen.range_end = self._cluster.swarm.all_keys
            return {"op": "list", "prefix": seen.key.decode()}, seen
        if kind == "children":
            path, (seen.key, seen.range_end) = seen.key, below(seen.key)
            return {"op": "children", "path": path.decode()}, seen
        if kind == "past":
            seen.past = max(1, self._workload.newest_revision - self._rng.choice([0, 3, 40]))
        return {"op": "get", "key": seen.key.decode(), "revision": seen.past}, seen

    def _note(self, seen: Seen, answer: Fields) -> None:
        if answer.get("error") == "session_expired":
            self._session = ""  # the write stays in doubt
        elif seen.kind == "past":
            self._check_past(seen, answer)
        else:
            seen.returned, seen.revision = self._schedule.now, answer["revision"]
            self._workload.newest_revision = max(self._workload.newest_revision, seen.revision)
            (self._note_read if seen.kind in ("get", "list", "children") else self._note_write)(seen, answer)

    def _check_past(self, seen: Seen, answer: Fields) -> None:
        """The answer has no present revision, so the history cannot order it."""
        if answer["ok"]:
            record = record_of(answer) if answer["version"] else None
            is_right = (answer["revision"], record) == (seen.past, self._model.at(seen.key, seen.past))
        else:
            is_right = seen.past < self._model.compact_revision
        if not is_right:
            raise Violation(f"{seen} was answered {answer}")

    def _note_read(self, seen: Seen, answer: Fields) -> None:
        self._workload.answered_reads += 1
        if seen.kind == "get":
            seen.records = [record_of(answer)] if answer["version"] else []
        elif seen.kind == "list":
            seen.records = [*map(record_of, answer["items"])]
            self._known = {record[0]: record for record in seen.records}
        else:
            for each in answer["children"]:
                seen.records.append([each["name"].encode(), each["has_value"], each["has_children"]])

    def _note_write(self, seen: Seen, answer: Fields) -> None:
        """The history needs records that JSON does not give, so they come from the model."""
        self._workload.acknowledged += 1
        seen.deleted = answer.get("deleted", 0)
        if seen.kind == "clear":
            before = self._model.contents(seen.revision - bool(seen.deleted))
            seen.records = [record for record in before if record[0].startswith(seen.key)]
            if len(seen.records) != seen.deleted:
                raise Violation(f"{seen} has another count than it had keys to delete")
        elif seen.kind == "txn":
            record, receipt = (self._model.at(key, seen.revision) for key in (seen.key, RECEIPT.encode()))
            seen.succeeded, seen.records = answer["ok"], [record] if record else []
            if seen.succeeded != (receipt is not None and receipt[1] == seen.value):
                raise Violation(f"{seen} does not agree with its second step, which left {receipt}")
