"""`python -m tests.lab.campaigns.greed.limits node …`: the command line under a cap on memory, with limits
made small.

The constants are replaced as their modules are loaded, so the product needs no setting for it. With
GREED_REAL_LIMITS in the environment, they keep their values.
"""

import os
import re
import resource
import sys
from importlib import import_module
from importlib.machinery import PathFinder, SourceFileLoader
from typing import Any, Final

ARE_REAL: Final = bool(os.environ.get("GREED_REAL_LIMITS"))
MEMORY_BYTES: Final = 3 << 30 if ARE_REAL else 384 << 20  # of each process
# By name: the module, the constant, and its small value.
SMALL: Final = {
    "leases": ("kvstore.state_machine.lease_commands", "MAX_LEASES", 200),
    "reserved leases": ("kvstore.state_machine.lease_commands", "RESERVED_LEASES", 50),
    "sessions": ("kvstore.state_machine.sessions", "MAX_SESSIONS", 256),
    "results": ("kvstore.state_machine.sessions", "MAX_REMEMBERED_BYTES", 8 << 20),
    "results of a session": ("kvstore.state_machine.sessions", "MAX_SESSION_BYTES", 1 << 20),
    "watches": ("kvstore.watch.hub", "MAX_STREAMS", 200),
    "watch_prefixes": ("kvstore.watch.hub", "MAX_PATH_PREFIXES", 200),
    "watch_bytes": ("kvstore.watch.limits", "MAX_TOPIC_SUM_BYTES", 256 << 10),
    "waiting_requests": ("kvstore.gateway.pending_requests", "MAX_REQUESTS", 2048),
    "unread_bytes": ("kvstore.gateway.replies.unread_replies", "MAX_TOTAL_BYTES", 16 << 20),
    "unread of a connection": ("kvstore.gateway.replies.unread_replies", "MAX_UNCONFIRMED_BYTES", 2 << 20),
    "proxy's watches": ("kvstore.etcd.watch_counts", "MAX_RANGES", 200),
    "proxy's waiting bytes": ("kvstore.etcd.shares", "MAX_WAITING_BYTES", 2 << 20),
    "proxy's unread events": ("kvstore.etcd.unread", "MAX_EVENT_BYTES", 4 << 20),
    "proxy's unread answers": ("kvstore.etcd.unread", "MAX_ANSWER_BYTES", 16 << 20),
    "proxy's slow answers": ("kvstore.etcd.unread", "MAX_MOVING_BYTES", 64 << 20),
}


def limit(name: str) -> int:
    """Returns what the servers of this test have."""
    module, constant, small = SMALL[name]
    return int(getattr(import_module(module), constant)) if ARE_REAL else small


class _Shrinking(SourceFileLoader):
    """Finds and loads the modules that have a limit."""

    @classmethod
    def find_spec(cls, name: str, path: Any, target: Any = None) -> Any:
        if all(name != module for module, _, _ in SMALL.values()):
            return None
        spec = PathFinder.find_spec(name, path)
        spec.loader = cls(name, spec.origin)
        return spec

    def get_code(self, name: str) -> Any:
        source = self.get_source(name)
        for module, constant, small in SMALL.values():
            if module == name:
                source, count = re.subn(rf"(?m)^({constant}: Final) = .*$", rf"\1 = {small}", source)
                assert count == 1, f"{module} has no {constant}"
        return self.source_to_code(source, self.path)


if __name__ == "__main__":
    resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES, MEMORY_BYTES))
    if not ARE_REAL:
        sys.meta_path.insert(0, _Shrinking)
    import_module("kvstore.cli").main()
