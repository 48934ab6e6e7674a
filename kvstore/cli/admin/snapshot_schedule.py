"""The tries of `assent snapshot schedule`: which cluster each saves, and when the next one comes.

Knows the client and the places that keep snapshots. The command saves, shows and parses.
"""

import signal
import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from kvstore.archive.errors import WrongArchive
from kvstore.cli import exit_codes
from kvstore.cli.admin.archive import warn
from kvstore.cli.admin.snapshot_folder import SnapshotBucket, SnapshotFolder, Source
from kvstore.cli.options import Invocation
from kvstore.errors import AssentError
lazy from kvstore.client.ops.snapshot import SavedSnapshot

FIRST_RETRY_SECONDS: Final = 60  # after a failure. The pause doubles with each failure, up to --every


class TwoClusters(WrongArchive):
    """The folder's own cluster was saved, so an early retry would only push out older snapshots."""


@dataclass(frozen=True)
class Schedule:
    invocation: Invocation
    directory: Path | str
    folder: SnapshotFolder | SnapshotBucket
    save: Callable[[Path, tuple[str, ...]], SavedSnapshot]  # to this file, from these endpoints
    show: Callable[[Path | str, SavedSnapshot], None]
    one_cluster: bool

    def take(self) -> None:
        """Makes one try."""
        if why := self.invocation.reread_keys():
            warn(f"the keys of the last try are used, because {why}")
        former, endpoints = self.folder.source, self.invocation.endpoints
        if former is None or not self._serves_apart(former):
            self._keep(self.folder, endpoints, is_good=True)
            return
        # A trial restore and a planned move look the same. So both are saved, and the alert fires.
        try:
            self._keep(self.folder, former.endpoints, is_good=False)
        finally:
            outcome = self._keep_apart(endpoints)
        raise TwoClusters(
            f"{self.directory} goes on with the cluster {former.cluster_id}, which still serves at "
            f"{','.join(former.endpoints)}. The key file now leads to {','.join(endpoints)}. After a trial, "
            f"correct the key file. After a move, stop the old nodes, or name a new directory. {outcome}"
        )

    def repeat(self, every_seconds: int) -> int:
        """Takes one snapshot after the other, until a signal. Returns the exit code of the last try."""
        signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that SIGTERM acts like Ctrl-C
        code = failures = 0
        try:
            while True:
                next_at = time.monotonic() + every_seconds
                try:
                    self.take()
                    code = failures = 0
                except Exception as error:
                    found = exit_codes.code_of(error)
                    if found in (None, exit_codes.USAGE):
                        raise
                    code = found or exit_codes.GENERAL
                    if isinstance(self.folder, SnapshotFolder):
                        self.folder.note_failure()
                    warn(exit_codes.message_of(error))
                    if not isinstance(error, TwoClusters):
                        pause_seconds = min(FIRST_RETRY_SECONDS << failures, every_seconds)
                        failures += 1
                        next_at = time.monotonic() + pause_seconds
                        warn(f"the next try is in {pause_seconds} s")
                time.sleep(max(0.0, next_at - time.monotonic()))
        except KeyboardInterrupt:
            return code

    def _keep(
        self, place: SnapshotFolder | SnapshotBucket, endpoints: tuple[str, ...], *, is_good: bool
    ) -> None:
        def save(untried: Path) -> SavedSnapshot:
            saved = self.save(untried, endpoints)
            if self.one_cluster:
                place.check_cluster(saved.cluster_id)
            place.source = Source(saved.cluster_id, endpoints)
            return saved

        self.show(*place.take(save, datetime.now(UTC), is_good=is_good))

    def _keep_apart(self, endpoints: tuple[str, ...]) -> str:
        """Saves a cluster into a folder of its own, and says what came of that."""
        try:
            name = f"cluster-{self._cluster_at(endpoints)}"
            with self.folder.below(name) as other:
                self._keep(other, endpoints, is_good=False)
        except AssentError as error:
            return f"The other cluster was not saved: {exit_codes.message_of(error)}"
        return f"The other cluster was saved below {self.directory}/{name}"

    def _serves_apart(self, former: Source) -> bool:
        """Tells whether the key file has left a cluster that still serves where it did.

        Whoever gives other endpoints to the command itself has chosen the cluster.
        """

        def is_at(endpoints: tuple[str, ...]) -> bool:
            try:
                return self._cluster_at(endpoints) == former.cluster_id
            except AssentError:
                return False

        endpoints = self.invocation.endpoints
        if self.one_cluster or not self.invocation.follows_key_file or endpoints == former.endpoints:
            return False
        return not is_at(endpoints) and is_at(former.endpoints)

    def _cluster_at(self, endpoints: tuple[str, ...]) -> str:
        """Returns the id of the cluster that serves there. A survivor without its majority does not."""
        with self.invocation.client(endpoints) as client:
            client.get("/")  # who may save a snapshot may read all keys
            return client.status().cluster_id
