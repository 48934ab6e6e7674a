"""Replica: Raft as one object, for a program that replicates a state machine of its own.

Connects the actors to the state machine, a storage, a transport and a clock. Runs their loop on a thread, or
one turn at a time.

    with Replica("n1", Counter(), members={"n1": "tcp://127.0.0.1:7101", ...}, storage="data/n1") as replica:
        print(replica.apply(b"add 1", timeout_seconds=5))
        print(replica.read(b"", timeout_seconds=5))
"""

# May know threads, and everything else in `raft`.

from __future__ import annotations

import logging
import os
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from random import Random
from typing import Any
from weakref import WeakSet

from actors import Clock, Codec, System, SystemClock, Transport, ZeroMqTransport
from actors.own_port import drop_inherited, without_wildcard
from actors.shared_key import SharedKey, make_key_file
from actors.transport import PEER_PORT
from raft.actor_messages import Reason
from raft.applier.replica_applier import ReplicaApplier
from raft.changes import check_names
from raft.core import Core
from raft.core.entries import NodeId
from raft.core.errors import NotLeader, OutcomeUnknown, TooLarge
from raft.core.majority import could_found_twin
from raft.core.membership import Configuration
from raft.core.ready import Right, Role, RoleChange
from raft.disk.data_directory import DataDirectory
from raft.disk.file_system import OsFiles
from raft.disk.refounding import refound
from raft.election_timer_actor import ElectionActor
from raft.fence_mark import Fence, FenceMark, MemoryFence, withdraw_behind
from raft.message_tags import register_messages
from raft.proposer.commands_in_flight import Abandonment, Command, Errand, Query, Question, Stage, explained
from raft.proposer.forwarded_changes import ChangeForwarder
from raft.proposer.operator_api import OperatorApi
from raft.proposer.proposer_actor import ProposerActor, Request, call_back
from raft.proposer.replica_settings import MOST_COMMAND_BYTES, Hooks, ReplicaSettings
from raft.replication.introductions import IntroducingReplication
from raft.replication.meetings import Home
from raft.state_machine import StateMachine
from raft.storage import Storage

__all__ = ["MOST_COMMAND_BYTES", "Hooks", "Replica", "ReplicaSettings", "make_key_file", "recover"]

log = logging.getLogger("assent.replica")

# How long a caller waits past the deadline for the loop to report the outcome.
GRACE_SECONDS = 0.25
# How long read() waits before it asks again, when no leader is known.
READ_PAUSE_SECONDS = 0.02
_FINAL = (Reason.EXPIRED, Reason.SHUTTING_DOWN, Reason.FENCED)  # read() does not ask again after these
_FORKED = explained(
    Abandonment(Reason.SHUTTING_DOWN, False),
    "this process was forked, and the replica runs only in the parent. Make replicas after the fork",
)
_lost_in_a_fork: WeakSet[Replica] = WeakSet()  # those with threads, of their own or of libzmq


class Replica(OperatorApi):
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
        transport: Transport | None = None,
        settings: ReplicaSettings | None = None,
        hooks: Hooks | None = None,
        clock: Clock | None = None,
        rng: Random | None = None,
    ) -> None:
        """`members` has the peer endpoint of every replica. This one listens at its own, or at `listen`.

        A new cluster begins with these members. If the cluster exists already, its log has the members, and
        only this replica's endpoint is used. A replica that `joins` is not a member until a leader adds it.

        With `forwards`, this replica takes commands in any role, and repeats commands and queries until their
        deadlines. Each command is applied once, in the order of the calls, and reports only its last stage.

        `keys` is a file from make_key_file(). Then peers must have the same, and all traffic is encrypted.
        `storage` is a directory for the write-ahead log, or a Storage. Raises StorageError if it cannot be
        used, and EndpointUnusable if the endpoint cannot be bound.
        """
        assert node_id in members, f"{node_id} is not among the members {sorted(members)}"
        if keys is not None and transport is not None:
            raise ValueError("`keys` cannot encrypt a transport of your own: leave one of the two out")
        guard = None if keys is None else SharedKey(keys)
        self.node_id = node_id
        self.settings = settings or ReplicaSettings()
        self.failure: BaseException | None = None  # what ended the loop, if it was not told to end
        self._forwards = forwards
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
        self._open_storage(storage)
        transport = transport or ZeroMqTransport(guard=guard)
        try:
            self._system = self._build(machine, members, joins, listen, transport, rng or Random())
        except BaseException:
            transport.close()
            self._close_storage()
            self._close_directory()
            raise
        self._port = transport.endpoint(PEER_PORT) if isinstance(transport, ZeroMqTransport) else ""
        if self._port:
            _lost_in_a_fork.add(self)

    def _open_storage(self, storage: Storage | DataDirectory | Path | str) -> None:
        self._directory: DataDirectory | None = None
        if isinstance(storage, Path | str):
            storage = DataDirectory(Path(storage), f"{self.settings.cluster_id:016x}", self.node_id)
        if isinstance(storage, DataDirectory):
            self._directory, storage = storage, storage.open_log(drops_bodies=True)
        self._storage: Storage = storage

    def _build(
        self,
        machine: StateMachine,
        members: Mapping[NodeId, str],
        joins: bool,
        listen: str | None,
        transport: Transport,
        rng: Random,
    ) -> System:
        settings, directory = self.settings, self._directory
        storage_id = int(directory.founding.storage_id or "0", 16) if directory else 0
        codec = Codec()
        register_messages(codec)
        system = System(
            self.node_id,
            transport,
            self._clock,
            codec,
            cluster_id=settings.cluster_id,
            incarnation=rng.getrandbits(63),
            storage_id=storage_id,
            welcomes_strangers=True,  # its log may not have new members yet (dissertation 4.1)
        )
        config = replace(settings.raft, incarnation=rng.getrandbits(31))
        recovered = self._storage.load()
        right = directory.right if directory else Right.BY_NAME
        joins = joins or (right is Right.JOINED and len(members) == 1)  # it is no sole founder
        listen = listen or members[self.node_id]
        peers = () if joins or recovered.last_index else members.values()  # only a founder's list is logged
        members = {node_id: without_wildcard(endpoint, peers) for node_id, endpoint in members.items()}
        self._configuration = Configuration() if joins else Configuration(members, addresses=members)
        core = Core(self.node_id, self._configuration, recovered, config, storage_id=storage_id, right=right)
        fence: Fence = directory.fence() if directory else MemoryFence()
        # The time tells two runs apart even if the program gives both the same seed.
        session_name = f"{self.node_id} {system.incarnation:x} {self._clock.now()}".encode()
        applier = ReplicaApplier(machine, fence, session_name, settings.heartbeat_interval_seconds)
        system.add(self._make_proposer(session_name, applier.version))
        withdraw_behind(fence, core)
        timeout, cluster_id = settings.election_timeout_seconds, settings.cluster_id
        home = Home(timeout, directory.keep_right, cluster_id=cluster_id) if directory else None
        system.add(IntroducingReplication(core, self._storage, home=home))
        applier.load(self._storage, recovered)
        system.add(applier)
        system.add(
            ElectionActor(
                election_timeout_seconds=settings.election_timeout_seconds,
                heartbeat_interval_seconds=settings.heartbeat_interval_seconds,
                rng=rng,
                priority=config.priority,
            )
        )
        system.open_peer_port(listen)
        for node_id, endpoint in members.items():
            if node_id != self.node_id:
                system.connect_peer(node_id, endpoint)
        return system

    def _make_proposer(self, session_name: bytes, version: int) -> ProposerActor:
        make: Callable[..., ProposerActor] = ProposerActor
        if self._forwards:
            make = partial(ChangeForwarder, session_name, self.settings.election_timeout_seconds)
        return make(
            on_end=self._close_one,
            on_role=self._change_role,
            on_members=self._change_members,
            on_fenced=self._note_fence,
            version=version,
        )

    # -- running it ------------------------------------------------------------------------------------

    def start(self) -> Replica:
        """Run the replica on a thread of its own."""
        self._refuse_if_forked()
        assert self._thread is None, f"replica {self.node_id} was started twice"
        _lost_in_a_fork.add(self)
        self._thread = threading.Thread(target=self._run, name=f"replica-{self.node_id}", daemon=True)
        self._thread.start()
        return self

    def stop(self) -> None:
        """End the replica. A leader that runs on a thread first hands over, if another replica can take over.

        Requests under way are abandoned as SHUTTING_DOWN; what is in the log stays there. Returns when
        everything is closed. If a callback calls it, everything is closed soon after.
        """
        if self._is_forked:
            return
        if self._thread is None:
            if not self._is_over:
                self._system.close()
                self._finish(None)
            return
        self._system.stop(self.settings.election_timeout_seconds)
        if threading.current_thread() is not self._thread:
            self._thread.join()

    def turn(self, timeout_seconds: float = 0.0) -> None:
        """Run one turn of the loop, after a wait of at most `timeout_seconds`. For use without start()."""
        self._refuse_if_forked()
        assert self._thread is None, f"replica {self.node_id} runs on a thread"
        try:
            self._system.turn(timeout_seconds)
        except BaseException as error:
            self._system.abort()
            self._finish(error)
            raise

    def crash(self) -> None:
        """For tests without a thread: end as by a loss of power. The storage may be loaded again."""
        assert self._thread is None, f"replica {self.node_id} runs on a thread"
        self._system.abort()
        self._finish(None)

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

    def wait_for_leader(self, timeout_seconds: float) -> NodeId:
        """Wait until this replica knows a leader, and return it. Raises NotLeader(None) when time is up."""
        self._refuse_if_forked()
        with self._changed:
            self._changed.wait_for(lambda: self._is_over or self._role.leader_id, timeout_seconds)
            if self._is_over or self._role.leader_id is None:
                raise NotLeader(None)
            return self._role.leader_id

    # -- commands and queries --------------------------------------------------------------------------

    def propose(
        self,
        body: bytes,
        *,
        timeout_seconds: float = 10.0,
        on_queued: Callable[[Command], None] | None = None,
        on_committed: Callable[[Command], None] | None = None,
        on_applied: Callable[[Command], None] | None = None,
        on_abandoned: Callable[[Command], None] | None = None,
    ) -> Command:
        """Submit a command for replication, and return at once. Without `forwards`, this replica must lead.

        Either on_applied or on_abandoned is called, once, on the loop's thread. If the command is refused
        before it reaches the loop, on_abandoned is called within this call. Raises TooLarge at once.
        """
        callbacks = {
            stage: callback
            for stage, callback in (
                (Stage.QUEUED, on_queued),
                (Stage.COMMITTED, on_committed),
                (Stage.APPLIED, on_applied),
                (Stage.ABANDONED, on_abandoned),
            )
            if callback is not None
        }
        return self._propose(body, timeout_seconds, callbacks)

    def _propose(
        self, body: bytes, timeout_seconds: float, callbacks: dict[Stage, Callable[[Command], None]]
    ) -> Command:
        if len(body) > self.settings.max_command_bytes:
            raise TooLarge(len(body), self.settings.max_command_bytes)
        command = Command(body, self._clock.now() + timeout_seconds, callbacks)
        self._submit(command)
        return command

    def apply(self, body: bytes, *, timeout_seconds: float = 10.0) -> bytes:
        """Replicate a command and return the state machine's answer. Needs start(); not for callbacks.

        Raises a NotApplied (NotLeader, Overloaded, Transferring, TooLarge, Expired, Fenced or ShuttingDown)
        if the command was not applied and never will be, and otherwise OutcomeUnknown.
        """
        done = self._latch()

        def end(command: Command) -> None:
            done.release()

        command = self._propose(body, timeout_seconds, {Stage.APPLIED: end, Stage.ABANDONED: end})
        if not done.acquire(timeout=max(0, timeout_seconds + GRACE_SECONDS)):
            # The loop is busy, and may yet propose the command.
            raise OutcomeUnknown(Reason.OUTCOME_UNKNOWN)
        return command.outcome()

    def ask(
        self,
        body: bytes,
        *,
        timeout_seconds: float = 10.0,
        is_local: bool = False,
        on_end: Callable[[Query], None] | None = None,
    ) -> Query:
        """Ask a query, and return at once. `on_end` is called once, on the same thread as in propose().

        The answer is linearizable: it has everything that was applied on any replica before this call. A
        local answer has only what this replica has applied, and may be old.
        """
        query = Query(body, self._clock.now() + timeout_seconds, is_local=is_local, on_end=on_end)
        self._submit(query)
        return query

    def read(self, body: bytes, *, timeout_seconds: float = 10.0) -> bytes:
        """Return the linearizable answer to a query, on any replica. Asks again while no leader is known.

        Raises a NotApplied: NotLeader(None), Overloaded, Expired, Fenced or ShuttingDown. Needs start(); not
        for callbacks.
        """
        deadline = self._clock.now() + timeout_seconds
        while True:
            query = self._ask_and_wait(body, deadline, is_local=False)
            refusal = query.abandonment
            is_final = refusal is None or refusal.reason in _FINAL
            if is_final or self._clock.now() + READ_PAUSE_SECONDS >= deadline:
                return query.outcome()
            with self._changed:
                self._changed.wait(READ_PAUSE_SECONDS)

    def read_local(self, body: bytes, *, timeout_seconds: float = 10.0) -> bytes:
        """Return the answer to a query from this replica's state, which may be old."""
        deadline = self._clock.now() + timeout_seconds
        return self._ask_and_wait(body, deadline, is_local=True).outcome()

    def _ask_and_wait(self, body: bytes, deadline: float, *, is_local: bool) -> Query:
        done = self._latch()
        timeout = deadline - self._clock.now()
        query = self.ask(body, timeout_seconds=timeout, is_local=is_local, on_end=lambda _: done.release())
        done.acquire(timeout=max(0, timeout + GRACE_SECONDS))
        return query

    # -- operators' requests: see OperatorApi ----------------------------------------------------------

    def wait_for(self, errand: Errand) -> Any:
        """Wait for an errand, and return its answer or raise its error. Needs start(); not for callbacks."""
        self._latch()
        with self._changed:
            until = errand.deadline + GRACE_SECONDS - self._clock.now()
            self._changed.wait_for(lambda: errand.is_over, until)
        return errand.outcome()

    def _send_on(
        self, question: Question, timeout_seconds: float, on_end: Callable[[Errand], None] | None
    ) -> Errand:
        errand = Errand(question, self._clock.now() + timeout_seconds, on_end)
        self._submit(errand)
        return errand

    def _latch(self) -> threading.Lock:
        """Returns a held lock, for the loop to release. An Event would take three locks for that."""
        self._refuse_if_forked()
        assert self._thread is not None, "nobody would run the loop meanwhile: start() comes first"
        assert threading.current_thread() is not self._thread, (
            "a callback must not wait for the loop that runs it"
        )
        latch = threading.Lock()
        latch.acquire()
        return latch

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
        self._close_directory()
        if self._port and not was_over:
            drop_inherited(self._port)

    def _refuse_if_forked(self) -> None:
        if self._is_forked:
            raise _FORKED.error()

    def _run(self) -> None:
        failure: BaseException | None = None
        try:
            self._system.run()
        except BaseException as error:
            failure = error
            log.exception("replica=%s failed", self.node_id)
        self._finish(failure)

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
        if failure is not None:
            self._close_storage()  # without a failure, the replication actor has closed it
        self._close_directory()
        for request in left:
            _abandon(request, self._explain(Abandonment(Reason.SHUTTING_DOWN, request.is_proposed)))
        with self._changed:
            self._changed.notify_all()
        if self._hooks.on_stop is not None:
            call_back(self._hooks.on_stop, failure)

    def _close_storage(self) -> None:
        with suppress(Exception):  # the caller gets the first failure, not this one
            self._storage.close()

    def _close_directory(self) -> None:
        if self._directory is not None:
            self._directory.close()


def recover(directory: Path | str, members: Mapping[NodeId, str]) -> None:
    """Make the stopped replica of `directory` the only voter of a new cluster, with all that its log has.

    `members` has its endpoint. Any others in it start empty, and vote once they have caught up. Members of
    the old cluster are refused from then on. A replica that another leader has fenced is taken, and one with
    a wrong state is not. Raises StorageError. After an interruption, call it again.
    """
    check_names(members, members)
    members = {node_id: without_wildcard(endpoint, members.values()) for node_id, endpoint in members.items()}
    refound(Path(directory), members, OsFiles())


def _after_fork() -> None:
    for replica in _lost_in_a_fork:
        replica._leave_to_parent()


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
