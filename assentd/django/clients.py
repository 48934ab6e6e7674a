"""The client of a backend. Django makes a backend for each thread and request, so these share their client.

May know: clients, the cluster for tests, and whether Django's tests are running.
"""

import atexit
import sys
import threading
from contextlib import ExitStack
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

from assentd.django.options import Options
from kvstore.client import Client
lazy from kvstore.testing.cluster import ClusterForTests

_STARTING = threading.Lock()


def client_of(options: Options) -> Client:
    """Tests get a cluster of their own, as Django gives them a database and an outbox of their own."""
    if not _are_tests_running():
        return _client(options.endpoints, options.keys)
    with _STARTING:
        return _client(options.test_endpoints or _start_cluster(), "")


def _are_tests_running() -> bool:
    """Each runner calls setup_test_environment(), also pytest-django. It leaves no public mark."""
    utils = sys.modules.get("django.test.utils")
    return hasattr(getattr(utils, "_TestState", None), "saved_data")


@cache
def _client(endpoints: tuple[str, ...] | None, keys: str | None) -> Client:
    return Client(endpoints, keys=keys)


@cache
def _start_cluster() -> tuple[str, ...]:
    with ExitStack() as stack:
        folder = stack.enter_context(TemporaryDirectory(prefix="assent-"))
        cluster = stack.enter_context(ClusterForTests(Path(folder), size=1))
        atexit.register(stack.pop_all().close)
    return tuple(cluster.endpoints)
