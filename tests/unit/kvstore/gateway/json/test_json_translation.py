"""A request in JSON does what its binary twin does, and a wrong one is told why."""

import json
import operator
from base64 import b64encode
from random import Random

import msgpack
import pytest

from kvstore import protocol
from kvstore.base.codes import ADD, PUT_TTL
from kvstore.gateway.json import parsing
from kvstore.gateway.json.operations import OPERATIONS, translate
from kvstore.gateway.json.rendering import failure
from kvstore.protocol.locks import is_contender, size_in
from kvstore.protocol.transaction_encoding import encode_list
from tests.harness.draws import draws
from tests.harness.memory_cluster import MemoryCluster
from tests.harness.odd_json import FOREIGN_SESSION, IN_SESSION, NUMBERS_OF_A_KEY, WITH_MESSAGE, going_together
from tests.unit.kvstore.gateway.json.plain import Plain
from tests.unit.kvstore.state_machine.plain_locks import GONE, HELD, PLAIN, key_in, state_of

KEYS = [b"/a", b"/a/1", b"/a/2", b"/a0", "/ü😀".encode(), b"/\xff", b"\xff\xff", b"\0"]
VALUES = [b"", b"v", b'"\\\n\0', b"\xed\xa0\x80", b"\xc1\xc1" * 400, "é😀\t".encode() * 300]
# Their keys and answers have times and log indexes. test_json_recipes.py compares them with a model.
TIMED = "rate", "enqueue", "take", "done", "fail", "work", "await_job"
RELATIONS = {"=": operator.eq, "!=": operator.ne, "<": operator.lt, ">": operator.gt}
RANGES = {b"": (b"\0", b"\0"), b"/a/": (b"/a/", b"/a0"), b"/": (b"/", b"0"), b"\xff": (b"\xff", b"\0")}


def text(data):
    try:
        return data.decode()
    except UnicodeDecodeError:
        return {"base64": b64encode(data).decode()}


def record(key, value, *numbers):
    names = "key", "value", "create_revision", "mod_revision", "version", "lease"
    return dict(zip(names, (text(key), text(value), *numbers), strict=True))


class Twin:
    """Does the operations in binary, at a store of its own. An error raises LookupError."""

    def __init__(self, seed):
        cluster = MemoryCluster(seed, 1, records_history=True)
        self._client = cluster.client(cluster.leader())
        cluster.run(0.5)
        self.sessions = {FOREIGN_SESSION: False}  # whether each is open
        self.tokens = [1]  # of the requests for locks

    def _call(self, kind, *body):
        [[code, *result]] = self._client.call(kind, [msgpack.packb(body)])
        if code:
            raise LookupError(protocol.CODE_NAMES[code])
        return result

    def _write(self, *command, if_mod_revision=None, if_key=None):
        if if_mod_revision is not None and self.get(if_key or command[1])["mod_revision"] != if_mod_revision:
            raise LookupError("condition_failed")
        return self._call(protocol.WRITE, 0, 0, 0, *command)

    def add(self, key, by=1):
        try:
            total = int(self.get(key := key.rstrip(b"/"))["value"] or 0) + by
        except ValueError, TypeError:
            raise LookupError("bad_request") from None
        revision, _ = self._write(ADD, key, b"%d" % by)
        return {"revision": revision, "value": total}

    def put(self, key, value, lease=0, ttl=0, when=(), **condition):
        if ttl:
            if not all(self._holds(**each) for each in when):
                raise LookupError("condition_failed", ("revision", self.get(key)["revision"]))
            return {"revision": self._write(PUT_TTL, key, value, ttl, 0, b"")[0]}
        return {"revision": self._write(protocol.PUT, key, value, lease, 0, **condition)[0]}

    def delete(self, key, **condition):
        return dict(zip(("revision", "deleted"), self._write(protocol.DELETE, key, b"", 0, **condition)))

    def get(self, key, revision=0):
        newest, _, _, found = self._call(protocol.READ, protocol.RANGE, key, b"", 0, revision, 0)
        return {"revision": revision or newest} | (
            record(*found[0]) if found else record(key, b"", 0, 0, 0, 0) | {"value": None}
        )

    def list(self, prefix, limit=1000, start_after=b"", revision=0):
        newest, _, _, found = self._call(protocol.READ, protocol.RANGE, *RANGES[prefix], 0, revision, 0)
        items = [record(*each) for each in found if each[0] > start_after]
        return {"revision": revision or newest, "items": items[:limit], "more": len(items) > limit}

    def changes(self, after_revision, prefix=b"", key=b""):
        span = (key, b"") if key else RANGES[prefix]
        newest, *_, found = self._call(protocol.READ, protocol.WATCH_HISTORY, *span, after_revision + 1, 0, 0)
        if after_revision > newest:
            raise LookupError("future_revision")
        events = [
            {"type": ("put", "delete")[kind], **record(*rest)} for _, some in found for kind, *rest in some
        ]
        return {"revision": newest, "events": events, "more": False}

    def grant_lease(self, ttl, lease):
        return dict(zip(("revision", "lease", "ttl"), self._write(protocol.LEASE_GRANT, ttl, lease)))

    def keep_alive(self, lease):
        revision, [ttl] = self._write(protocol.LEASE_KEEPALIVE, lease)
        if not ttl:
            raise LookupError("lease_not_found")
        return {"revision": revision, "ttl": ttl}

    def revoke_lease(self, lease):
        return dict(zip(("revision", "deleted"), self._write(protocol.LEASE_REVOKE, lease)))

    def lock(self, name, lease, value=b"", token=0, size=0):
        name, value = name.rstrip(b"/"), b"size=%d" % size if size else value
        key = key_in(name, PLAIN, lease)
        token = token or self.get(key)["create_revision"] or self.put(key, value, lease)["revision"]
        self.tokens.append(token)
        revision, _, _, found = self._call(protocol.READ, protocol.RANGE, *RANGES[b""], 0, 0, 0)
        if (state := state_of(found, name, PLAIN, lease, token)) == GONE:
            raise LookupError("lock_lost")
        if size:
            state = self._slot_state(found, name, token, size)
            if state == HELD and self.get(key)["version"] == 1:
                revision = self.put(key, value, lease)["revision"]
        place = {"revision": revision, "key": text(key), "token": token}
        if state != HELD:
            raise LookupError("lock_pending", *place.items())
        return place

    def _slot_state(self, found, name, token, size):
        line = [each for each in found if each[0].startswith(name + b"/") and is_contender(name, each)]
        line.sort(key=operator.itemgetter(2))
        before = [(size_in(value), version) for _, value, made, _, version, _ in line if made < token][:size]
        for other, version in before:
            if other not in (0, size) and version > 1:
                raise LookupError("sizes_differ", ("other_size", other))
        return HELD if len(before) < size and all(other == size for other, _ in before) else None

    def delete_prefix(self, prefix):
        return dict(zip(("revision", "deleted"), self._write(protocol.DELETE, *RANGES[prefix], 0)))

    def children(self, path, limit=1000, start_after=b"", revision=0):
        newest, _, _, found = self._call(protocol.READ, protocol.RANGE, *RANGES[b""], 0, revision, 0)
        path = path.rstrip(b"/") + b"/"
        parts = {key[len(path) :].partition(b"/")[:2] for key, *_ in found if key.startswith(path)}
        children = [
            {"name": text(name), "has_value": (name, b"") in parts, "has_children": (name, b"/") in parts}
            for name in sorted({name for name, _ in parts if name > start_after})
        ]
        return {"revision": revision or newest, "children": children[:limit], "more": len(children) > limit}

    def txn(self, then, when=()):
        """Judges the conditions itself. The store gets one that never holds, or none."""
        never = protocol.COMPARE_VERSION, protocol.LESS, b"k", b"", 0
        compares = [] if all(self._holds(**each) for each in when) else [never]
        steps = [self._step(**each) for each in then]
        before = self._keys()
        revision, *_ = self._write(protocol.TXN, encode_list(compares), encode_list(steps), b"")
        if compares:
            raise LookupError("condition_failed", ("revision", revision))
        return {"revision": revision, "deleted": len(before - self._keys())}

    def _keys(self):
        return {str(each["key"]) for each in self.list(b"")["items"]}

    def _holds(self, key, compare="=", **target):
        [(name, given)] = target.items()
        return RELATIONS[compare](self.get(key)[name], text(given) if name == "value" else given)

    def _step(self, op, key=b"", value=b"", lease=0, prefix=b""):
        if op == "put":
            return protocol.PUT, key, value, lease, 0
        return protocol.DELETE, *(RANGES[prefix] if prefix else (key, b"")), 0

    def open_session(self, session):
        assert session not in self.sessions
        self.sessions[session] = True
        return {"revision": self.get(b"k")["revision"], "session": session}

    def close_session(self, session):
        self.sessions[session] = False
        return {"revision": self.get(b"k")["revision"]}

    def answer(self, op, fields):
        """Returns the answer to a new request, without the message of an error."""
        ignored = {"cluster", "message", "wait", "sequence", "oldest_open", "session" * (op in IN_SESSION)}
        try:
            if op == "delete_prefix" and not fields["prefix"]:
                raise LookupError("bad_request")
            if fields.get("cluster") == "another":
                raise LookupError("wrong_cluster")
            if fields.get("session") == FOREIGN_SESSION:
                raise LookupError("session_expired")
            if not self.sessions.get(fields.get("session"), True):
                if op == "txn":  # a duplicate key is found first. The twin's store has no session 1
                    steps = encode_list(self._step(**each) for each in fields["then"])
                    self._call(protocol.WRITE, 1, 1, 1, protocol.TXN, b"", steps, b"")
                raise LookupError("session_expired")
            return {
                "ok": True,
                **getattr(self, op)(**{name: fields[name] for name in fields.keys() - ignored}),
            }
        except LookupError as error:
            return {"ok": False, "error": error.args[0], "retry": False, **dict(error.args[1:])}


def drawn_condition(rng, revision):
    number = {rng.choice(NUMBERS_OF_A_KEY): rng.choice([0, 1, 2, revision])}
    ways = [{"value": rng.choice(VALUES)}, number, *(number | {"compare": each} for each in RELATIONS)]
    return {"key": rng.choice(KEYS), **rng.choice(ways)}


def drawn_step(rng, leases):
    put = {"op": "put", "key": rng.choice(KEYS), "value": rng.choice(VALUES)}
    deletes = (
        {"op": "delete", "key": put["key"]},
        {"op": "delete_prefix", "prefix": rng.choice([*RANGES][1:])},
    )
    return rng.choice([put, put, put | {"lease": leases[-1]}, *deletes])


def drawn(rng, revision, leases, common):
    """`common` has the choices for the fields of the cluster and the session, and for tokens."""
    op = rng.choice(
        [
            *(each for each in OPERATIONS if each not in TIMED),
            *["put", "txn"] * 4,
            *["lock"] * 3,
            "grant_lease",
        ]
    )
    _, required, optional = OPERATIONS[op]
    if op == "changes" and rng.random() < 0.5:
        required = ["key", "after_revision"]
    optional = [*optional, "cluster", *["message"] * (op in WITH_MESSAGE), *["sequence"] * (op in IN_SESSION)]
    names = required + [
        name for name in optional if rng.random() < (0.8 if (op, name) == ("txn", "when") else 0.3)
    ]
    names = going_together(op, names)
    choices = common | {
        "value": VALUES,
        "prefix": list(RANGES),
        "name": [b"/a", b"/a", b"/a/", b"/\xff"],
        "path": [b"/", b"/a", b"/a/"],
        "start_after": [b"1", b"a"] if op == "children" else KEYS,
        "lease": leases[-3:],
        "ttl": [600, 900],
        "limit": [1, 3],
        "size": [2, 2, 3],
        "by": [-5, 0, 2**52],
        "wait": [0, 1],
        "message": ["", "é" * 128],
        "if_mod_revision": [0, revision],
        "revision": range(1, revision + 3),
        "after_revision": range(max(0, revision - 9), revision + 2),
        "when": [[drawn_condition(rng, revision) for _ in range(rng.randrange(3))]],
        "then": [[drawn_step(rng, leases) for _ in range(rng.randrange(4))]],
    }
    return op, {name: rng.choice(choices.get(name, KEYS)) for name in names}


def written(rng, given):
    """Returns one of the spellings."""
    if type(given) is dict:
        return {name: written(rng, given[name]) for name in rng.sample(list(given), len(given))}
    if type(given) is list:
        return [written(rng, each) for each in given]
    if type(given) is int:
        return rng.choice([int, float, str])(given)
    return given if type(given) is str else rng.choice([text(given), {"base64": b64encode(given).decode()}])


@pytest.mark.nightly
@pytest.mark.parametrize("seed", draws(range(8)))
def test_two_stores_agree_whichever_form_the_requests_have(seed):
    rng, twin, cluster = Random(seed), Twin(seed), MemoryCluster(seed, records_history=True)
    leader = cluster.leader()
    cluster.run(0.5)
    clients, revision, leases = [Plain(cluster, name) for name in cluster.names], 1, [2**52]
    name = clients[0].ask("status")["cluster"]
    for number in range(1, 300):
        common = {"cluster": [name] * 5 + ["another"], "session": list(twin.sessions)[-2:]}
        common |= {"sequence": [number], "oldest_open": [1, number], "token": twin.tokens[-3:]}
        op, fields = drawn(rng, revision, leases, common)
        answer = rng.choice(clients).ask(op, id=number, **written(rng, fields))
        if "sequence" in fields:  # the twin does it only once
            assert (
                rng.choice(clients).ask(op, id=number, **written(rng, fields | {"oldest_open": 1})) == answer
            )
        if not answer["ok"]:
            assert answer.pop("message")
        elif op == "grant_lease":
            leases.append(fields.setdefault("lease", answer["lease"]))
        elif op == "open_session":
            fields["session"] = answer["session"]
        elif op == "status" and fields.get("cluster", name) == name:
            assert (answer["cluster"], answer["leader"]) == (name, leader)
            assert answer["local_revision"] <= revision
            assert [each["name"] for each in answer["members"]] == list(cluster.names)
            continue
        assert answer == twin.answer(op, fields) | {"id": number}, (op, fields)
        revision = max(revision, answer.get("revision", 0))
    assert revision > 20 and clients[0].ask("list", prefix="") == {"ok": True, **twin.list(b"")}


@pytest.fixture
def plain():
    cluster = MemoryCluster(1, 1)
    return Plain(cluster, cluster.leader())


def test_pages_lose_nothing_while_the_store_changes(plain):
    values = {f"/{n}": text(unit * 100_001) for n, unit in enumerate(["😀\0".encode(), b"\xff" * 5] * 3)}
    for key, value in values.items():
        plain.ask("put", key=key, value=value)
    first = plain.ask("list", prefix="/")
    plain.ask("delete", key="/5")
    second = plain.ask("list", prefix="/", start_after=first["items"][-1]["key"], revision=first["revision"])
    assert (first["more"], second["more"], second["revision"]) == (True, False, first["revision"])
    assert {each["key"]: each["value"] for each in first["items"] + second["items"]} == values
    pages = [{"more": True, "revision": 0, "events": []}]
    while pages[-1]["more"]:
        pages.append(plain.ask("changes", prefix="/", after_revision=pages[-1]["revision"]))
    events = [(each["key"], each["value"]) for page in pages for each in page["events"]]
    assert len(pages) > 3 and events == [*values.items(), ("/5", "")]


@pytest.mark.parametrize("key", ["k", "k" * 600], ids=["short", "long"])
@pytest.mark.parametrize(
    ("fields", "said"),
    [
        ('"value":30', "value must be a string"),
        ('"value":null', "not null"),
        ('"value":{"a":1}', "not an object"),
        ('"value":"\\ud800"', "value contains half"),
        ('"value":{"base64":"_w"}', "value must be standard base64"),
        ('"value":"","value":""', '"value" is given twice'),
        ('"lease":1', "put needs the field value"),
        ('"value":"","time":1', 'put has no field "time"'),
        ('"value":"","lease":true', "lease must be an integer"),
        ('"value":"","lease":1.5', "not 1.5"),
        ('"value":"","lease":9007199254740992', "lease is 2^53 or more"),
        ('"value":"","if_key":"k"', "if_key needs if_mod_revision"),
        ('"value":"","if_key":"","if_mod_revision":0', "if_key is empty"),
    ],
)
def test_a_mistake_names_its_field_and_repeats_the_id(key, fields, said):
    code, message, tail = translate(f'{{"op":"put","key":"{key}",{fields},"id":-7}}'.encode())
    assert (code, tail) == (protocol.BAD_REQUEST, b',"id":-7}') and said in message


def test_a_large_document_is_refused_by_its_name_and_never_parsed(monkeypatch):
    monkeypatch.setattr(parsing._decoder, "decode", None)
    for value in ([[]] * 500_000, {str(n): "v" for n in range(99)}):
        mistake = translate(json.dumps({"op": "put", "key": {"base64": "/w=="}, "value": value}).encode())
        assert mistake.message.startswith('"value" must not be an array or an object')


def test_too_large_a_value_is_refused_with_its_id(plain):
    answer = plain.ask("put", key="k", value="v" * 1_600_000, id="a")
    assert (answer["error"], answer["id"], answer["retry"]) == ("too_large", "a", False)


def test_only_what_is_certainly_not_applied_may_be_retried():
    answers = {code: json.loads(failure(code, "") + b"}") for code in [*protocol.CODE_NAMES, 99]}
    assert {code for code, each in answers.items() if each["error"] == "outcome_unknown"} == {36, 37, 99}
    assert {code for code, each in answers.items() if each["retry"]} == set(range(32, 44)) - {36, 37}
