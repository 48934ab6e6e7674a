"""Keeps a test with the pytest fixtures from changing the usual cluster through a client of the program.

May know: calls, and the file of `base/default_endpoints.py`, which says what problem this solves.
"""

import os
from typing import NamedTuple

from kvstore.base.default_endpoints import VARIABLE, path_of_test_file, read_test_file
from kvstore.client.ops.call import CHANGES, Call
from kvstore.errors import BadRequest


class WriteGuard(NamedTuple):
    """Of a client that has taken the default endpoints under pytest."""

    path: str
    endpoints: tuple[str, ...]

    def check(self, call: Call) -> None:
        if call.kind not in CHANGES or call.is_internal or not (lines := read_test_file(self.path)):
            return
        if set(self.endpoints).isdisjoint(lines[0].split(",")):
            raise BadRequest(
                f"this test uses assent_cluster, but this client would write to {','.join(self.endpoints)}. "
                "Put `assent_set_endpoints = true` into pytest's settings, or give the client its endpoints"
            )


def guard_of_default(endpoints: list[str]) -> WriteGuard | None:
    """Returns None outside pytest, and if the running test has itself named a cluster in the environment."""
    if not (path := path_of_test_file()):
        return None
    lines = read_test_file(path)
    is_chosen = bool(lines) and os.environ.get(VARIABLE, "") not in lines[1:]
    return None if is_chosen else WriteGuard(path, tuple(endpoints))
