"""Raft as a library: `replicate` replicates a class, and `Replica` a state machine of bytes.

Begin with docs/library.md. Importing `raft` needs only Python, and gives the pure core, the interfaces of
storage and state machine, and the errors. Replicas and rehearsals need the package `actors`, too. Nothing in
`raft` may import `kvstore`.
"""

from importlib import import_module
from typing import TYPE_CHECKING

from raft.actor_messages import Reason
from raft.core import Core
from raft.core.entries import (
    CorruptEntries,
    Entry,
    EntryBatch,
    EntryKind,
    HardState,
    Index,
    NodeId,
    Recovered,
    Term,
)
from raft.core.errors import (
    ConfigurationReason,
    ConfigurationRefused,
    ConflictWithLeader,
    Expired,
    Fenced,
    InvariantBroken,
    NotApplied,
    NotLeader,
    OutcomeUnknown,
    Outdated,
    Overloaded,
    RaftError,
    ShuttingDown,
    StateDamaged,
    TooLarge,
    TransferReason,
    TransferRefused,
    Transferring,
    Unstorable,
)
from raft.core.membership import Configuration
from raft.core.raft_config import RaftConfig
from raft.core.ready import Ready, Role, RoleChange
from raft.proposer.commands_in_flight import Abandonment, Command, Errand, Query, Stage
from raft.state_machine import (
    BaseStateMachine,
    Durable,
    Fingerprinted,
    Housekeeper,
    Restorer,
    StateMachine,
    Tidying,
    WholeRestorer,
)
from raft.storage import BaseStorage, MemoryStorage, Storage, StorageError, StorageFailed

if TYPE_CHECKING:
    from raft.changes import Verb
    from raft.rehearsal import NotDeterministic, Rehearsal
    from raft.replica import Hooks, Replica, ReplicaSettings, make_key_file, recover
    from raft.replicated import Replicated, command, query, replicate

__all__ = [
    "Abandonment",
    "BaseStateMachine",
    "BaseStorage",
    "Command",
    "Configuration",
    "ConfigurationReason",
    "ConfigurationRefused",
    "ConflictWithLeader",
    "Core",
    "CorruptEntries",
    "Durable",
    "Entry",
    "EntryBatch",
    "EntryKind",
    "Errand",
    "Expired",
    "Fenced",
    "Fingerprinted",
    "HardState",
    "Hooks",
    "Housekeeper",
    "Index",
    "InvariantBroken",
    "MemoryStorage",
    "NodeId",
    "NotApplied",
    "NotDeterministic",
    "NotLeader",
    "OutcomeUnknown",
    "Outdated",
    "Overloaded",
    "Query",
    "RaftConfig",
    "RaftError",
    "Ready",
    "Reason",
    "Recovered",
    "Rehearsal",
    "Replica",
    "ReplicaSettings",
    "Replicated",
    "Restorer",
    "Role",
    "RoleChange",
    "ShuttingDown",
    "Stage",
    "StateDamaged",
    "StateMachine",
    "Storage",
    "StorageError",
    "StorageFailed",
    "Term",
    "Tidying",
    "TooLarge",
    "TransferReason",
    "TransferRefused",
    "Transferring",
    "Unstorable",
    "Verb",
    "WholeRestorer",
    "command",
    "make_key_file",
    "query",
    "recover",
    "replicate",
]

# The same names as for type checkers above, by their modules. Most need ZeroMQ, so they load at first use.
# These are relative, because the package has another name beside a project's own `raft`.
# With `lazy from`, Python would take them for submodules of that one.
_LAZY = {
    ".changes": ("Verb",),
    ".rehearsal": ("NotDeterministic", "Rehearsal"),
    ".replica": ("Hooks", "Replica", "ReplicaSettings", "make_key_file", "recover"),
    ".replicated": ("Replicated", "command", "query", "replicate"),
}

if not TYPE_CHECKING:  # or type checkers would accept any name

    def __getattr__(name: str) -> object:
        for module, names in _LAZY.items():
            if name in names:
                return getattr(import_module(module, __name__), name)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


try:
    from assentd.namesakes import give_way
except ModuleNotFoundError:
    pass  # this package also works without the rest of Assent
else:
    give_way(__name__)  # to a project's own `raft`
