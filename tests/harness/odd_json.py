"""Draws requests in JSON: right ones with any operation and fields, and ones that are odd or broken."""

import json
from random import Random
from typing import Any

from kvstore.gateway.json.operations import OPERATIONS

FOREIGN_SESSION = "0123456789abcdef-1-7"
WITH_MESSAGE = "put", "delete", "delete_prefix", "txn", "add", "enqueue", "done", "fail"
IN_SESSION = *WITH_MESSAGE, "grant_lease", "revoke_lease", "rate", "work"
NUMBERS_OF_A_KEY = "version", "create_revision", "mod_revision", "lease"
NEEDS = {
    "if_key": ["if_mod_revision"],
    "start_after": ["revision"],
    "sequence": ["session", "oldest_open"],
    "error": ["attempts"],
}
EXCLUDES = {
    "ttl": ["lease", "if_mod_revision", "if_key"],
    "size": ["value"],
    "attempts": ["delay_ms", "is_attempt"],
}
STRAY_FIELDS = "id", "op", "key", "\ud800", "session", "sequence", "oldest_open", "message", "wait", "then"
ODDITIES = [
    "null", "true", "-1", "0", "-0.0", "1.5", "1e300", "1e999", "NaN", "9007199254740992", "[]", "{}",
    '"9223372036854775807"', '"9223372036854775808"', '"\\udc00"', '"\\u0000"', '"٣"', '{"base64":1}',
    '{"base64":"é"}', '{"base64":"/w=="}', '{"base64":{}}', '"' + "k" * 5000 + '"', '""', '"txn"', "[{}]",
    "[[]]", "[null]", '[{"op":"txn","then":[]}]', json.dumps([{"op": "delete", "key": "7"}] * 129),
]  # fmt: skip


def going_together(op: str, names: list[str]) -> list[str]:
    """Adds the fields that others need, and drops those that others exclude."""
    names = names + [needed for name in names for needed in NEEDS.get(name, ())]
    if op == "fail" and "token" not in names:
        names.append("token" if "attempts" in names else "is_attempt")
    if op == "put" and "when" in names:
        names.append("ttl")
    excluded = {other for name in names for other in EXCLUDES.get(name, ())}
    return [name for name in names if name not in excluded]


def right_request(rng: Random, session: str) -> dict[str, Any]:
    """Returns a request without a mistake. It writes only keys that begin with 7."""
    op = rng.choice([*OPERATIONS, "txn", "txn"])
    _, required, optional = OPERATIONS[op]
    if op == "changes" and rng.random() < 0.5:
        required = ["key", "after_revision"]
    optional = [*optional, "cluster", *["message"] * (op in WITH_MESSAGE), *["sequence"] * (op in IN_SESSION)]
    names = required + [name for name in optional if rng.random() < 0.5]
    names = going_together(op, names)
    number = {rng.choice(NUMBERS_OF_A_KEY): 0, "compare": rng.choice(["=", "!=", "<", ">"])}
    steps = [
        {"op": "put", "key": "71", "value": "7", "lease": 0},
        {"op": "delete", "key": "72"},
        {"op": "delete_prefix", "prefix": "73"},
    ]
    if op == "done":
        steps.append({"op": "put", "key": "74", "value": "7", "ttl": 777_777})
    ends = [{"op": "done"}, {"op": "fail", "delay_ms": 7}, {"op": "fail", "attempts": 7, "error": "7"}]
    values = {
        "ends": [end | {"job": str(rng.random()), "token": 7} for end in rng.sample(ends, rng.randrange(4))],
        "cluster": session.rpartition("-")[0],
        "session": session + "9" * (op == "close_session"),  # another one, so that this one stays open
        "sequence": rng.randrange(7, 4000),
        "path": "/7",
        "wait": 1,
        **dict.fromkeys(("period_ms", "once_ms"), 777_777_777),
        "ttl": 777_777 if op == "put" else "7",
        "is_attempt": "token" in names and rng.random() < 0.5,
        **{name: rng.random() < 0.5 for name in ("takes", "joins")},
        "by": rng.choice([7, -7, "-7"]),
        "token": rng.randrange(1, 30),
        "when": rng.sample([{"key": "7", "value": "7"}, {"key": "7", **number}], rng.randrange(3)),
        "then": rng.sample(steps, rng.randrange(4)),
    }
    return {"op": op} | {name: values.get(name, "7") for name in names}


def odd_json(rng: Random, session: str = FOREIGN_SESSION) -> bytes:
    """A request in which some fields are odd, missing, repeated or out of place, also within a txn."""
    return _odd_text(rng, right_request(rng, session), rng.choice([0.05, 0.3])).encode()


def _odd_text(rng: Random, item: Any, share: float) -> str:
    if type(item) is list:
        return f"[{','.join(_odd_text(rng, each, share) for each in item)}]"
    if type(item) is not dict:
        return json.dumps(item)
    pairs = [*item.items(), *[(rng.choice([*STRAY_FIELDS, *item]), "1")] * (rng.random() < share)]
    fields = (
        f"{json.dumps(name)}:{rng.choice(ODDITIES) if rng.random() < share else _odd_text(rng, each, share)}"
        for name, each in pairs
        if rng.random() > share / 6
    )
    return f"{{{','.join(fields)}}}"


def broken_json(rng: Random, session: str = FOREIGN_SESSION) -> bytes:
    whole = odd_json(rng, session)
    at = rng.randrange(1, len(whole))
    part = rng.choice([b"", b"[", b"[],", b'{"a":', b'"', b"\\", b"9", b" ", b'"",', rng.randbytes(2)])
    count = rng.choice([1, 1, 90, 450, 4000, 100_000])
    return whole[:at] + part * count + whole[at + rng.choice([0, 1, 999]) :]
