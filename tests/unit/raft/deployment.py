"""Replicas on TCP ports and real disks, as a program deploys them."""

import time
from contextlib import ExitStack

from kvstore.testing.ports import free_ports
from raft.replica import Replica
from tests.unit.raft.replicas import Adder

PATIENCE_SECONDS = 30.0


class Deployment(ExitStack):
    """Has endpoints for n1 to n6, and stops all its replicas at the end."""

    def __init__(self, path, **options):
        super().__init__()
        self.path, self.options = path, {"forwards": True, **options}
        self.at = {f"n{number}": f"tcp://127.0.0.1:{port}" for number, port in enumerate(free_ports(6), 1)}

    def members(self, *names):
        return {name: self.at[name] for name in names}

    def start(self, name, *others, machine=None, **options):
        options = {"members": self.members(name, *others), **self.options, **options}
        return self.enter_context(Replica(name, machine or Adder(), storage=self.path / name, **options))

    def found(self, *names):
        """Returns the replicas of a new cluster, in which all count and have the total 5."""
        replicas = [self.start(name, *names) for name in names]
        until(lambda: all(len(each.members.storage_ids) == len(names) for each in replicas))
        assert add(replicas[0], 5) == 5
        assert {total(each) for each in replicas} == {5}
        return replicas


def add(replica, number):
    return int(replica.apply(b"%d" % number, timeout_seconds=PATIENCE_SECONDS))


def total(replica):
    return int(replica.read(b"", timeout_seconds=PATIENCE_SECONDS))


def change(replica, verb, *names, **options):
    return replica.wait_for(replica.change(verb, *names, timeout_seconds=PATIENCE_SECONDS, **options))


def until(is_reached):
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not is_reached():
        assert time.monotonic() < deadline
        time.sleep(0.01)
