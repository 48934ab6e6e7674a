"""Raft as a pure state machine: no clock, no file, no socket, no randomness. Begin with `core.py`.

Its files import one another and nothing else of this repository.
"""

from raft.core.core import MAX_TERM, Core
from raft.core.errors import NotLeader, Overloaded
from raft.core.ready import Ready, Role, RoleChange

__all__ = ["MAX_TERM", "Core", "NotLeader", "Overloaded", "Ready", "Role", "RoleChange"]
