"""The service Cluster: the members, by numbers, and where clients reach the proxy of each.

Each node reports the address of its own proxy, so a member list needs an answer from every node. While a node
is silent, its last answer is used.

Assent adds a member by name and peer endpoint, etcd by a URL alone. So the URL may include the name, as in
`http://n4@10.0.0.4:7101`. Otherwise the node must be running and have told the cluster that it is waiting.
"""

import asyncio
from collections.abc import Awaitable, Iterable
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from kvstore import client as assent
from kvstore.client import Membership, NodeStatus
from kvstore.etcd.errors import FAILED_PRECONDITION, INVALID_ARGUMENT, NOT_FOUND, Refusal
from kvstore.etcd.method import Caller, Method
from kvstore.etcd.proto.admin import (
    Member,
    MemberAddRequest,
    MemberAddResponse,
    MemberListRequest,
    MemberListResponse,
    MemberPromoteRequest,
    MemberPromoteResponse,
    MemberRemoveRequest,
    MemberRemoveResponse,
    MemberUpdateRequest,
    MemberUpdateResponse,
)
from kvstore.etcd.proto.messages import ResponseHeader
from kvstore.etcd.proxy import LEARNERS, Proxy, client_endpoints, member_number

# How long to wait for a new voter to catch up. Then the client is answered, and the member is promoted later.
VOTE_SECONDS: Final = 1.0

_BAD_URLS: Final = INVALID_ARGUMENT, "etcdserver: given member URLs are invalid"
_URL_EXISTS: Final = FAILED_PRECONDITION, "etcdserver: Peer URLs already exists"
# By the reason for which the cluster refused a change.
_REFUSED: Final = {
    "not_caught_up": "etcdserver: can only promote a learner member which is in sync with leader",
    "loses_quorum": "etcdserver: re-configuration failed due to not enough started members",
    "in_flight": "etcdserver: too many pending membership changes",
}


async def member_list(proxy: Proxy, request: MemberListRequest, caller: Caller) -> MemberListResponse:
    if request.linearizable:
        members = (await proxy.client.cluster.members(timeout_seconds=caller.wait_seconds)).members
    else:
        members = await _members_as_known(proxy, caller)
    return MemberListResponse(header=_header(proxy), members=await _described(proxy, members))


async def member_add(proxy: Proxy, request: MemberAddRequest, caller: Caller) -> MemberAddResponse:
    """Answers as soon as the node is a member. Unless it is a learner, it gets its vote automatically."""
    place = _place(request.peerURLs)
    cluster = proxy.client_of(caller).cluster
    members = (await cluster.members(timeout_seconds=caller.wait_seconds)).members
    if any(member.peer_endpoint == place.endpoint for member in members):
        raise Refusal(*_URL_EXISTS)
    name = place.name or await _waiting_at(proxy, members, place)
    adding = cluster.add_member(name, place.endpoint, learner=request.isLearner, timeout_seconds=VOTE_SECONDS)
    try:
        found = await _changed(proxy, adding)
    except assent.ChangeUnfinished:
        members = (await cluster.members(timeout_seconds=caller.wait_seconds)).members
        found = await _described(proxy, members)
    added = next(member for member in found if member.name == name)
    return MemberAddResponse(header=_header(proxy), member=added, members=found)


async def _waiting_at(proxy: Proxy, members: Iterable[assent.Member], place: _Place) -> str:
    """Returns the name of the node waiting at `place` to be added. Raises Refusal if no member knows one."""
    await asyncio.gather(*(proxy.ask_node(member.name, member.client_endpoint) for member in members))
    for member in members:
        status = proxy.statuses.get(member.name)
        for name, endpoint in (status.waiting if status is not None else {}).items():
            if endpoint == place.endpoint:
                return name
    text = f"no node waits at {place.address}: start it with --join, or give its name, as in http://NAME@{place.address}"
    raise Refusal(FAILED_PRECONDITION, f"etcdserver: {text}")


async def member_remove(proxy: Proxy, request: MemberRemoveRequest, caller: Caller) -> MemberRemoveResponse:
    member = await _member(proxy, request.ID, caller)
    change = proxy.client_of(caller).cluster.remove_member(member.name, timeout_seconds=caller.wait_seconds)
    return MemberRemoveResponse(header=_header(proxy), members=await _changed(proxy, change))


async def member_update(proxy: Proxy, request: MemberUpdateRequest, caller: Caller) -> MemberUpdateResponse:
    member = await _member(proxy, request.ID, caller)
    place = _place(request.peerURLs)
    try:
        change = proxy.client_of(caller).cluster.update_member(
            member.name, place.endpoint, timeout_seconds=caller.wait_seconds
        )
    except assent.BadRequest:
        raise Refusal(*_BAD_URLS) from None
    return MemberUpdateResponse(header=_header(proxy), members=await _changed(proxy, change))


async def member_promote(
    proxy: Proxy, request: MemberPromoteRequest, caller: Caller
) -> MemberPromoteResponse:
    member = await _member(proxy, request.ID, caller)
    if member.role not in LEARNERS:
        raise Refusal(FAILED_PRECONDITION, "etcdserver: can only promote a learner member")
    change = proxy.client_of(caller).cluster.promote_member(member.name, timeout_seconds=caller.wait_seconds)
    return MemberPromoteResponse(header=_header(proxy), members=await _changed(proxy, change))


class _Place(NamedTuple):
    """A member's name and address, parsed from the URL in a request."""

    name: str  # may be empty
    address: str

    @property
    def endpoint(self) -> str:
        return f"tcp://{self.address}"


def _place(urls: list[str]) -> _Place:
    """Raises Refusal unless there is one URL, with host and port and no path."""
    try:
        [url] = map(urlsplit, urls)
        if url.scheme and url.hostname and url.port and not url.path:
            name, _, address = url.netloc.rpartition("@")
            return _Place(name, address)
    except ValueError:
        pass
    raise Refusal(*_BAD_URLS)


def _header(proxy: Proxy) -> ResponseHeader:
    """Returns a header without a revision, as etcd does for these calls."""
    header = proxy.header()
    del header.revision
    return header


async def _member(proxy: Proxy, number: int, caller: Caller) -> assent.Member:
    membership = await proxy.client_of(caller).cluster.members(timeout_seconds=caller.wait_seconds)
    for member in membership.members:
        if member_number(member.name) == number:
            return member
    raise Refusal(NOT_FOUND, "etcdserver: member not found")


async def _changed(proxy: Proxy, change: Awaitable[Membership]) -> list[Member]:
    """Waits until the change is done, and returns the members after it."""
    try:
        membership = await change
    except assent.ChangeRefused as error:
        raise Refusal(FAILED_PRECONDITION, _REFUSED.get(error.reason, f"etcdserver: {error}")) from None
    return await _described(proxy, membership.members)


# ---------------------------------------------------------------- what the nodes report


async def _members_as_known(proxy: Proxy, caller: Caller) -> list[assent.Member]:
    """Returns the members as any one node knows them, so no leader is needed."""
    status = await proxy.client.status(timeout_seconds=caller.wait_seconds)
    clients = client_endpoints(status)
    return [assent.Member(name, role, "", clients[name]) for name, role in status.members.items()]


async def _described(proxy: Proxy, members: Iterable[assent.Member]) -> list[Member]:
    """Returns the members as etcd messages, completed with the status that each node reports."""
    found = list(members)
    await asyncio.gather(*(proxy.ask_node(member.name, member.client_endpoint) for member in found))
    return sorted((_description(proxy, member) for member in found), key=lambda member: member.ID)


def _description(proxy: Proxy, member: assent.Member) -> Member:
    status: NodeStatus | None = proxy.statuses.get(member.name)
    peer_endpoint = member.peer_endpoint or (status.peer_endpoint if status is not None else "")
    url = (status.etcd if status is not None else "") or (proxy.url if member.name == proxy.node else "")
    return Member(
        ID=member_number(member.name),
        name=member.name,
        # Clients accept no other scheme, even when they only send back a URL that they received.
        peerURLs=[peer_endpoint.replace("tcp://", "http://", 1)] if peer_endpoint else [],
        clientURLs=[url] if url else [],
        isLearner=member.role in LEARNERS,
    )


METHODS: Final = (
    Method(
        "/etcdserverpb.Cluster/MemberList",
        "/v3/cluster/member/list",
        MemberListRequest,
        MemberListResponse,
        member_list,
        is_open=True,  # so that a client finds a proxy at which it can log in
    ),
    Method(
        "/etcdserverpb.Cluster/MemberAdd",
        "/v3/cluster/member/add",
        MemberAddRequest,
        MemberAddResponse,
        member_add,
        check=lambda request: _place(request.peerURLs),
        needs_confirmation=False,  # these calls tell only the members, and may end this proxy's own node
    ),
    Method(
        "/etcdserverpb.Cluster/MemberRemove",
        "/v3/cluster/member/remove",
        MemberRemoveRequest,
        MemberRemoveResponse,
        member_remove,
        needs_confirmation=False,
    ),
    Method(
        "/etcdserverpb.Cluster/MemberUpdate",
        "/v3/cluster/member/update",
        MemberUpdateRequest,
        MemberUpdateResponse,
        member_update,
        needs_confirmation=False,
    ),
    Method(
        "/etcdserverpb.Cluster/MemberPromote",
        "/v3/cluster/member/promote",
        MemberPromoteRequest,
        MemberPromoteResponse,
        member_promote,
        needs_confirmation=False,
    ),
)
