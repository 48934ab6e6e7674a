"""CLIENTS: how a client names itself, and how a node tells who uses it. Encoders and decoders.

Knows msgpack, but no sockets and no time. Decoders trust nobody: names are cut, and every field has its type.
"""

from collections.abc import Iterable, Sequence
from math import isfinite
from typing import Any, Final, NamedTuple

import msgpack

from kvstore.base.codes import MAX_INTEGER, NAME_TOPIC_PREFIX
from kvstore.protocol.limits import Bound
from kvstore.protocol.unpacking import UNPACK_ERRORS, MalformedFrame, unpack_guarded

# The verbs of a request. INTRODUCE and REPORT get no answer.
INTRODUCE: Final = 1
LIST: Final = 2
PATHS: Final = 3
REPORT: Final = 4

MAX_NAME_CHARACTERS: Final = 255  # of each text in a row
MAX_CLIENTS: Final = 1000  # in an answer or a report
MAX_REPORTED_LIMITS: Final = 16
MAX_PATHS: Final = 20


class Program(NamedTuple):
    """What a client says of itself. Nobody checks it."""

    name: str = ""
    host: str = ""
    pid: int = 0


class ClientLoad(NamedTuple):
    """What one program does at one node. Rates are for one second, and averaged over about five.

    `name`, `host` and `pid` are the program's own words; they are empty if it sends none.
    """

    user: str = ""  # "root" for root's key; empty in a cluster without keys
    key: str = ""  # the label of the user's key
    name: str = ""
    host: str = ""
    pid: int = 0
    address: str = ""  # of one of its connections
    via: str = ""  # for a client of etcd: the address of its etcd proxy
    connections: int = 0  # 0: it has just left
    reads: float = 0.0
    writes: float = 0.0
    received_bytes: float = 0.0  # by the node
    sent_bytes: float = 0.0
    refused: float = 0.0  # requests, as overloaded
    waiting: int = 0  # requests without an answer
    watches: int = 0


class UserLoad(NamedTuple):
    """What all programs of one user do. The fields are those of ClientLoad."""

    user: str = ""
    connections: int = 0
    reads: float = 0.0
    writes: float = 0.0
    received_bytes: float = 0.0
    sent_bytes: float = 0.0
    refused: float = 0.0
    waiting: int = 0
    watches: int = 0
    leases: int = 0  # in the whole cluster


class PathLoad(NamedTuple):
    """The requests in a second for a key, or for the keys right below a path. Estimated from a sample."""

    path: bytes
    reads: float
    writes: float


class NodeClients(NamedTuple):
    """Who uses one node, the busiest first."""

    node: str
    clients: list[ClientLoad]
    users: list[UserLoad]
    omitted: int  # clients beyond the first thousand


def busiest_first(load: ClientLoad | UserLoad) -> tuple[float, int, str]:
    """The sort key of a list. A kilobyte counts as much as a request."""
    requests = load.reads + load.writes + load.refused
    return -requests - (load.received_bytes + load.sent_bytes) / 1024, -load.watches, load.user


def sum_users(nodes: Iterable[NodeClients]) -> list[UserLoad]:
    """Returns what each user does at all these nodes together."""
    found: dict[str, UserLoad] = {}
    for load in (load for node in nodes for load in node.users):
        known = found.get(load.user, UserLoad())
        sums: list[Any] = [one + other for one, other in zip(known[1:-1], load[1:-1], strict=True)]
        found[load.user] = UserLoad._make((load.user, *sums, max(known.leases, load.leases)))
    return sorted(found.values(), key=busiest_first)


def sum_paths(nodes: Iterable[Iterable[PathLoad]]) -> list[PathLoad]:
    """Returns the busiest paths of all these nodes together."""
    found: dict[bytes, PathLoad] = {}
    for path, reads, writes in (load for node in nodes for load in node):
        known = found.get(path, PathLoad(path, 0.0, 0.0))
        found[path] = PathLoad(path, known.reads + reads, known.writes + writes)
    return sorted(found.values(), key=lambda load: (-load.reads - load.writes, load.path))[:MAX_PATHS]


# ---------------------------------------------------------------- requests


def encode_verb(verb: int, *arguments: object) -> bytes:
    """Returns the body of a CLIENTS request."""
    packed: bytes = msgpack.packb((verb, *arguments), unicode_errors="replace")
    return packed


def decode_verb(body: bytes) -> tuple[int, list[Any]]:
    """Returns the verb and its checked arguments. Raises MalformedFrame."""
    try:
        items = unpack_guarded(body, max_arrays=3 + MAX_CLIENTS + MAX_REPORTED_LIMITS)
    except UNPACK_ERRORS:
        raise MalformedFrame("the body is not one msgpack array") from None
    if type(items) is not list or not items or type(items[0]) is not int:
        raise MalformedFrame("the body is not an array that begins with a verb")
    verb, *arguments = items
    if verb == INTRODUCE and len(arguments) == 1:
        return verb, [_row(Program, arguments[0])]
    if verb == REPORT and len(arguments) == 2:
        return verb, [_rows(ClientLoad, arguments[0]), _rows(Bound, arguments[1])[:MAX_REPORTED_LIMITS]]
    if verb in (LIST, PATHS) and not arguments:
        return verb, []
    raise MalformedFrame("unknown verb, or wrong number of arguments")


def name_topic(program: Program) -> bytes:
    """Returns the topic by which a subscriber names itself, and under which it hears why it is refused."""
    return NAME_TOPIC_PREFIX + encode_verb(INTRODUCE, program)


def parse_name_topic(topic: bytes) -> Program | None:
    """Returns None unless this is a whole name topic. None of these is a prefix of another one."""
    if not topic.startswith(NAME_TOPIC_PREFIX):
        return None
    try:
        verb, arguments = decode_verb(topic[len(NAME_TOPIC_PREFIX) :])
    except MalformedFrame:
        return None
    return arguments[0] if verb == INTRODUCE else None


# ---------------------------------------------------------------- answers


def decode_clients(result: list[Any]) -> NodeClients:
    """Decodes the answer to LIST. Raises MalformedFrame."""
    if len(result) < 5 or type(result[1]) is not str or type(result[4]) is not int:
        raise MalformedFrame("a list of clients has node, clients, users and a count")
    return NodeClients(result[1], _rows(ClientLoad, result[2]), _rows(UserLoad, result[3]), result[4])


def decode_paths(result: list[Any]) -> list[PathLoad]:
    """Decodes the answer to PATHS. Raises MalformedFrame."""
    return _rows(PathLoad, result[1] if len(result) > 1 else None)


def _rows[Row: (Program, ClientLoad, UserLoad, PathLoad, Bound)](kind: type[Row], items: object) -> list[Row]:
    if type(items) is not list:
        raise MalformedFrame(f"the rows of type {kind.__name__} are not an array")
    return [_row(kind, item) for item in items]


def _row[Row: (Program, ClientLoad, UserLoad, PathLoad, Bound)](kind: type[Row], item: object) -> Row:
    """Ignores further fields, which a later release may have."""
    types = kind.__annotations__.values()
    fields: Sequence[Any] = item[: len(types)] if type(item) is list else ()
    if len(fields) != len(types) or not all(map(_is_of, fields, types)):
        raise MalformedFrame(f"a row of type {kind.__name__} has {', '.join(kind._fields)}")
    return kind._make(field[:MAX_NAME_CHARACTERS] if type(field) is str else field for field in fields)


def _is_of(field: Any, kind: type) -> bool:
    if kind in (int, float):
        return type(field) in (int, kind) and isfinite(field) and 0 <= field <= MAX_INTEGER
    return type(field) is kind
