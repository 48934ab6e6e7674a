"""The calls for keys, ranges and the cluster's status, with the checks of their arguments.

May know: the protocol's bodies and limits, and how each result is decoded. A function here turns the
arguments of a client's method into a call, for both clients.
"""

from collections.abc import Iterable, Sequence
from functools import partial
from typing import Any, Final, Literal, Protocol, TypedDict, Unpack

from kvstore import protocol
from kvstore.base.codes import MAX_INTEGER, TREE_ONLY, UNCOUNTED
from kvstore.base.default_endpoints import VARIABLE, default_endpoints
from kvstore.client import results
from kvstore.client.arguments import wrong
from kvstore.client.errors import KeyRefused
from kvstore.client.ops.call import (
    Call,
    read_call,
    write_call,
)
from kvstore.errors import AssentError, EmptyKey, TooLarge
from kvstore.protocol.endpoints import EXPECTED, parse_endpoint, with_scheme
lazy from kvstore.client.range_results import decode_range
lazy from kvstore.system.key_files import ClientKeys

Consistency = Literal["linearizable", "local"]
Reads = Literal["leader", "near"]
SortTarget = Literal["key", "version", "create", "mod", "value"]
_SORT_TARGETS: Final = {name: number for number, name in enumerate(SortTarget.__args__, 1)}  # type: ignore[attr-defined]
_CONSISTENCIES: Final = {"linearizable": protocol.READ, "local": protocol.STALE_READ}
_OVERHEAD_BYTES: Final = 64  # of a body, beside key and value


def to_bytes(text: str | bytes, name: str) -> bytes:
    """Encodes an argument; str becomes UTF-8. Raises TypeError if it is neither str nor bytes."""
    if type(text) is bytes:
        return text
    if isinstance(text, str):
        return text.encode()
    try:
        return bytes(memoryview(text))  # which refuses numbers: bytes(5) would be five zero bytes
    except TypeError:
        raise TypeError(wrong(name, text, "str or bytes")) from None


def _too_large(what: str, encoded: bytes, limit_bytes: int) -> TooLarge:
    return TooLarge(f"the {what} has {len(encoded)} bytes, more than {limit_bytes}")


def _checked_key(key: str | bytes) -> bytes:
    encoded = key if type(key) is bytes else to_bytes(key, "key")
    if not encoded:
        raise EmptyKey("key is not provided")
    if len(encoded) > protocol.MAX_KEY_BYTES:
        raise _too_large("key", encoded, protocol.MAX_KEY_BYTES)
    return encoded


class AnyLease(Protocol):
    """Anything with the id of a lease: a Lease, an AsyncLease, a LeaseGranted."""

    @property
    def id(self) -> int: ...


def lease_id(lease: int | AnyLease) -> int:
    number = lease if isinstance(lease, int) else getattr(lease, "id", None)
    if not protocol.is_integer(number) or not number:
        raise ValueError(wrong("lease", lease, "a lease or the id of one"))
    assert isinstance(number, int), f"{number!r}"
    return number


def checked_value(value: str | bytes, key: bytes = b"") -> bytes:
    encoded = value if type(value) is bytes else to_bytes(value, "value")
    size_bytes = len(key) + len(encoded)
    if size_bytes > protocol.MAX_PUT_BYTES:
        raise TooLarge(f"key and value have {size_bytes} bytes, more than {protocol.MAX_PUT_BYTES}")
    return encoded


def put_flags(previous: bool, *, ignore_value: bool, ignore_lease: bool) -> int:
    flags = protocol.PREV_KV if previous else 0
    flags |= protocol.IGNORE_VALUE if ignore_value else 0
    return flags | (protocol.IGNORE_LEASE if ignore_lease else 0)


def put_call(
    key: str | bytes,
    value: str | bytes,
    previous: bool,
    *,
    lease: int | AnyLease = 0,
    ignore_value: bool = False,
    ignore_lease: bool = False,
) -> Call:
    encoded_key = _checked_key(key)
    encoded_value = checked_value(value, encoded_key)
    size_bytes = len(encoded_key) + len(encoded_value) + _OVERHEAD_BYTES
    call = Call(protocol.WRITE, results.decode_put, size_bytes)
    call.encode = partial(protocol.put_body, lease=lease_id(lease)) if lease else protocol.put_body
    call.key, call.argument = encoded_key, encoded_value
    if previous or ignore_value or ignore_lease:
        call.flags = put_flags(previous, ignore_value=ignore_value, ignore_lease=ignore_lease)
    return call


def delete_call(key: bytes, range_end: bytes, previous: bool) -> Call:
    call = Call(protocol.WRITE, results.decode_delete, len(key) + len(range_end) + _OVERHEAD_BYTES)
    call.encode = protocol.delete_body
    call.key, call.argument = key, range_end
    call.flags = protocol.PREV_KV if previous else 0
    return call


def check_revision(name: str, revision: int) -> None:
    if not protocol.is_integer(revision):
        raise ValueError(f"{name}: {revision!r} is no revision: expected a whole number from 0 on")


def check_limit(limit: int) -> None:
    if not protocol.is_integer(limit):
        raise ValueError(wrong("limit", limit, "a whole number from 0 on"))


def compact_call(revision: int) -> Call:
    return _revision_call(protocol.COMPACT, revision)


def bump_revision_call(revision: int) -> Call:
    return _revision_call(protocol.RAISE_REVISION, revision)


def _revision_call(operation: int, revision: int) -> Call:
    if not (protocol.is_integer(revision) and revision):
        raise ValueError(f"revision: {revision!r} is no revision: expected a whole number from 1 on")
    return write_call(operation, results.decode_compact, revision)


def one_key(key: str | bytes) -> tuple[bytes, bytes]:
    return _checked_key(key), b""


def key_range(key: str | bytes, end: str | bytes) -> tuple[bytes, bytes]:
    """Checks the bounds of a range. They may be one byte longer than a key, to continue after the longest
    one."""
    bound, range_end = to_bytes(key, "key"), to_bytes(end, "end")
    if not range_end or len(bound) != protocol.MAX_BOUND_BYTES:
        bound = _checked_key(bound)
    if len(range_end) > protocol.MAX_BOUND_BYTES:
        raise _too_large("end", range_end, protocol.MAX_BOUND_BYTES)
    return bound, range_end


def key_prefix(prefix: str | bytes) -> tuple[bytes, bytes]:
    encoded = to_bytes(prefix, "prefix")
    if len(encoded) > protocol.MAX_KEY_BYTES:
        raise _too_large("prefix", encoded, protocol.MAX_KEY_BYTES)
    return protocol.prefix_range(encoded)


def deleted_prefix(prefix: str | bytes) -> tuple[bytes, bytes]:
    if not to_bytes(prefix, "prefix"):  # as from a variable that is not set
        raise EmptyKey("an empty prefix would delete everything: give at least one character, such as '/'")
    return key_prefix(prefix)


class Selection(TypedDict, total=False):
    """Which keys of a range to return, and in which order. Equal ones are sorted by key."""

    sort_by: SortTarget
    descending: bool
    min_mod_revision: int
    max_mod_revision: int
    min_create_revision: int
    max_create_revision: int


def selection_fields(selection: Selection) -> tuple[int, ...]:
    """The last fields of a RANGE in its long form. Raises ValueError."""
    sort_by = selection.get("sort_by", "key")
    if sort_by not in _SORT_TARGETS:
        raise ValueError(f"sort_by: {sort_by!r} is none of {', '.join(_SORT_TARGETS)}")
    bounds = (
        selection.get("min_mod_revision", 0),
        selection.get("max_mod_revision", 0),
        selection.get("min_create_revision", 0),
        selection.get("max_create_revision", 0),
    )
    for name in ("min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision"):
        check_revision(name, selection.get(name, 0))  # type: ignore[arg-type]
    return (_SORT_TARGETS[sort_by], int(selection.get("descending", False)), *bounds)


class RangeOptions(Selection, total=False):
    """The options of a RANGE other than its span."""

    limit: int
    revision: int
    keys_only: bool
    count_only: bool
    uncounted: bool


def range_item(
    span: tuple[bytes, bytes],
    *,
    limit: int = 0,
    revision: int = 0,
    keys_only: bool = False,
    count_only: bool = False,
    uncounted: bool = False,
    **selection: Unpack[Selection],
) -> tuple[Any, ...]:
    """All fields of a RANGE. Raises ValueError."""
    flags = protocol.KEYS_ONLY if keys_only else 0
    if count_only:
        flags |= protocol.COUNT_ONLY
    if uncounted:
        flags |= UNCOUNTED
    if not (type(limit) is type(revision) is int and 0 <= limit | revision <= MAX_INTEGER):
        check_limit(limit)
        check_revision("revision", revision)
    fields = selection_fields(selection) if selection else ()
    return (protocol.RANGE, *span, limit, revision, flags, *fields)


def range_call(span: tuple[bytes, bytes], consistency: Consistency, **options: Unpack[RangeOptions]) -> Call:

    body = protocol.read_body(range_item(span, **options))
    return read_call(body, decode_range, read_kind(consistency))


def key_call(key: bytes, *, is_local: bool) -> Call:
    """Reads one key without options, as range_call() does, but in half the time."""
    body = protocol.range_body(_checked_key(key))
    return read_call(body, decode_range, protocol.STALE_READ if is_local else protocol.READ)


def checked_reads(reads: Reads) -> Reads:
    if reads not in ("leader", "near"):
        raise ValueError(f"reads: {reads!r} is neither 'leader' nor 'near'")
    return reads


def read_kind(consistency: Consistency) -> int:
    """The kind of a read. Raises ValueError."""
    if consistency not in _CONSISTENCIES:
        raise ValueError(f"consistency: {consistency!r} is neither 'linearizable' nor 'local'")
    return _CONSISTENCIES[consistency]


def first_item(result: list[Any]) -> results.KeyValue | None:
    items = results.range_fields(result)[-1]
    return items[0] if items else None


def get_call(key: str | bytes, consistency: Consistency, revision: int = 0) -> Call:
    body = protocol.read_body(range_item(one_key(key), revision=revision))
    return read_call(body, first_item, read_kind(consistency))


def status_call() -> Call:
    return Call(protocol.STATUS, results.decode_status, _OVERHEAD_BYTES)


def metrics_call() -> Call:
    return Call(protocol.METRICS, results.decode_metrics, _OVERHEAD_BYTES)


def history_call(
    key: bytes,
    range_end: bytes,
    start_revision: int,
    limit_bytes: int,
    *,
    is_full: bool = False,
    is_tree: bool = False,
) -> Call:
    body = protocol.watch_history_body(
        key,
        range_end,
        start_revision=start_revision,
        limit_bytes=limit_bytes,
        flags=(protocol.PREV_KV if is_full else 0) | (TREE_ONLY if is_tree else 0),
    )
    decode = results.decode_full_history if is_full else results.decode_history
    call = Call(protocol.STALE_READ, decode, len(body))
    call.body = body
    call.is_internal = True
    return call


def open_session_call(nonce: bytes) -> Call:
    call = Call(protocol.WRITE, results.decode_open_session, _OVERHEAD_BYTES)
    call.body = protocol.open_session_body(nonce)
    call.is_internal = True
    return call


def _encode_close(session_id: int, sequence: int, below: int, *_: bytes, flags: int) -> bytes:
    assert flags == 0, f"flags {flags}"
    return protocol.close_session_body(session_id, sequence, below)


def close_session_call() -> Call:
    call = Call(protocol.WRITE, results.decode_close_session, _OVERHEAD_BYTES)
    call.encode = _encode_close
    call.is_internal = True
    return call


def endpoint_list(endpoints: str | Sequence[str] | None, keys: ClientKeys | None = None) -> list[str]:
    """Splits the endpoints given to a client: a sequence, or a string with commas. None means those of the
    environment, of the client's key file, or the default.

    Raises TypeError, and ValueError for a bad endpoint in the environment. The links check the rest.
    """
    given = default_endpoints(() if keys is None else keys.endpoints) if endpoints is None else endpoints
    expected = "a str with commas or a sequence of str"
    if isinstance(given, bytes) or not isinstance(given, Iterable):
        raise TypeError(wrong("endpoints", given, expected))
    found = []
    for endpoint in given.split(",") if isinstance(given, str) else given:
        if not isinstance(endpoint, str):
            raise TypeError(wrong("endpoints", endpoint, expected))
        found += [with_scheme(endpoint.strip())] if endpoint.strip() else []
    if endpoints is None:
        for endpoint in found:
            try:
                parse_endpoint(endpoint)
            except ValueError as error:
                raise ValueError(f"{VARIABLE}: {endpoint!r} {error}; expected {EXPECTED}") from None
    return found


def watch_span(
    key: str | bytes, end: str | bytes, *, is_prefix: bool, start_revision: int
) -> tuple[bytes, bytes]:
    """Checks what to watch. Unlike those of a range, the bounds may not be longer than a key."""
    check_revision("start_revision", start_revision)
    range_end = to_bytes(end, "end")
    if is_prefix and range_end:
        raise ValueError("a watch is of a prefix or has an end, not both")
    if len(range_end) > protocol.MAX_KEY_BYTES:
        raise _too_large("end", range_end, protocol.MAX_KEY_BYTES)
    return key_prefix(key) if is_prefix else (_checked_key(key), range_end)


def all_statuses(endpoints: Sequence[str], answers: Sequence[object]) -> dict[str, results.NodeStatus | None]:
    """The result of status_all(): None for a node that gave no status.

    Re-raises any error other than AssentError. Raises KeyRefused if no node answered and some refused the
    keys.
    """
    found: dict[str, results.NodeStatus | None] = {}
    for endpoint, answer in zip(endpoints, answers, strict=True):
        if isinstance(answer, BaseException) and not isinstance(answer, AssentError):
            raise answer
        found[endpoint] = answer if isinstance(answer, results.NodeStatus) else None
    refusals = [answer for answer in answers if isinstance(answer, KeyRefused)]
    if refusals and not any(found.values()):
        raise KeyRefused(tuple(refusal.endpoints[0] for refusal in refusals), refusals[0].reason)
    return found
