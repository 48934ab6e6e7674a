"""Operators' requests about members and leadership, and their results, as bytes.

Knows msgpack, names and endpoints, but not Raft, sockets or time. Encoders trust their caller; `decode_admin`
trusts nobody. A request names the wanted state, not an action. So it can be repeated after a lost answer, or
sent to another leader, and succeeds if that state is already reached.
"""

import reprlib
from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple
lazy from hashlib import sha256

import msgpack

from kvstore.base import codes
from kvstore.base.codes import NONCE_BYTES
from kvstore.protocol.endpoints import parse_endpoint
from kvstore.protocol.node_names import EXPECTED, is_name
from kvstore.protocol.unpacking import UNPACK_ERRORS, MalformedFrame, unpack_guarded

MAX_MEMBERS: Final = 64
MAX_WANTED_VOTERS: Final = 9
_MAX_ENDPOINT_CHARACTERS: Final = 300  # a host name has at most 253

# Error messages quote what was typed, but at most this much.
_quoting: Final = reprlib.Repr()
_quoting.maxstring = _quoting.maxother = 100
_quoting.maxlevel = 1

# Reasons for a refused change; the others are in raft/core/errors.py.
ALREADY_INITIALISED: Final = "already_initialised"
NOT_INITIALISED: Final = "not_initialised"


class ListMembers(NamedTuple):
    """Asks for the members, as the leader knows them."""


class AddMember(NamedTuple):
    """Adds a learner with the peer endpoint `address`. Unless `stays_learner`, it will become a voter when it
    has caught up."""

    name: str
    address: str
    stays_learner: bool


class AddSpare(NamedTuple):
    """Adds a spare with the peer endpoint `address`, or turns a learner into a spare.

    A spare is a learner that will take the place of a voter which stays silent.
    """

    name: str
    address: str


class PromoteMember(NamedTuple):
    """A learner becomes a voter once it has caught up."""

    name: str


class DemoteMember(NamedTuple):
    """A voter becomes a learner. `is_forced`: even if the remaining voters that are alive are no majority."""

    name: str
    is_forced: bool


class RemoveMember(NamedTuple):
    """Removes a member. `is_forced`: even if the remaining voters that are alive are no majority."""

    name: str
    is_forced: bool


class ReplaceMember(NamedTuple):
    """`new` catches up as a learner. Then, in one step, it becomes a voter and `old` leaves.

    The address may be empty if `new` is a member already. If both names are the same, the member has lost its
    disk, and a node of that name with a new disk takes its place.
    """

    old: str
    new: str
    new_address: str


class SetMembers(NamedTuple):
    """`members` become the voters, and all others leave. The address of an existing member may be empty."""

    members: tuple[tuple[str, str], ...]
    is_forced: bool


class MoveLeader(NamedTuple):
    """Transfers leadership to `target`; if that is empty, to the voter that is best prepared."""

    target: str


class Initialise(NamedTuple):
    """A waiting node becomes the first member of a new cluster. The nonce determines the cluster's id."""

    nonce: bytes


class UpdateMember(NamedTuple):
    """The other nodes look for this member at another peer endpoint. `is_forced`: even if the voters that are
    connected, without this one, are no majority."""

    name: str
    address: str
    is_forced: bool


class WantVoters(NamedTuple):
    """A cluster that repairs itself keeps this number of voters from now on, as far as it has the nodes."""

    voters: int


AdminRequest = (
    ListMembers
    | AddMember
    | PromoteMember
    | RemoveMember
    | ReplaceMember
    | SetMembers
    | MoveLeader
    | Initialise
    | DemoteMember
    | UpdateMember
    | AddSpare
    | WantVoters
)

_VERBS: Final[dict[int, type[AdminRequest]]] = {
    1: ListMembers,
    2: AddMember,
    3: PromoteMember,
    4: RemoveMember,
    5: ReplaceMember,
    6: SetMembers,
    7: MoveLeader,
    8: Initialise,
    9: DemoteMember,
    10: UpdateMember,
    11: AddSpare,
    12: WantVoters,
}
_NUMBERS: Final = {kind: number for number, kind in _VERBS.items()}


def encode_admin(request: AdminRequest) -> bytes:
    """The body of an ADMIN request."""
    packed: bytes = msgpack.packb((_NUMBERS[type(request)], *request))
    return packed


def decode_admin(body: bytes) -> AdminRequest:
    """Raises MalformedFrame. Its reason tells an operator what to correct."""
    try:
        items = unpack_guarded(body, max_arrays=2 + MAX_MEMBERS)
    except UNPACK_ERRORS:
        raise MalformedFrame("the body is not one msgpack array") from None
    if type(items) is not list or not items or type(items[0]) is not int:
        raise MalformedFrame("the body is not an array that begins with a verb")
    kind = _VERBS.get(items[0])
    if kind is None:
        raise MalformedFrame("unknown verb")
    fields = kind._fields
    if len(items) != len(fields) + 1:
        raise MalformedFrame(f"verb {items[0]} has {len(fields)} arguments")
    return kind(*(_CHECKS[field](item) for field, item in zip(fields, items[1:], strict=True)))


def check_name(name: object) -> str:
    if type(name) is not str or not is_name(name):
        raise MalformedFrame(f"{_quoting.repr(name)} is not a name: {EXPECTED}")
    return name


def check_address(address: object) -> str:
    """Checks a member's peer endpoint, to which other nodes must be able to connect."""
    if type(address) is not str or "#" in address or len(address) > _MAX_ENDPOINT_CHARACTERS:
        raise MalformedFrame(f"{_quoting.repr(address)} is not an endpoint")
    try:
        endpoint = parse_endpoint(address)
    except ValueError as error:
        raise MalformedFrame(f"{address!r} {error}") from None
    if endpoint.is_wildcard:
        raise MalformedFrame(f"{address!r} is an endpoint to which no other node can connect")
    return address


def _check_new_address(address: object) -> str:
    return "" if address == "" else check_address(address)


def _check_flag(flag: object) -> bool:
    if type(flag) is not bool:
        raise MalformedFrame("a flag is true or false")
    return flag


def _check_members(members: object) -> tuple[tuple[str, str], ...]:
    if type(members) is not list or not 1 <= len(members) <= MAX_MEMBERS:
        raise MalformedFrame(f"members are an array of 1 to {MAX_MEMBERS}")
    if not all(type(member) is list and len(member) == 2 for member in members):
        raise MalformedFrame("a member is a name and an endpoint")
    pairs = tuple((check_name(name), _check_new_address(address)) for name, address in members)
    if len({name for name, _ in pairs}) < len(pairs):
        raise MalformedFrame("a name is there twice")
    return pairs


def _check_voters(voters: object) -> int:
    if type(voters) is not int or not 1 <= voters <= MAX_WANTED_VOTERS:
        raise MalformedFrame(f"the number of voters is 1 to {MAX_WANTED_VOTERS}")
    return voters


def _check_nonce(nonce: object) -> bytes:
    if type(nonce) is not bytes or len(nonce) != NONCE_BYTES:
        raise MalformedFrame(f"a nonce is {NONCE_BYTES} bytes")
    return nonce


_CHECKS: Final[dict[str, Callable[[object], Any]]] = {
    "name": check_name,
    "old": check_name,
    "new": check_name,
    "target": lambda target: target if target == "" else check_name(target),
    "address": check_address,
    "new_address": _check_new_address,
    "stays_learner": _check_flag,
    "is_forced": _check_flag,
    "members": _check_members,
    "nonce": _check_nonce,
    "voters": _check_voters,
}


def cluster_id_of(nonce: bytes) -> int:
    """The id of the cluster that is initialised with this nonce: 63 bits, and never 0."""
    return int.from_bytes(sha256(b"assent cluster" + nonce).digest()[:8], "big") >> 1 or 1


# ---------------------------------------------------------------- answers


class Member(NamedTuple):
    """`role` is "voter", "learner", "spare", or "leaving" for a voter that the current change removes."""

    name: str
    role: str
    peer_endpoint: str  # empty if unknown
    client_endpoint: str  # empty until the member has been heard from


class Membership(NamedTuple):
    """The members of a cluster. While `is_joint`, old and new voters must agree separately (Raft §6)."""

    cluster_id: str
    leader: str
    is_joint: bool
    members: list[Member]


def encode_membership(membership: Membership) -> bytes:
    """The result of an ADMIN request that succeeded."""
    cluster_id, leader, is_joint, members = membership
    packed: bytes = msgpack.packb((codes.OK, cluster_id, leader, is_joint, members))
    return packed


def encode_change_refused(message: str, reason: str) -> bytes:
    packed: bytes = msgpack.packb((codes.CHANGE_REFUSED, message, reason))
    return packed


def encode_change_unfinished(message: str) -> bytes:
    packed: bytes = msgpack.packb((codes.CHANGE_UNFINISHED, message))
    return packed


def decode_membership(result: list[Any]) -> Membership:
    """Decodes a result whose code is OK. Raises MalformedFrame."""
    if len(result) != 5 or type(result[4]) is not list:
        raise MalformedFrame("a membership has cluster id, leader, joint and members")
    _, cluster_id, leader, is_joint, members = result
    if type(cluster_id) is not str or type(leader) is not str or type(is_joint) is not bool:
        raise MalformedFrame("a membership has cluster id, leader, joint and members")
    for member in members:
        if type(member) is not list or len(member) != 4 or set(map(type, member)) != {str}:
            raise MalformedFrame("a member has name, role and two endpoints")
    return Membership(cluster_id, leader, is_joint, [Member(*member) for member in members])


# ---------------------------------------------------------------- addresses in a configuration

# A configuration has each member's address as "tcp://host:port#0123456789abcdef": the peer endpoint and the
# storage id, once that is known. Between the two, the address of a spare has this mark. Nodes of earlier
# versions keep it, but cannot connect to the spare until it has replaced a voter.
_SPARE_MARK: Final = "#spare"
NOTE_MARK: Final = "#note:"  # before the storage id, in a cluster that repairs itself: see member_notes.py


def split_address(address: str) -> tuple[str, int]:
    """Splits an address of a configuration into peer endpoint and storage id. The id is 0 if there is
    none."""
    place, storage_id = split_storage(address)
    return place.removesuffix(_SPARE_MARK), storage_id


def split_storage(address: str) -> tuple[str, int]:
    """Like split_address(), but the endpoint keeps the mark of a spare."""
    place, mark, storage = address.rpartition("#")
    if mark and len(storage) == 16 and not set(storage) - set("0123456789abcdef"):
        return place.partition(NOTE_MARK)[0], int(storage, 16)
    return address.partition(NOTE_MARK)[0], 0


def join_address(place: str, storage_id: int) -> str:
    return f"{place}#{storage_id:016x}" if storage_id else place


def mark_spare(endpoint: str) -> str:
    """The address of a spare, without its storage id."""
    return endpoint + _SPARE_MARK


def is_spare(address: str) -> bool:
    return split_storage(address)[0].endswith(_SPARE_MARK)


def unmarked(address: str) -> str:
    """Returns the address without the mark, for a spare that becomes a voter."""
    return join_address(*split_address(address))


def endpoints_of(addresses: Mapping[str, str]) -> dict[str, str]:
    """The peer endpoints of these members, without storage ids."""
    return {name: split_address(address)[0] for name, address in addresses.items()}
