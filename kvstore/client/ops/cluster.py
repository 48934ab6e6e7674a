"""`client.cluster`: the commands for operators.

May know: calls and names. Each method says what the cluster should be like, so it may be repeated: if the
cluster is already like that, there is no error.
"""

import os
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any, BinaryIO, cast
lazy from pathlib import Path

from kvstore.base.codes import ADMIN, CLIENTS, NONCE_BYTES
from kvstore.client import both
from kvstore.client.arguments import Seconds, check_function, wrong
from kvstore.client.both import AnyClient, Commands, Run
from kvstore.client.callbacks import await_later
from kvstore.client.ops.call import Call
from kvstore.client.ops.kv import bump_revision_call, status_call
from kvstore.client.results import NodeStatus
from kvstore.client.steps import Steps
from kvstore.errors import BadRequest, NotMember
from kvstore.protocol import MalformedFrame, admin
from kvstore.protocol.admin import Membership
from kvstore.protocol.clients import (
    LIST,
    PATHS,
    NodeClients,
    PathLoad,
    decode_clients,
    decode_paths,
    encode_verb,
)
from kvstore.protocol.endpoints import with_scheme
lazy from kvstore.client.aio.client import AsyncClient  # noqa: F401 - a base class names it
lazy from kvstore.client.ops.snapshot import (
    Progress,
    SavedSnapshot,
    TakenSnapshot,
    save_steps,
    saving_to,
    take_steps,
)


class Cluster(Commands[AnyClient]):
    """The commands for operators: members, the leader, the load of a node, and snapshots.

    Those about members and the leader return the membership after the change, as the leader knows it.
    They raise ChangeRefused, with a reason, if the change was not begun. They raise OutcomeUnknown if it may
    have been begun, but was not known to be complete at the deadline.
    """

    def __init__(
        self, ask: Callable[[Call, Seconds | None], Any], run: Run, endpoints: tuple[str, ...]
    ) -> None:
        super().__init__(run)
        self._ask_call = ask
        self._endpoints = endpoints

    @both.future
    def members(self, *, timeout_seconds: Seconds | None = None) -> Membership:
        """Returns the members."""
        return self._ask(admin.ListMembers(), timeout_seconds)

    @both.future
    def add_member(
        self,
        name: str,
        address: str,
        *,
        learner: bool = False,
        spare: bool = False,
        timeout_seconds: Seconds | None = None,
    ) -> Membership:
        """Adds the waiting node at the peer endpoint `address`. It becomes a voter once it has caught up,
        unless it is to stay a `learner`.

        A `spare` is a learner that takes the place of a voter which is silent for too long.
        """
        if spare:
            return self._ask(admin.AddSpare(_name(name), _address(address)), timeout_seconds)
        return self._ask(admin.AddMember(_name(name), _address(address), learner), timeout_seconds)

    @both.future
    def promote_member(self, name: str, *, timeout_seconds: Seconds | None = None) -> Membership:
        """Makes a learner a voter, once it has caught up."""
        return self._ask(admin.PromoteMember(_name(name)), timeout_seconds)

    @both.future
    def demote_member(
        self, name: str, *, force: bool = False, timeout_seconds: Seconds | None = None
    ) -> Membership:
        """Makes a voter a learner.

        With `force`, does so even if no majority of the other voters is alive. The cluster may then stop
        until they are back.
        """
        return self._ask(admin.DemoteMember(_name(name), force), timeout_seconds)

    @both.future
    def remove_member(
        self, name: str, *, force: bool = False, timeout_seconds: Seconds | None = None
    ) -> Membership:
        """Removes a member for good: its name can never be used again. `force` is as for demote_member()."""
        return self._ask(admin.RemoveMember(_name(name), force), timeout_seconds)

    @both.future
    def replace_member(
        self, old: str, new: str = "", address: str = "", *, timeout_seconds: Seconds | None = None
    ) -> Membership:
        """Puts `new` in the place of `old`, in one step, once it has caught up. Its peer endpoint `address`
        is needed if it is not a member yet.

        Without `new`, the member `old` has lost its disk, and runs with an empty one. It is a learner until
        it has caught up.
        """
        request = admin.ReplaceMember(_name(old), _name(new or old), address and _address(address))
        return self._ask(request, timeout_seconds)

    @both.future
    def update_member(
        self, name: str, address: str, *, force: bool = False, timeout_seconds: Seconds | None = None
    ) -> Membership:
        """Tells the cluster that a member's peer endpoint is `address` from now on. The member may be down.

        With `force`, does so even if the other connected voters are not a majority. If the address is wrong,
        the cluster may then stop for good.
        """
        return self._ask(admin.UpdateMember(_name(name), _address(address), force), timeout_seconds)

    @both.future
    def set_members(
        self, members: Mapping[str, str], *, force: bool = False, timeout_seconds: Seconds | None = None
    ) -> Membership:
        """Makes these nodes the voters, and no others. `members` has their peer endpoints by name. The
        endpoint of a node that is already a member may be empty."""
        if not isinstance(members, Mapping):
            raise TypeError(wrong("members", members, "a mapping of names to peer endpoints"))
        pairs = tuple((_name(name), address and _address(address)) for name, address in members.items())
        return self._ask(admin.SetMembers(pairs, force), timeout_seconds)

    @both.future
    def want_voters(self, voters: int, *, timeout_seconds: Seconds | None = None) -> Membership:
        """Sets the number of voters that a cluster with seeds keeps. Returns once it has no more than that.

        If it has fewer, learners get the missing votes as soon as they have caught up.
        """
        if type(voters) is not int:
            raise TypeError(wrong("voters", voters, "a whole number"))
        if not 1 <= voters <= admin.MAX_WANTED_VOTERS:
            raise ValueError(wrong("voters", voters, f"1 to {admin.MAX_WANTED_VOTERS}"))
        return self._ask(admin.WantVoters(voters), timeout_seconds)

    @both.future
    def move_leader(self, target: str = "", *, timeout_seconds: Seconds | None = None) -> Membership:
        """Transfers the leadership to `target`, or to the most suitable voter."""
        return self._ask(admin.MoveLeader(target and _name(target)), timeout_seconds)

    @both.future
    def raise_revision(self, revision: int, *, timeout_seconds: Seconds | None = None) -> Any:
        """Continues the store above `revision`, so that clients of another store can switch to it without
        seeing the revision fall. Discards the history. Does nothing if the store is already there.

        Raises TooLarge if the store has more than 20 000 keys.
        """
        return self._ask_call(bump_revision_call(revision), timeout_seconds)

    @both.coroutine
    def clients(self, endpoint: str, *, timeout_seconds: Seconds | None = None) -> NodeClients:
        """Returns who uses the node at `endpoint`, by program and by user. Needs the right to operate."""
        return self._carry_out(_load_steps(endpoint, LIST, decode_clients), timeout_seconds)

    @both.coroutine
    def busiest_paths(self, endpoint: str, *, timeout_seconds: Seconds | None = None) -> list[PathLoad]:
        """Returns the paths that the node at `endpoint` gets most requests for, estimated from a sample.

        Needs the right to read all keys.
        """
        return self._carry_out(_load_steps(endpoint, PATHS, decode_paths), timeout_seconds)

    @both.coroutine
    def save_snapshot(
        self,
        target: str | Path | BinaryIO,
        *,
        endpoint: str | None = None,
        overwrite: bool = False,
        on_progress: Progress | None = None,
        timeout_seconds: Seconds = 5.0,
    ) -> SavedSnapshot:
        """Writes all keys to a file, as of one moment after this call: see docs/backup.md.

        The snapshot comes from the node at `endpoint`, or from the first one that answers. A node may take
        `timeout_seconds` for each answer, or stall that long before it starts sending; then the next one is
        asked. The whole download has no timeout. At a path, either the whole file appears or none. To a file
        object, the bytes are written as they come, and are useless after an error.

        Raises SnapshotBroken, SnapshotDamaged, SnapshotOfLaterVersion, BackupRefused, or the error of a
        request.

        With an AsyncClient, the event loop does the writing.
        """
        check_function("on_progress", on_progress, may_be_awaited=False)
        with self._saving(target, endpoint, overwrite, on_progress, timeout_seconds) as steps:
            return self._carry_out(steps, None)

    @contextmanager
    def _saving(
        self,
        target: str | Path | BinaryIO,
        endpoint: str | None,
        overwrite: bool,
        on_progress: Progress | None,
        timeout_seconds: Seconds,
    ) -> Iterator[Steps[SavedSnapshot]]:
        """Opens the target, and yields the steps that fill it."""
        endpoints = self._endpoints if endpoint is None else (endpoint,)
        with saving_to(target, overwrite=overwrite) as sink:
            yield save_steps(
                endpoints, sink, timeout_seconds=timeout_seconds, now=time.monotonic, on_progress=on_progress
            )

    @both.coroutine
    def take_snapshot(
        self, endpoint: str, *, purge: bool = False, timeout_seconds: Seconds = 5.0
    ) -> TakenSnapshot:
        """Makes the node at `endpoint` take a snapshot now, unless it has one that is no older than this
        call.

        The node then deletes the part of its log that the snapshot replaces, except what its settings and the
        other members still need. With `purge` it deletes all of its log and snapshots from before this call,
        and the call returns only then: compacted values have left its disk.

        The node may take `timeout_seconds` for each answer, or stall that long. Raises SnapshotBroken, or the
        error of a request.
        """
        steps = take_steps(endpoint, timeout_seconds=timeout_seconds, now=time.monotonic, purge=purge)
        return self._carry_out(steps, None)

    def _ask(self, request: admin.AdminRequest, timeout_seconds: Seconds | None) -> Membership:
        membership: Membership = self._ask_call(admin_call(request), timeout_seconds)
        return membership


class AsyncCluster(Cluster["AsyncClient"]):
    """`AsyncClient.cluster`. These methods are `async def`, so that a mock of them can be awaited."""

    async def clients(self, endpoint: str, *, timeout_seconds: Seconds | None = None) -> NodeClients:
        return await super().clients(endpoint, timeout_seconds=timeout_seconds)

    async def busiest_paths(self, endpoint: str, *, timeout_seconds: Seconds | None = None) -> list[PathLoad]:
        return await super().busiest_paths(endpoint, timeout_seconds=timeout_seconds)

    async def save_snapshot(
        self,
        target: str | Path | BinaryIO,
        *,
        endpoint: str | None = None,
        overwrite: bool = False,
        on_progress: Progress | None = None,
        timeout_seconds: Seconds = 5.0,
    ) -> SavedSnapshot:
        tell = on_progress and (lambda *sizes: await_later("event=callback_failed", on_progress(*sizes)))
        with self._saving(target, endpoint, overwrite, tell, timeout_seconds) as steps:
            return await cast("Awaitable[SavedSnapshot]", self._carry_out(steps, None))

    async def take_snapshot(
        self, endpoint: str, *, purge: bool = False, timeout_seconds: Seconds = 5.0
    ) -> TakenSnapshot:
        return await super().take_snapshot(endpoint, purge=purge, timeout_seconds=timeout_seconds)


def initialise_call(nonce: bytes | None) -> Call:
    if nonce is not None and not isinstance(nonce, bytes):
        raise TypeError(wrong("nonce", nonce, "bytes"))
    return admin_call(admin.Initialise(nonce or os.urandom(NONCE_BYTES)))


def admin_call(request: admin.AdminRequest) -> Call:
    body = admin.encode_admin(request)
    call = Call(ADMIN, admin.decode_membership, len(body))
    call.body = body
    return call


def _load_steps[Load](endpoint: str, verb: int, decode: Callable[[list[Any]], Load]) -> Steps[Load]:
    """Asks for the status first, to say clearly that a waiting node has no clients."""
    if not endpoint:
        raise ValueError(wrong("endpoint", endpoint, "the client endpoint of a node"))
    call = status_call()
    call.endpoint = endpoint
    status: NodeStatus = yield call
    if status.member == "waiting":
        raise NotMember(f"{status.node} waits to be added to a cluster")
    call = Call(CLIENTS, decode, 0)
    call.body, call.endpoint = encode_verb(verb), endpoint
    found: Load = yield call
    return found


def _name(name: str) -> str:
    try:
        return admin.check_name(name)
    except MalformedFrame as error:
        raise BadRequest(error.reason) from None


def _address(address: str) -> str:
    try:
        return admin.check_address(with_scheme(address) if isinstance(address, str) else address)
    except MalformedFrame as error:
        raise BadRequest(error.reason) from None
