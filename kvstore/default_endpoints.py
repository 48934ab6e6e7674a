"""Where programs and the command line find the cluster and their keys, by default."""

from __future__ import annotations

import os
from collections.abc import Sequence

VARIABLE = "ASSENT_ENDPOINTS"  # ignored if it is empty
KEYS_VARIABLE = "ASSENT_KEYS"  # names a key file; ignored if it is empty
LOCAL_CLUSTER = "tcp://127.0.0.1:7001,tcp://127.0.0.1:7002,tcp://127.0.0.1:7003"


def default_endpoints(of_key_file: Sequence[str] = ()) -> str:
    """The endpoints in the environment, or else those of the client's key file, or else LOCAL_CLUSTER."""
    return os.environ.get(VARIABLE) or ",".join(of_key_file) or LOCAL_CLUSTER
