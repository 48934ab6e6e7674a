"""Replica: Raft as one object, for a program that replicates a state machine of its own.

Runs the loop of the actors (raft/assembly.py) on a thread, or one turn at a time, and carries the program's
requests to it.

    with Replica("n1", Counter(), members={"n1": "tcp://127.0.0.1:7101", ...}, storage="data/n1") as replica:
        print(replica.apply(b"add 1", timeout_seconds=5))
        print(replica.read(b"", timeout_seconds=5))
"""

# May know threads, and everything else in `raft`.

import logging
import os
import threading
from collections.abc import Callable, Mapping
from pathlib import Path
from random import Random
from typing import Any
from weakref import WeakSet

from actors import Clock, SystemClock, Transport, ZeroMqTransport
from actors.errors import require_posix
from actors.own_port import drop_inherited, with_scheme, without_wildcard
from actors.shared_key import SharedKey, make_key_file
from raft.actor_messages import ChangeConfiguration, Reason
from raft.assembly import Assembly, Plan
from raft.changes import check_names
from raft.core.entries import NodeId
from raft.core.errors import BadArgument, BadCall, NotLeader
from raft.core.majority import could_found_twin
from raft.core.membership import Configuration
from raft.core.ready import Role, RoleChange
from raft.disk.data_directory import DataDirectory
from raft.disk.file_system import OsFiles
from raft.disk.refounding import refound
from raft.fence_mark import FenceMark
from raft.guard.journal import Journal
from raft.proposer.command_api import GRACE_SECONDS, CommandApi, usable_timeout
from raft.proposer.commands_in_flight import Abandonment, Errand, Query, Question, Stage, explained
from raft.proposer.operator_api import OperatorApi
from raft.proposer.proposer_actor import ProposerActor, Request, call_back
from raft.proposer.replica_settings import MOST_COMMAND_BYTES, Hooks, ReplicaSettings
from raft.state_machine import StateMachine
from raft.storage import Storage, WrongDirectory

__all__ = ["MOST_COMMAND_BYTES", "Hooks", "Replica", "ReplicaSettings", "make_key_file", "recover"]

log = logging.getLogger("assent.replica")

_FORKED = explained(
    Abandonment(Reason.SHUTTING_DOWN, False),
    "this process was forked, and the replica runs only in the parent. Make replicas after the fork",
)
_lost_in_a_fork: WeakSet[Replica] = WeakSet()  # those with threads, of their own or of libzmq


class Replica(CommandApi, OperatorApi):
    """One member of a cluster that replicates `machine`. Owns the machine, the storage and the transport.

    `with replica:` (or `start()` and `stop()`) runs it on a thread of its own, and every method may be called
    from any thread. For tests, `turn()` runs it without a thread, and all calls come from one thread.
    """

    def __init__(
        self,
        node_id: NodeId,
        machine: StateMachine,
        *,
        members: Mapping[NodeId, str],
        joins: bool = False,
        forwards: bool = False,
        storage: Storage | DataDirectory | Path | str,
        listen: str | None = None,
        keys: Path | str | None = None,
        insecure: bool = False,
        transport: Transport | None = None,
        settings: ReplicaSettings | None = None,
        hooks: Hooks | None = None,
        clock: Clock | None = None,
        rng: Random | None = None,
    ) -> None:
        """`members` has each replica's address, as `HOST:PORT`. This one listens at its own, or at `listen`.

        A new cluster begins once all have started. If it exists already, its log has the members, and only
        this replica's endpoint is used. A replica that `joins` is not a member until a leader adds it.

        With `forwards`, this replica takes commands in any role, and repeats commands and queries until their
        deadlines. Each command is applied once, in the order of the calls, and reports only its last stage.

        `keys` is a file from make_key_file(), which all replicas share. It encrypts their traffic. Without
        it, only an `insecure` one listens beyond loopback. `storage` is a directory for the write-ahead log,
        or a Storage. Raises StorageError, and EndpointUnusable if the endpoint cannot be bound.
        """
        require_posix("a replica")
        if node_id not in members:
            raise BadArgument(f"{node_id!r} is not among the members {sorted(members)}: use one of them")
        check_names(members)
        self._is_zeromq = transport is None or isinstance(transport, ZeroMqTransport)
        members = {name: self._endpoint_of(address) for name, address in members.items()}
        if keys is not None and transport is not None:
            raise ValueError("`keys` cannot encrypt a transport of your own: leave one of the two out")
        key = None if keys is None else SharedKey(keys)
        self.node_id, self.settings = node_id, settings or ReplicaSettings()
        self.failure: BaseException | None = None  # what ended the loop, if it was not told to end
        self._listed = () if joins else sorted(members)  # the list with which an empty directory would found
        self._hooks = hooks or Hooks()
        self._clock = clock or SystemClock()
        self._role = RoleChange(Role.FOLLOWER, 0, None)
        self._lock = threading.Lock()  # guards the fields below
        self._open: dict[int, Request] = {}  # under way, by identity
        self._open_bytes = 0  # the sum of their bodies
        self._is_over = self._is_forked = False
        self.fenced: FenceMark | None = None  # why this replica is fenced; None: it is not
        self._changed = threading.Condition(self._lock)  # the role, or _is_over
        self._thread: threading.Thread | None = None
        self._is_stopping = False
        port = listen and self._endpoint_of(listen), key, insecure
        surroundings = *port, self.settings, self._clock, rng or Random()
        plan = Plan(node_id, machine, members, joins, forwards, *surroundings, self._callbacks())
        self._parts = Assembly(plan, storage, transport)
        self._system, self._configuration = self._parts.system, self._parts.founded
        if self._parts.port:
            _lost_in_a_fork.add(self)

    def _endpoint_of(self, address: str) -> str:
        """Only ZeroMQ needs a scheme. Another transport gets each address as the program gave it."""
        return with_scheme(address) if self._is_zeromq else address

    def _callbacks(self) -> dict[str, Callable[..., None]]:
        return {
            "on_end": self._close_one,
            "on_role": self._change_role,
            "on_members": self._change_members,
            "on_fenced": self._note_fence,
        }

    # -- running it ------------------------------------------------------------------------------------

    def start(self) -> Replica:
        """Run the replica on a thread of its own."""
        self._refuse_if_forked()
        self._refuse_if_started()
        _lost_in_a_fork.add(self)
        self._thread = threading.Thread(target=self._run, name=f"replica-{self.node_id}", daemon=True)
        self._thread.start()
        return self

    def stop(self) -> None:
        """End the replica. A leader that runs on a thread first hands over, if another replica can take over.

        Requests under way are abandoned as SHUTTING_DOWN; what is in the log stays there. The replica of
        a class runs that first, and leaves a snapshot. Returns when everything is closed. If a callback calls
        it, everything is closed soon after.
        """
        if self._is_forked:
            return
        if self._thread is None:
            if not self._is_over:
                self._system.close()
                self._finish(None)
            return
        self._is_stopping = True
        self._parts.stop()
        if threading.current_thread() is not self._thread:
            self._thread.join()

    def turn(self, timeout_seconds: float = 0.0) -> None:
        """Run one turn of the loop, after a wait of at most `timeout_seconds`. For use without start()."""
        self._refuse_if_forked()
        self._refuse_if_started()
        try:
            self._system.turn(timeout_seconds)
        except BaseException as error:
            self._system.abort()
            self._finish(error)
            raise

    def crash(self) -> None:
        """For tests without a thread: end as by a loss of power. The storage may be loaded again."""
        self._refuse_if_started()
        self._system.abort()
        self._finish(None)

    def _refuse_if_started(self) -> None:
        if self._thread is not None:
            raise BadCall(f"replica {self.node_id} was started, and runs on a thread of its own")

    def __enter__(self) -> Replica:
        return self.start()

    def __exit__(self, *_: object) -> None:
        self.stop()

    # -- what it knows ---------------------------------------------------------------------------------

    @property
    def role(self) -> Role:
        """The role of this replica in its term."""
        return self._role.role

    @property
    def term(self) -> int:
        """The latest term that this replica knows."""
        return self._role.term

    @property
    def leader_id(self) -> NodeId | None:
        """The leader, as far as this replica knows."""
        return self._role.leader_id

    @property
    def is_leader(self) -> bool:
        """Whether this replica leads, as far as it knows. Another one may have taken over."""
        return self._role.role is Role.LEADER

    @property
    def members(self) -> Configuration:
        """The membership in force on this replica. Until it is committed, it may be taken back."""
        return self._configuration

    def wait_for_leader(self, timeout_seconds: float | None) -> NodeId:
        """Wait until this replica knows a leader, and return it. Raises NotLeader(None) when time is up."""
        self._refuse_if_forked()
        seconds = None if timeout_seconds is None else usable_timeout(timeout_seconds)
        with self._changed:
            self._changed.wait_for(lambda: self._is_over or self._role.leader_id, seconds)
            if self._is_over or self._role.leader_id is None:
                raise NotLeader(None)
            return self._role.leader_id

    # -- operators' requests: see OperatorApi ----------------------------------------------------------

    def wait_for(self, errand: Errand) -> Any:
        """Wait for an errand, and return its answer or raise its error. Needs start(); not for callbacks."""
        errand.is_awaited = True
        self._latch()
        with self._changed:
            until = errand.deadline + GRACE_SECONDS - self._clock.now()
            self._changed.wait_for(lambda: errand.is_over, until)
        return errand.outcome()

    def _send_on(
        self, question: Question, timeout_seconds: float, on_end: Callable[[Errand], None] | None
    ) -> Errand:
        errand = Errand(question, self._clock.now() + usable_timeout(timeout_seconds), on_end)
        self._submit(errand)
        return errand

    def _latch(self) -> threading.Lock:
        """Returns a held lock, for the loop to release. An Event would take three locks for that."""
        self._refuse_if_forked()
        if self._thread is None:
            raise BadCall("nobody would run the loop meanwhile: start() comes first")
        if threading.current_thread() is self._thread:
            raise BadCall("a callback must not wait for the loop that runs it")
        latch = threading.Lock()
        latch.acquire()
        return latch

    def _await_change(self, seconds: float) -> None:
        with self._changed:
            self._changed.wait(seconds)

    # -- between the threads ---------------------------------------------------------------------------

    def _submit(self, request: Request) -> None:
        refusal = None
        if type(request.body) is not bytes:
            raise TypeError(f"commands and queries are bytes, not {type(request.body).__name__}")
        with self._lock:
            open_bytes = self._open_bytes + len(request.body)
            if self._is_over:
                refusal = Reason.SHUTTING_DOWN
            elif len(self._open) >= self.settings.max_open or open_bytes > self.settings.max_open_bytes:
                refusal = Reason.OVERLOADED
            else:
                self._open[id(request)] = request
                self._open_bytes = open_bytes
                self._system.post(ProposerActor.name, request)  # under the lock, so that none follows the end
        if refusal is not None:
            _abandon(request, self._explain(Abandonment(refusal, False)))

    def _explain(self, abandonment: Abandonment) -> Abandonment:
        if self._is_forked:
            return _FORKED
        failure = self.failure
        return (
            abandonment if failure is None else explained(abandonment, f"{type(failure).__name__}: {failure}")
        )

    def _close_one(self, request: Request) -> None:
        with self._lock:
            if self._open.pop(id(request), None) is not None:
                self._open_bytes -= len(request.body)
            if isinstance(request, Errand):
                self._changed.notify_all()

    def _change_role(self, change: RoleChange) -> None:
        with self._changed:
            self._role = change
            self._changed.notify_all()
        if self._hooks.on_role is not None:
            call_back(self._hooks.on_role, change)

    def _change_members(self, configuration: Configuration) -> None:
        before, voters = (each.voters | each.incoming for each in (self._configuration, configuration))
        self._configuration = configuration
        if could_found_twin(self._listed, voters) and not could_found_twin(self._listed, before):
            log.warning(
                "event=founders_few replica=%s reason=%r remedy=%r",
                self.node_id,
                f"the voters ({', '.join(sorted(voters))}) can serve without a majority of its `members` "
                f"({', '.join(self._listed)}), which would found a second cluster on empty directories",
                "start all replicas with joins=True from now on",
            )
        if self._hooks.on_members is not None:
            call_back(self._hooks.on_members, configuration)

    def _note_fence(self, mark: FenceMark) -> None:
        self.fenced = mark
        if self._hooks.on_fenced is not None:
            call_back(self._hooks.on_fenced, mark)

    def _leave_to_parent(self) -> None:
        """Runs in a forked child, which must write nothing: files and sockets are still the parent's."""
        was_over, self._is_over, self._is_forked = self._is_over, True, True
        self._lock = threading.Lock()  # a thread that is gone may hold the old one
        self._changed = threading.Condition(self._lock)
        self._role = RoleChange(Role.FOLLOWER, self._role.term, None)
        self._parts.release_directory()
        if self._parts.port and not was_over:
            drop_inherited(self._parts.port)

    def _refuse_if_forked(self) -> None:
        if self._is_forked:
            raise _FORKED.error()

    def _run(self) -> None:
        failure: BaseException | None = None
        try:
            self._system.run()
            while self._parts.starts_over:
                self._start_over()
                self._system.run()
        except BaseException as error:
            failure = error
            log.exception("replica=%s failed", self.node_id)
        self._finish(failure)

    def _start_over(self) -> None:
        """The snapshot from which this run began may be wrong, so another is tried. It has served nobody."""
        log.warning("event=snapshot_passed_over reason='the state from it differs, so another one is tried'")
        self._parts.start_over()
        with self._lock:
            self._system, requests = self._parts.system, list(self._open.values())
            # A change may have been made, so it is not repeated.
            changes = [it for it in requests if type(getattr(it, "question", None)) is ChangeConfiguration]
            for request in (each for each in requests if each not in changes):
                self._system.post(ProposerActor.name, request)
        for change in changes:
            _abandon(change, Abandonment(Reason.OUTCOME_UNKNOWN, True))
            self._close_one(change)
        if self._is_stopping:
            self._system.stop()

    def _finish(self, failure: BaseException | None) -> None:
        """The loop has ended: close everything, and abandon all requests that are left."""
        with self._changed:
            if self._is_over:
                return
            self._is_over = True
            self.failure = failure
            self._role = RoleChange(Role.FOLLOWER, self._role.term, None)
            left, self._open = list(self._open.values()), {}
            self._changed.notify_all()
        self._parts.close(has_failed=failure is not None)
        for request in left:
            _abandon(request, self._explain(Abandonment(Reason.SHUTTING_DOWN, request.is_proposed)))
        with self._changed:
            self._changed.notify_all()
        if self._hooks.on_stop is not None:
            call_back(self._hooks.on_stop, failure)


def recover(directory: Path | str, members: Mapping[NodeId, str]) -> None:
    """Make the stopped replica of `directory` the only voter of a new cluster, with all that its log has.

    `members` has its endpoint. Any others in it start empty, and vote once they have caught up. Members of
    the old cluster are refused from then on. A replica that another leader has fenced is taken, and one with
    a wrong state is not. Raises StorageError. After an interruption, call it again.
    """
    require_posix("the recovery of a replica")
    check_names(members, members)
    endpoints = {node_id: with_scheme(address) for node_id, address in members.items()}
    endpoints = {node_id: without_wildcard(each, endpoints.values()) for node_id, each in endpoints.items()}
    journal = Journal(Path(directory), OsFiles())
    journal.read()
    if journal.skipped_index:
        found = f"{'the leader' if journal.has_yielded else 'a majority'} had another state"
        remedy = "Recover the directory of another replica."
        if journal.has_yielded:
            remedy += (
                f" If the leader's is lost, delete {journal.path}: acknowledged results may then change."
            )
        raise WrongDirectory(Path(directory), "fence", expected="none", found=found, remedy=remedy)
    refound(Path(directory), endpoints, OsFiles(), as_given=members)


def _after_fork() -> None:
    for replica in _lost_in_a_fork:
        replica._leave_to_parent()


if hasattr(os, "register_at_fork"):  # Windows loads this file, and refuses a replica
    os.register_at_fork(after_in_child=_after_fork)


def _abandon(request: Request, abandonment: Abandonment) -> None:
    """End a request that never reached the loop, or outlived it."""
    callback: Callable[..., None] | None
    if isinstance(request, Errand):
        request.error = abandonment.error()
        callback = request.on_end
    elif isinstance(request, Query):
        request.abandonment = abandonment
        callback = request.on_end
    else:
        request.abandonment = abandonment
        request.stage = Stage.ABANDONED
        callback = request.callback(Stage.ABANDONED)
    if callback is not None:
        call_back(callback, request)
