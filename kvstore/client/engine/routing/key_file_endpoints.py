"""Keeps the endpoints in a client's key file up to date, so that the file is enough after members have moved.

The file's endpoints are a bootstrap list, which goes stale as members are replaced. So the client writes back
the members that it discovers. Endpoints are only added, up to MAX_ENDPOINTS: one that is no member's may be
that of a proxy. `assent keys endpoints` removes them.

A client that was given other endpoints than those of its file learns nothing. It may be talking to a copy of
the cluster, which was restored with the same key.

May know: key files, and the endpoints that members report.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from kvstore.client.logger import client_log
from kvstore.system.key_files import (
    ClientKeys,
    KeyFileUnusable,
    is_writable,
    read_client_keys,
    write_endpoints,
)

MAX_ENDPOINTS: Final = 16
READ_AGAIN_SECONDS: Final = 1.0


class KeyFileEndpoints:
    """Writes members into the key file, and reads it again in an outage. Owned by the pool."""

    def __init__(self, keys: ClientKeys) -> None:
        self._keys = keys
        self._known = set(keys.endpoints)  # in the file, or in vain tried to be put there
        self._read_at = float("-inf")

    @property
    def advice(self) -> str:
        """What to do if no node has ever answered."""
        return f"if the members have moved, `assent keys endpoints` renews the addresses in {self._keys.path}"

    def learn(self, answering: Sequence[str], members: Sequence[str]) -> None:
        """Adds the members that the file lacks, behind the endpoints at which nodes answer this client."""
        if self._known.issuperset(members):
            return
        self._known = {*self._keys.endpoints, *members}
        try:
            stored = self._stored()
            if stored and not set(stored).issuperset(members) and is_writable(self._keys.path):
                endpoints = list(dict.fromkeys([*answering, *members, *stored]))
                write_endpoints(self._keys.path, endpoints[:MAX_ENDPOINTS])
        except KeyFileUnusable as error:
            client_log().debug("event=endpoints_not_stored error=%r", error)

    def read_again(self, now: float) -> Sequence[str]:
        """Returns what the file has now, for a client that finds no leader. Somebody may have renewed it."""
        if now - self._read_at >= READ_AGAIN_SECONDS:
            self._read_at = now
            with suppress(KeyFileUnusable):
                return self._stored()
        return ()

    def _stored(self) -> tuple[str, ...]:
        """The endpoints in the file, unless it is for another cluster by now."""
        found = read_client_keys(self._keys.path)
        if not set(found.cluster_keys) & set(self._keys.cluster_keys):
            return ()
        self._keys = found  # follows a rotation of the cluster's key
        return found.endpoints
