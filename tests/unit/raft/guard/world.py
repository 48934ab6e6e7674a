"""Replicas of a class as production has them, on real directories, in one thread and in simulated time."""

import shutil
from random import Random
from unittest.mock import patch

from raft import Fenced, RaftConfig, Replica, ReplicaSettings, Verb
from raft.rehearsal import Rehearsal
from raft.replicated.handle import Handle
from raft.replicated.machine import ObjectMachine

NAMES = ("n1", "n2", "n3")
REFUSES = "refuses"


class World(Rehearsal):
    """`program` is the class with which the next replica starts."""

    def __init__(self, path, program, *, seed=1, size=3, **bounds):
        self.path, self.program = path, program
        super().__init__(None, seed=seed, size=size, settings=ReplicaSettings(raft=RaftConfig(**bounds)))

    def start(self, name, program=None):
        self.members.setdefault(name, f"memory://{name}")
        self.machines[name] = ObjectMachine((program or self.program)())
        self.replicas[name] = Replica(
            name,
            self.machines[name],
            members=self.members,
            joins=name not in self.founders,
            forwards=True,
            storage=self.storage(name),
            transport=self.network.transport(),
            settings=self._settings,
            clock=self.clock,
            rng=Random(self.rng.getrandbits(64)),
        )
        self.replicas[name]._parts._has_own_transport = True
        return self.replicas[name]

    def storage(self, name):
        return self.path / name

    def step(self):
        """A replica starts over only on a thread and with ZeroMQ, so this world does that for it."""
        super().step()
        for replica in self.replicas.values():
            if replica._parts.starts_over:
                replica._system.close()
                with patch("raft.assembly.ZeroMqTransport", self._transport_class()):
                    replica._start_over()

    def _transport_class(self):
        return type("Transport", (), {"__new__": lambda *_, **__: self.network.transport()})

    def at(self, name, timeout_seconds=30):
        return Handle(self.replicas[name], self.machines[name], timeout_seconds, self.finish, self.clock.now)

    def crash(self, name):
        """As by kill -9: what was written stays."""
        storage = self.replicas[name]._parts.storage
        super().crash(name)
        storage.abandon()

    def restart(self, *names, program=None, end="stop"):
        for name in names:
            getattr(self, end)(name)
        for name in names:
            self.start(name, program)

    def renew(self, name):
        if name in self.replicas:
            self.stop(name)
        shutil.rmtree(self.path / name)
        self.founders.pop(name, None)
        leader = self.leader()
        self.start(name)
        self.run(0.5)
        self.finish(leader.change(Verb.RENEW, name))

    def snapshot(self, name):
        return self.finish(self.replicas[name].take_snapshot())

    def snapshots(self, name):
        return [int(path.name.split("-")[1]) for path in sorted(self.path.glob(f"{name}/wal/snapshot-*"))]

    def state(self, name):
        try:
            return self.at(name).state()
        except Fenced:
            return REFUSES

    def states(self):
        return [self.state(name) for name in sorted(self.replicas)]

    def __exit__(self, *_):
        for name in list(self.replicas):
            self.crash(name)
