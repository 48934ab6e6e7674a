"""Random calls for two servers that ought to answer alike. A seed gives the same calls each time.

There are few keys and small numbers, so that calls concern each other, and now and then a field is wrong.
What is known to differ is left out: a compaction up to revision 0, and the limit of a range that is sorted
without an order. In transactions, that is also a read of the past, a delete without end and a delete in an
inner one.
"""

import json
from collections.abc import Callable, Iterator
from random import Random
from typing import Any

KEYS = ["a", "b", "ba", "c", "d"]
ENDS = ["b", "c", "z", "\0"]
VALUES = ["", "1", "2", "three"]
LEASES = [1, 2, 3]
DEPTH = 2  # of transactions in transactions


def random_calls(seed: int, count: int) -> Iterator[str]:
    """Commands for dialogue.py."""
    return _Caller(seed).calls(count)


class _Caller:
    def __init__(self, seed: int) -> None:
        self._random = Random(seed)
        self._revision = 1  # about that of the store
        self._kinds: list[tuple[int, Callable[[], str]]] = [
            (30, lambda: f"kv/put {json.dumps(self._put())}"),
            (30, lambda: f"kv/range {json.dumps(self._range() | self._some(revision=self._past))}"),
            (8, lambda: f"kv/deleterange {json.dumps(self._delete())}"),
            (25, lambda: f"kv/txn {json.dumps(self._transaction(DEPTH))}"),
            (3, lambda: f"lease/grant {json.dumps({'TTL': 600, 'ID': self._choice(LEASES)})}"),
            (2, lambda: f"lease/revoke {json.dumps({'ID': self._choice(LEASES)})}"),
            (1, lambda: f"kv/compaction {json.dumps({'revision': max(1, self._past())})}"),
        ]

    def calls(self, count: int) -> Iterator[str]:
        weights, makers = zip(*self._kinds)
        for make in self._random.choices(makers, weights, k=count):
            yield make()

    def _choice(self, values: list[Any]) -> Any:
        return self._random.choice(values)

    def _some(self, **choices: Callable[[], Any]) -> dict[str, Any]:
        """Each field is there in one of four cases."""
        return {name: make() for name, make in choices.items() if self._random.random() < 0.25}

    def _past(self) -> int:
        return self._random.randint(max(0, self._revision - 20), self._revision)

    def _flag(self) -> bool:
        return self._random.random() < 0.7

    def _key(self) -> dict[str, Any]:
        return {"key": self._choice(KEYS)} if self._random.random() < 0.99 else {}

    def _span(self, ends: list[str] = ENDS) -> dict[str, Any]:
        return self._key() | ({"range_end": self._choice(ends)} if self._random.random() < 0.6 else {})

    def _put(self) -> dict[str, Any]:
        self._revision += 1
        request = self._key() | {"value": self._choice(VALUES)} | self._some(prev_kv=self._flag)
        if self._random.random() < 0.1:
            request |= self._some(ignore_value=self._flag, ignore_lease=self._flag)
            if request.get("ignore_value") and self._random.random() < 0.7:
                del request["value"]
        elif self._random.random() < 0.2:
            request["lease"] = self._choice(LEASES)
        return request

    def _delete(self, ends: list[str] = ENDS) -> dict[str, Any]:
        return self._span(ends) | self._some(prev_kv=self._flag)

    def _range(self) -> dict[str, Any]:
        request = self._span() | self._some(
            limit=lambda: self._random.randint(0, 4),
            sort_order=lambda: self._choice(["NONE", "ASCEND", "DESCEND"]),
            sort_target=lambda: self._choice(["KEY", "VERSION", "CREATE", "MOD", "VALUE"]),
            serializable=self._flag,
            keys_only=self._flag,
            count_only=lambda: self._random.random() < 0.3,
            min_mod_revision=self._past,
            max_mod_revision=self._past,
            min_create_revision=self._past,
            max_create_revision=self._past,
        )
        if "sort_target" in request and request.get("sort_order", "NONE") == "NONE":
            request.pop("limit", None)
        return request

    def _compare(self) -> dict[str, Any]:
        target = self._choice(["VERSION", "CREATE", "MOD", "VALUE", "LEASE"])
        name = {"CREATE": "create_revision", "MOD": "mod_revision"}.get(target, target.lower())
        operand = {
            "VERSION": lambda: self._random.randint(0, 3),
            "VALUE": lambda: self._choice(VALUES),
            "LEASE": lambda: self._choice([0, *LEASES]),
        }.get(target, self._past)
        compare = self._span() | {"target": target, name: operand()}
        if self._random.random() < 0.6:
            compare["result"] = self._choice(["EQUAL", "GREATER", "LESS", "NOT_EQUAL"])
        return compare

    def _transaction(self, depth: int) -> dict[str, Any]:
        def operations() -> list[dict[str, Any]]:
            return [self._operation(depth) for _ in range(self._random.randint(0, 3))]

        compares = [self._compare() for _ in range(self._random.randint(0, 2))]
        return {"compare": compares, "success": operations(), "failure": operations()}

    def _operation(self, depth: int) -> dict[str, Any]:
        kind = self._random.random()
        if kind < 0.4:
            return {"request_put": self._put()}
        if kind < 0.75 or (kind < 0.9 and depth < DEPTH) or not depth:
            return {"request_range": self._range()}
        if kind < 0.9:
            return {"request_delete_range": self._delete(ENDS[:-1])}
        return {"request_txn": self._transaction(depth - 1)}
