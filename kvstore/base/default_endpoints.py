"""Where programs and the command line find the cluster and their keys, by default.

The pytest plugin names its cluster in VARIABLE. That misses a client that was made at import, and a process
whose environment is older, such as a child of Python's fork server. So from pytest's start on, TEST_VARIABLE
names a file, which exists while a test with the fixtures runs. Its first line has the endpoints of that
test's cluster, once it has started. The others have the values of VARIABLE that name the usual cluster.
"""

import os
from collections.abc import Sequence

VARIABLE = "ASSENT_ENDPOINTS"  # ignored if it is empty
KEYS_VARIABLE = "ASSENT_KEYS"  # names a key file; ignored if it is empty
TEST_VARIABLE = "PYTEST_ASSENT_FILE"  # names that begin with ASSENT_ are settings
LOCAL_CLUSTER = "tcp://127.0.0.1:7001,tcp://127.0.0.1:7002,tcp://127.0.0.1:7003"


def default_endpoints(of_key_file: Sequence[str] = ()) -> str:
    """The endpoints in the environment, or else those of the client's key file, or else LOCAL_CLUSTER."""
    return os.environ.get(VARIABLE) or ",".join(of_key_file) or LOCAL_CLUSTER


def read_test_file(path: str) -> list[str]:
    """Returns its lines, or none between tests."""
    try:
        with open(path, encoding="utf-8", errors="surrogateescape") as file:
            return file.read().split("\n")
    except FileNotFoundError:
        return []


def endpoints_of_test() -> str:
    """The running test's cluster, if this process would use the usual one. Otherwise nothing."""
    lines = read_test_file(path) if (path := os.environ.get(TEST_VARIABLE)) else []
    return lines[0] if os.environ.get(VARIABLE, "") in lines[1:] else ""
