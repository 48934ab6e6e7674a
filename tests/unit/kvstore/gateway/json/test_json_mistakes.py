"""Bad input gets bad_request with the field's name, and changes nothing. ASSENT_FUZZ_SECONDS runs longer."""

import json
import os
import re
from random import Random

import pytest

from kvstore import protocol
from kvstore.gateway.json import parsing
from kvstore.gateway.json.operations import JsonRequest, refusal_of, translate
from tests.harness.draws import draws
from tests.harness.memory_cluster import MemoryCluster
from tests.harness.odd_json import (
    FOREIGN_SESSION,
    IN_SESSION,
    WITH_MESSAGE,
    broken_json,
    odd_json,
    right_request,
)
from tests.unit.kvstore.gateway.json.plain import Plain

FIRST = int(os.environ.get("ASSENT_FUZZ_SEED", "0"))
SEEDS = draws(range(FIRST, FIRST + 4 + int(os.environ.get("ASSENT_FUZZ_SECONDS", "0"))))
NEVER_RIGHT = [None, True, -1, 1.5, [1], {"a": 1}, {"base64": "_"}]
RIGHT_AFTER_ALL = [("by", -1), ("is_attempt", True), ("takes", True), ("joins", True)]
WRONG = {
    "op": ["", "watch"],
    "key": [7, "\ud800"],  # an empty one has an error of its own
    "value": [7, "\ud800"],
    "cluster": ["", 7],
    "session": ["", 7, "7", FOREIGN_SESSION + "\n", FOREIGN_SESSION + "9" * 19, FOREIGN_SESSION[:-1] + "0"],
    "sequence": [0, 6, 7 + 4096, "x"],
    "oldest_open": [0, 4000, "x"],
    "message": [7, "é" * 129, "\ud800", {"base64": ""}],
    "wait": [61, "x"],
    "name": ["", "//", 7, "\ud800", "k" * 4096],
    "token": [0, "x"],
    "size": [0, 10_001],
    "by": ["--1", "-", -(2**53), str(-(2**63)), 0.5],
    "period_ms": [0, 10**12 + 1],
    **dict.fromkeys(("wait_ms", "delay_ms", "once_ms", "attempts"), (10**12 + 1,)),
    "priority": [1000],
    "once": ["", 7, "o" * 257],
    "error": [7, "\ud800"],
    "is_attempt": [0, "false"],
    "path": ["", "a"],
    "compare": ["==", ">=", "", 0],
    "when": [{}, "", [[]]],
    "then": [{}, "", [[]]],
    "ends": [{}, "", [[]]],
    "count": [65],
    "job": ["", 7],
}


class Node:
    """An only node with some history, and a session."""

    def __init__(self):
        cluster = MemoryCluster(1, 1, records_history=True)
        self.plain = Plain(cluster, name := cluster.leader())
        self._machine = cluster.systems[name]._by_name["applier"].actor._store
        for _ in range(7):
            self.plain.ask("put", key="7", value="7")
        self.session = self.plain.ask("open_session")["session"]

    def ask(self, frame):
        before, expired = self._state(), self._machine.expired_leases
        self.plain.connection.send(frame)
        [answer] = self.plain.answers(parsing.MAX_WAIT_SECONDS + 1)
        if answer.get("error") == "bad_request" and self._machine.expired_leases == expired:
            assert self._state() == before, frame
        elif answer.get("error") == "bad_request":  # an expiry took its keys, such as a job's `once`
            (_, old), (_, new) = before, self._state()
            assert set(new) <= set(old) and all(lease for *_, lease in set(old) - set(new)), frame
        return answer

    def _state(self):
        return self._machine.revision, self._machine.store.range(b"\0", b"\0").records


def spoil(rng, request):
    """Makes one mistake in a request, or in a condition or step of it. Returns the name of the field."""
    part = rng.choice([request, *request.get("when", ()), *request.get("then", ()), *request.get("ends", ())])
    op, name, draw = part.get("op") if part is request else None, rng.choice(list(part)), rng.random()
    never_right = [each for each in NEVER_RIGHT if (name, each) not in RIGHT_AFTER_ALL]
    if draw < 0.15:
        strays = [
            "else",
            *["cluster"] * (op is None),
            *["wait"] * (op not in ("changes", "lock", "take", "await_job")),
        ]
        strays += ["message"] * (op not in WITH_MESSAGE) + ["sequence", "oldest_open"] * (
            op not in IN_SESSION
        )
        part[name := rng.choice(strays)] = "7"
    elif draw < 0.3 and name in (
        "op",
        "lease" if op == "lock" else "value",
        "name",
        "token" if op == "done" else "then",
        "path",
        "prefix",
        "session",
        "sequence",
        "oldest_open",
    ):
        del part[name]
    elif draw < 0.6 and part.get("op") == "delete_prefix":
        part[name := "prefix"] = ""
    elif draw < 0.4 and op in ("lock", "take"):
        part[name := "lease"] = 0
    else:
        part[name] = rng.choice(rng.choice([never_right, WRONG.get(name, never_right)]))
    return name


@pytest.mark.parametrize("seed", SEEDS)
def test_a_request_with_one_mistake_is_told_the_field_and_changes_nothing(seed):
    rng, node = Random(seed), Node()
    for number in range(1000):
        request = right_request(rng, node.session)
        assert isinstance(translate(json.dumps(request).encode()), JsonRequest), request
        name = spoil(rng, request)
        answer = node.ask(json.dumps(request | {"id": number}).encode())
        assert (answer.get("error"), answer.get("retry"), answer.get("id")) == (
            "bad_request",
            False,
            number,
        ), (request, answer)
        assert re.search(rf"\b{name}\b", answer["message"]), (request, answer)
    first = node.plain.ask("put", key="7", value="", session=node.session, sequence=1, oldest_open=1)
    assert first["ok"], "a refused write has shut out earlier sequences"


@pytest.mark.parametrize("seed", SEEDS)
def test_any_frame_gets_one_answer_and_only_json_is_carried_out(seed):
    rng, node = Random(seed), Node()
    for _ in range(500):
        answer = node.ask(frame := rng.choice([odd_json, broken_json])(rng, node.session))
        assert json.loads(refusal_of(frame, protocol.NOT_MEMBER, "no")).get("id") == answer.get("id")
        if answer.get("error") != "bad_request":
            assert parsing.parse(frame) == json.loads(frame, object_pairs_hook=tuple)


@pytest.mark.parametrize(
    ("fields", "name"),
    [
        ('"op":"txn","then":[],"when":[{"key":"7","value":"7","compare":"!="}]', "value"),
        ('"op":"txn","then":[],"when":[{"key":"7","version":1,"lease":0}]', "when"),
        ('"op":"txn","then":[{"op":"delete","key":"7","key":"8"}]', "then"),
        ('"op":"txn","then":[{"op":"get","key":"7"}]', "then"),
        ('"op":"changes","after_revision":1,"key":"7","prefix":"7"', "prefix"),
        ('"op":"changes","after_revision":1,"key":""', "key"),
        ('"op":"children","path":"/","start_after":"a"', "revision"),
        ('"op":"put","key":"7","value":"","ttl":0', "ttl"),
        ('"op":"put","key":"7","value":"","ttl":5,"lease":1', "lease"),
        ('"op":"put","key":"7","value":"","ttl":5,"if_mod_revision":0', "if_mod_revision"),
        ('"op":"put","key":"7","value":"","when":[]', "ttl"),
        ('"op":"rate","key":"7","limit":1000000001,"period_ms":1', "limit must be from 1 to 1000000000"),
        ('"op":"lock","name":"7","lease":1,"size":2,"value":"me"', "value"),
        ('"op":"fail","name":"7","lease":1', "token"),
        ('"op":"fail","name":"7","lease":1,"token":1,"error":"e"', "attempts"),
        ('"op":"fail","name":"7","lease":1,"token":1,"attempts":1,"delay_ms":1', "delay_ms"),
        ('"op":"fail","name":"7","lease":1,"token":1,"attempts":1,"is_attempt":false', "is_attempt"),
        ('"op":"children","path":"/","start_after":"/a","revision":1', "start_after"),
    ],
)
def test_fields_that_do_not_go_together_are_named(fields, name):
    answer = Node().ask(f"{{{fields}}}".encode())
    assert answer["error"] == "bad_request" and name in answer["message"]


def test_a_put_with_too_many_conditions_is_told_the_bound():
    put = {"op": "put", "key": "7", "value": "", "ttl": 5, "when": [{"key": "7", "version": 0}] * 2000}
    assert "at most 4096 strings" in translate(json.dumps(put).encode()).message
