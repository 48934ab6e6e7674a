"""Replicates an object of an ordinary class: derive from `Replicated`, and give one to `replicate`."""

from raft.replicated.handle import replicate
from raft.replicated.methods import Replicated, command, query

__all__ = ["Replicated", "command", "query", "replicate"]
