"""Where programs and the command line find the cluster and their keys, by default.

The pytest plugin names its cluster in VARIABLE. That misses a client that was made at import, and a process
whose environment is older, such as a child of Python's fork server. So from pytest's start on, TEST_VARIABLE
names a file, which exists while a test with the fixtures runs. Its first line has the endpoints of that
test's cluster, once it has started. The others have the values of VARIABLE that name the usual cluster.
"""

import os
from collections.abc import Sequence
from io import FileIO

VARIABLE = "ASSENT_ENDPOINTS"  # ignored if it is empty
KEYS_VARIABLE = "ASSENT_KEYS"  # names a key file; ignored if it is empty
TEST_VARIABLE = "PYTEST_ASSENT_FILE"  # names that begin with ASSENT_ are settings
LOCAL_CLUSTER = "tcp://127.0.0.1:7001,tcp://127.0.0.1:7002,tcp://127.0.0.1:7003"
_PATH_AT_IMPORT = os.environ.get(TEST_VARIABLE, "")  # a test may clear the environment


def default_endpoints(of_key_file: Sequence[str] = ()) -> str:
    """The endpoints in the environment, or else those of the client's key file, or else LOCAL_CLUSTER."""
    return os.environ.get(VARIABLE) or ",".join(of_key_file) or LOCAL_CLUSTER


def path_of_test_file() -> str:
    return os.environ.get(TEST_VARIABLE, _PATH_AT_IMPORT)


def read_test_file(path: str) -> list[str]:
    """Returns its lines, or none between tests. A test may have mocked open()."""
    try:
        with FileIO(path) as file:
            return os.fsdecode(file.readall()).split("\n")
    except FileNotFoundError:
        return []


def endpoints_of_test() -> str | None:
    """The running test's cluster, if this process would use the usual one. Empty until it has started."""
    lines = read_test_file(path) if (path := path_of_test_file()) else []
    return lines[0] if os.environ.get(VARIABLE, "") in lines[1:] else None
