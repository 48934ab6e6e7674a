"""The settings of a replica, and the hooks that it calls. Data only."""

from collections.abc import Callable
from dataclasses import dataclass, field

from raft.core.errors import BadArgument
from raft.core.membership import Configuration
from raft.core.raft_config import RaftConfig
from raft.core.ready import RoleChange
from raft.fence_mark import FenceMark

# A frame between nodes and a record of the log hold 8 MiB. The rest is for what surrounds the command.
MOST_COMMAND_BYTES = 7 << 20


@dataclass(frozen=True, slots=True)
class ReplicaSettings:
    """Settings of a replica. All replicas of a cluster should have the same."""

    cluster_id: int = 0  # replicas with different numbers ignore one another
    # A leader is replaced if it is silent for one to two times this long. Choose many times the duration of a
    # round trip and a sync.
    election_timeout_seconds: float = 0.4
    heartbeat_interval_seconds: float = 0.05
    # Limits for all commands and queries under way. Beyond them, new ones are abandoned as overloaded.
    max_open: int = 65_536
    max_open_bytes: int = 64 << 20
    # The size limit of one command. An entry that no frame can carry would block all later ones.
    max_command_bytes: int = 4 << 20
    raft: RaftConfig = field(default_factory=RaftConfig)
    # For a class with a large state: a forked child reads it for snapshots and comparisons, so no call waits.
    forks: bool = False

    def __post_init__(self) -> None:
        if not 0 < self.max_command_bytes <= MOST_COMMAND_BYTES:
            raise BadArgument(f"max_command_bytes is {self.max_command_bytes}, and must be from 1 to 7 MiB")


@dataclass(frozen=True, slots=True)
class Hooks:
    """Functions that a replica calls. They run on the loop's thread, and must not block it."""

    on_role: Callable[[RoleChange], None] | None = None  # role, term or known leader changed
    on_members: Callable[[Configuration], None] | None = None  # another configuration is in force
    on_stop: Callable[[BaseException | None], None] | None = None  # the loop ended; None without a failure
    on_fenced: Callable[[FenceMark], None] | None = None  # it serves no more; also at a start behind a fence
