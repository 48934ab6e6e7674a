"""Rehearsal: a cluster of replicas in one thread, to test a state machine under faults.

The test controls the clock, the network and the crashes. All randomness comes from the seed, so the same
calls give the same history.
"""

# May know replicas and the network in memory.

from collections.abc import Callable
from random import Random
from typing import Any, Self, cast, overload

from actors import ManualClock, MemoryFrame, MemoryNetwork
from raft.core.entries import NodeId
from raft.guard.journal import JournaledMemory
from raft.proposer.commands_in_flight import Command, Errand, Query
from raft.replica import Hooks, Replica, ReplicaSettings
from raft.replicated.audit import AuditedMachine, Ledger
from raft.replicated.audit import NotDeterministic as NotDeterministic
from raft.replicated.handle import Handle
from raft.replicated.methods import Replicated
from raft.state_machine import StateMachine
from raft.storage import MemoryStorage

STEP_SECONDS = 0.005
SETTLE_SECONDS = 2.0  # until idle replicas have compared their fingerprints
STOP_SECONDS = 0.1  # until a follower has applied what is committed
# The longest delay of a frame. Later frames overtake it.
MAX_DELAY_SECONDS = 0.05


class Rehearsal[Machine: StateMachine | Replicated]:
    """A cluster of replicas n1, n2, …; owned by one test, which may change the public fields at any time.

    `make_machine` returns a state machine, or an object of a Replicated class. For the latter, a step raises
    NotDeterministic or Unstorable at the command that shows it. The end of a `with` block calls `check()`.
    """

    def __init__(
        self,
        make_machine: Callable[[], Machine],
        *,
        seed: int,
        size: int = 3,
        settings: ReplicaSettings | None = None,
        hooks: Callable[[NodeId], Hooks] | None = None,
        forwards: bool = False,
    ) -> None:
        self.rng = Random(seed)
        self.clock = ManualClock()
        self.network = MemoryNetwork()
        self.network.route = self._route
        # Probabilities that a frame between replicas is lost, delayed or repeated.
        self.loss = 0.0
        self.delay = 0.0
        self.repetition = 0.0
        self.cut_off: set[NodeId] = set()  # replicas that can neither send nor receive
        self.mute: set[NodeId] = set()  # replicas that can receive, but not send
        self.frames_lost = 0
        self.founders = {f"n{number}": f"memory://n{number}" for number in range(1, size + 1)}
        self.members = dict(self.founders)  # and those that joined later
        self.disks: dict[NodeId, MemoryStorage] = {}
        self.machines: dict[NodeId, Machine] = {}
        self.replicas: dict[NodeId, Replica] = {}  # those that run
        self._make_machine = make_machine
        self._settings = settings
        self._hooks = hooks
        self._forwards = forwards
        self._audited: dict[NodeId, AuditedMachine] = {}
        self._runs: list[AuditedMachine] = []  # all that were ever started
        self._ledger: Ledger = {}
        self._late: list[tuple[float, MemoryFrame]] = []
        for name in self.members:
            self.start(name)

    def start(self, name: NodeId, make_machine: Callable[[], Any] | None = None) -> Replica:
        """Start a replica again on its disk, with a new machine. Under a new name, start one that joins.

        `make_machine` is another release of the program, for this start. A leader has to add a new
        replica: `finish(leader.change(Verb.ADD_VOTER, "n4", …))`.
        """
        self.members.setdefault(name, f"memory://{name}")
        self.disks.setdefault(name, JournaledMemory())
        machine: StateMachine | Replicated
        machine = self.machines[name] = (make_machine or self._make_machine)()
        if isinstance(machine, Replicated):
            audited = AuditedMachine(machine, self._ledger, Random(self.rng.getrandbits(64)))
            machine = self._audited[name] = audited
            self._runs.append(audited)
            self.machines[name] = cast(Machine, audited.state)
        replica = self.replicas[name] = Replica(
            name,
            machine,
            members=self.members,
            joins=name not in self.founders,
            forwards=self._forwards or name in self._audited,
            storage=self.disks[name],
            transport=self.network.transport(),
            settings=self._settings,
            hooks=self._hooks(name) if self._hooks is not None else None,
            clock=self.clock,
            rng=Random(self.rng.getrandbits(64)),
        )
        return replica

    def at(self, name: NodeId, *, timeout_seconds: float = 10.0) -> Machine:
        """Return the Replicated object at this replica. Each call of it steps until it has its answer."""
        if not self._audited:
            raise TypeError("at() is for a Replicated class. For bytes, use finish(replica.propose(…))")
        replica, machine = self.replicas[name], self._audited[name]
        return cast(Machine, Handle(replica, machine, timeout_seconds, self.finish, self.clock.now))

    def check(self) -> None:
        """Let the replicas catch up. Raise NotDeterministic if their fingerprints differ.

        The commands of a Replicated class also run again in other processes, which have other hash seeds.
        """
        self.run(SETTLE_SECONDS)
        for name, replica in self.replicas.items():
            if replica.fenced is not None:
                raise NotDeterministic(f"{name} is fenced: {replica.fenced.reason}")
            if others := self.finish(replica.status())["divergence"]:
                raise NotDeterministic(f"the state of {name} differs from that of {', '.join(others)}")
        # Each release runs only commands that it has run here: a later one may have changed them.
        longest = {type(run.state): run for run in sorted(self._runs, key=lambda run: len(run.indexes))}
        for run in longest.values():
            run.replay(runs_init=isinstance(self._make_machine, type), is_alone=len(longest) == 1)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error_type: object, *_: object) -> None:
        if error_type is None:
            self.check()

    def stop(self, name: NodeId) -> None:
        """End a replica cleanly, once it has run the commands so far. That of a class leaves a snapshot."""
        self.run(STOP_SECONDS)
        self.replicas.pop(name).stop()

    def crash(self, name: NodeId) -> None:
        """End a replica as by a loss of power. What it had not synced is lost."""
        self.replicas.pop(name).crash()

    def step(self) -> None:
        """Run one turn of every replica, and move the clock on by STEP_SECONDS."""
        for replica in list(self.replicas.values()):
            replica.turn()
        self.clock.advance(STEP_SECONDS)
        now = self.clock.now()
        due = [frame for at, frame in self._late if at <= now]
        self._late = [(at, frame) for at, frame in self._late if at > now]
        for frame in due:
            self._deliver(frame)

    def run(self, seconds: float) -> None:
        """Step until `seconds` have passed."""
        until = self.clock.now() + seconds
        while self.clock.now() < until:
            self.step()

    def run_until(self, is_reached: Callable[[], object], *, seconds: float = 10.0) -> bool:
        """Step until `is_reached()` is true, or `seconds` have passed. Returns whether it was reached."""
        until = self.clock.now() + seconds
        while not is_reached():
            if self.clock.now() >= until:
                return False
            self.step()
        return True

    def leader(self) -> Replica:
        """Step until all members within reach agree on a leader, and return it."""
        self.run_until(self._leader)
        if (found := self._leader()) is None:
            raise AssertionError("no leader in ten seconds")
        return found

    @overload
    def finish(self, request: Command | Query) -> bytes: ...

    @overload
    def finish(self, request: Errand) -> Any: ...

    def finish(self, request: Command | Query | Errand) -> Any:
        """Step until a request is over. Returns its result, or raises its error."""
        limit = request.deadline - self.clock.now() + 1.0
        is_over = self.run_until(lambda: request.is_over, seconds=limit)
        assert is_over, "it outlived its deadline"
        return request.outcome()

    def _leader(self) -> Replica | None:
        far = self.cut_off | self.mute
        near = [
            replica
            for name, replica in self.replicas.items()
            if name not in far and name in replica.members.members
        ]
        known = {replica.leader_id for replica in near}
        return next((replica for replica in near if replica.is_leader and len(known) == 1), None)

    def _route(self, frame: MemoryFrame) -> None:
        luck = self.rng.random
        if luck() < self.loss:
            self.frames_lost += 1
            return
        times = 2 if luck() < self.repetition else 1
        for _ in range(times):
            if luck() < self.delay:
                self._late.append((self.clock.now() + luck() * MAX_DELAY_SECONDS, frame))
            else:
                self._deliver(frame)

    def _deliver(self, frame: MemoryFrame) -> None:
        if frame.source not in self.cut_off | self.mute and frame.destination not in self.cut_off:
            self.network.deliver(frame)
