"""Tells the cluster of an archive, so that the nodes miss it when its archiver or its checks stop."""

import os
import time
from collections.abc import Callable, Iterable
from typing import Final

from kvstore.archive.catalog import Base
from kvstore.archive.keeper import CLOCKS_DIFFER_MS
from kvstore.archive.owner import Owner
from kvstore.archive.storage import S3
from kvstore.base.codes import MAX_ARCHIVE_NAME_BYTES
from kvstore.client import Client, NodeStatus
from kvstore.client.ops.upkeep import note_base_steps, note_verified_steps
from kvstore.errors import AssentError

MIN_VERSION: Final = 4  # of a cluster that remembers archives


def name_of(address: str) -> str:
    """Returns the name under which the cluster knows an archive, however its address was typed."""
    whole = address.rstrip("/") if address.startswith(S3) else os.path.realpath(address)
    return whole.encode(errors="replace")[-MAX_ARCHIVE_NAME_BYTES:].decode(errors="ignore")


class Expectation:
    """What an archiver has told the cluster. Owned by the keeper's thread."""

    def __init__(
        self,
        client: Client,
        address: str,
        every_seconds: int,
        warn: Callable[[str], None],
        unix_time: Callable[[], float] = time.time,
    ) -> None:
        self._client, self._name, self._every_seconds = client, name_of(address), every_seconds
        self._warn, self._unix_time = warn, unix_time
        self._noted: Base | None = None
        self._has_failed = False

    def note(self, status: NodeStatus, newest: Base | None) -> None:
        """Tells of a new base, and of an archive that is not expected. A failure stops no backup."""
        if status.cluster_version < MIN_VERSION:
            return
        age_ms = 1000 * self._unix_time() - newest.mark.time_ms if newest else 0
        # Without a base of a known age, each start of the archiver would make the archive look fresh.
        is_news = newest is not None and newest != self._noted and age_ms >= -CLOCKS_DIFFER_MS
        # A user who may not operate sees no names.
        if is_news or not any(
            row.name in ("", self._name) and not row.is_of_lost_cluster for row in status.archives
        ):
            try:
                self._client.lowlevel.run(note_base_steps(self._name, age_ms / 1000, self._every_seconds))
            except AssentError as error:
                if not self._has_failed:
                    self._warn(
                        f"the cluster was not told of this archive and its newest base backup: {error}"
                    )
                self._has_failed = True
            else:
                self._noted, self._has_failed = newest, False


def note_verified(client: Client, address: str, owners: Iterable[Owner], seconds: float) -> str:
    """Tells the archive's cluster of a good check. Returns why it could not. Raises AssentError."""
    status = client.status(timeout_seconds=seconds)
    if not any(owner.admits(Owner(status.cluster_id, status.origin)) for owner in owners):
        return "the nodes are not of this archive's cluster"
    name = name_of(address)
    if status.cluster_version < MIN_VERSION or client.lowlevel.run(note_verified_steps(name)):
        return ""
    return f"it expects no archive at {name}. Name the archive as its archiver does"
