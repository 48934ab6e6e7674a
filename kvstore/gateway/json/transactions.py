"""Translates the conditions and steps of a `txn` or `done` in JSON. Pure. Mistakes raise ValueError."""

from typing import Any, Final

from kvstore import protocol
from kvstore.base.codes import PUT_TTL
from kvstore.gateway.json.parsing import convert_fields

_TARGETS: Final = {
    "version": protocol.COMPARE_VERSION,
    "create_revision": protocol.COMPARE_CREATE,
    "mod_revision": protocol.COMPARE_MOD,
    "value": protocol.COMPARE_VALUE,
    "lease": protocol.COMPARE_LEASE,
}
_RELATIONS: Final = {
    "=": protocol.EQUAL,
    "!=": protocol.NOT_EQUAL,
    "<": protocol.LESS,
    ">": protocol.GREATER,
}
# The required fields and the optional ones.
_STEPS: Final = {
    "put": (["key", "value"], ["lease"]),
    "delete": (["key"], []),
    "delete_prefix": (["prefix"], []),
}


def condition(fields: dict[str, Any]) -> tuple[Any, ...]:
    if fields.get("value", "") is None:
        raise ValueError("value is null; the condition for a missing key is mod_revision 0")
    if type(relation := fields.pop("compare", "=")) is not str or relation not in _RELATIONS:
        raise ValueError("compare must be =, !=, < or >")
    convert_fields("a condition", fields, ["key"], [*_TARGETS, "compare"])
    key = fields.pop("key")
    if len(fields) != 1:
        raise ValueError(f"each condition in when has exactly one of {', '.join(_TARGETS)}")
    [(target, operand)] = fields.items()
    if target == "value" and relation != "=":  # != would fail for a missing key, and "9" is above "10"
        raise ValueError("a value can only be compared with =; get the key, and compare its mod_revision")
    return _TARGETS[target], _RELATIONS[relation], key, b"", operand


def step(fields: dict[str, Any], where: str = "a txn") -> tuple[Any, ...]:
    if type(op := fields.pop("op", None)) is not str or op not in _STEPS:
        raise ValueError(f"in then, op must be one of {', '.join(_STEPS)}")
    convert_fields(f"{op} in {where}", fields, *_STEPS[op])
    if op == "put":
        return protocol.PUT, fields["key"], fields["value"], fields.get("lease", 0), 0
    return (protocol.DELETE, fields["key"], b"", 0) if op == "delete" else prefix_deletion(fields["prefix"])


def step_of_done(fields: dict[str, Any]) -> tuple[Any, ...]:
    """At the end of a job, a put may have a TTL."""
    if fields.get("op") != "put" or "ttl" not in fields:
        return step(fields, "done")
    del fields["op"]
    convert_fields("put in done", fields, ["key", "value"], ["ttl", "lease"])
    check_ttl(fields["ttl"], fields.get("lease", 0))
    return PUT_TTL, fields["key"], fields["value"], fields["ttl"], 0


def check_ttl(ttl: int, lease: int) -> None:
    if lease:
        raise ValueError("ttl gives the key a lease of its own, so leave out lease")
    if not ttl:
        raise ValueError("ttl must be 1 or more; leave it out for a key that stays")


def prefix_deletion(prefix: bytes) -> tuple[Any, ...]:
    if not prefix:
        raise ValueError("prefix is empty, which would delete all keys")
    return protocol.DELETE, *protocol.prefix_range(prefix), 0
