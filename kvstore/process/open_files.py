"""Raises the soft limit of open files, and warns if it leaves room for only a few clients.

Knows nothing else of nodes, because the processes beside them use it, too.
"""

import logging
import resource
from contextlib import suppress
from typing import Final

log = logging.getLogger("assent.node")

MIN_CONNECTIONS: Final = 8
FEW_CONNECTIONS: Final = 4096  # a node or a proxy that takes fewer clients logs a warning
PROXY_DESCRIPTORS: Final = 64  # for what a proxy itself needs, such as the sockets of its client
MAX_WITHOUT_LIMIT: Final = 10_240  # macOS has no hard limit, and takes no soft one above this


def raise_open_files(kept: int = 0) -> int:
    """Raises the soft limit to `kept` below the hard one, if the system lets it. Returns the soft limit.

    Call it once, before the first fork: workers inherit the limit.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with suppress(ValueError, OSError):  # then the limit stays as it is
        resource.setrlimit(resource.RLIMIT_NOFILE, (_most(hard) - kept, hard))
        soft = _most(hard) - kept
    return soft


def connections_of_proxy(most: int) -> int:
    """Raises the limit, and returns how many clients may connect to an etcd proxy: `most`, or fewer."""
    connections = min(most, max(MIN_CONNECTIONS, raise_open_files() - PROXY_DESCRIPTORS))
    warn_of_few(connections)
    return connections


def warn_of_few(connections: int) -> None:
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    if connections < FEW_CONNECTIONS and hard != resource.RLIM_INFINITY:  # nobody can raise that
        log.warning(
            "event=few_open_files limit=%d client_connections=%d remedy=%r",
            hard,
            connections,
            "raise the hard limit of open files, with `ulimit -n` or LimitNOFILE= of a systemd service",
        )


def _most(hard: int) -> int:
    return MAX_WITHOUT_LIMIT if hard == resource.RLIM_INFINITY else hard
