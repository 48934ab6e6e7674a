"""Where programs and the command line find the cluster and their keys, by default."""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Sequence

VARIABLE = "ASSENT_ENDPOINTS"  # ignored if it is empty
KEYS_VARIABLE = "ASSENT_KEYS"  # names a key file; ignored if it is empty
LOCAL_CLUSTER = "tcp://127.0.0.1:7001,tcp://127.0.0.1:7002,tcp://127.0.0.1:7003"

# For the pytest plugin, which warns of clients of another cluster. Each new client adds its endpoints, and
# the value of VARIABLE if they are the default ones, or else None.
of_new_clients: deque[tuple[tuple[str, ...], str | None]] = deque(maxlen=256)


def note_client(endpoints: Sequence[str], *, are_default: bool) -> None:
    of_new_clients.append((tuple(endpoints), os.environ.get(VARIABLE, "") if are_default else None))


def default_endpoints(of_key_file: Sequence[str] = ()) -> str:
    """The endpoints in the environment, or else those of the client's key file, or else LOCAL_CLUSTER."""
    return os.environ.get(VARIABLE) or ",".join(of_key_file) or LOCAL_CLUSTER
