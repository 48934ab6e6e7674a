"""Runs an archiver and a keeper until the process is told to end, and tries again after each failure."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from hashlib import sha256
from typing import Final

from kvstore.archive.archiver import LASTING, Archiver
from kvstore.archive.catalog import Base
from kvstore.archive.feed import Feed
from kvstore.archive.keeper import TIDY_SECONDS, Keeper, Policy
from kvstore.archive.place import Place
from kvstore.client import Client
from kvstore.errors import AssentError
from kvstore.protocol_codes import NONCE_BYTES
from raft.storage import StorageError

LOOK_SECONDS: Final = 0.1  # how often the keeper looks whether a base is needed at once
PROBE_WRITES: Final = 4  # the time of this many writes lies between two looks whether the place was emptied
FIRST_RETRY_SECONDS: Final = 1.0  # after the keeper has failed; it doubles up to TIDY_SECONDS
REPEAT_SECONDS: Final = 60  # a failure that lasts is told this often


class Service:
    """Owned by the thread that calls run() or once(). The clients are two, so that a base delays no
    change."""

    def __init__(
        self,
        clients: tuple[Client, Client],
        endpoints: tuple[str, ...],
        place: Place,
        policy: Policy,
        *,
        warn: Callable[[str], None],
        on_base: Callable[[Base], None],
    ) -> None:
        # The same after a restart, so that the nodes keep the log for this archive only once.
        feed = Feed(clients[0], sha256(place.address.encode(errors="replace")).digest()[:NONCE_BYTES])
        seconds = clients[0].lowlevel.timeout_seconds
        self._archiver = Archiver(feed, endpoints, place, timeout_seconds=seconds, warn=warn)
        self._keeper = Keeper(clients[1], place, policy, warn=warn)
        self._place, self._policy, self._warn, self._on_base = place, policy, warn, on_base
        self._is_stopping = threading.Event()
        self._fatal: Exception | None = None  # what has ended the keeper's thread
        self.last_error: Exception | None = None  # of the last try to save changes

    def once(self) -> None:
        """Brings the archive up to date."""
        self._archiver.catch_up()
        self._keep()
        self._archiver.catch_up()  # up to the base, and tells the nodes that the archive is of use
        self._archiver.tell()

    def run(self) -> None:
        """Ends only with an exception: KeyboardInterrupt, or an error that another try would meet again."""
        threading.Thread(target=self._keep_on, name="keeper", daemon=True).start()
        trouble = _Trouble("changes are being saved now", self._warn)
        try:
            while self._fatal is None:
                next_at = time.monotonic() + self._place.write_every_seconds
                self.last_error = trouble.attempt(self._archiver.catch_up)
                time.sleep(max(0.0, next_at - time.monotonic()))
            raise self._fatal
        finally:
            self._is_stopping.set()

    def _keep_on(self) -> None:
        archiver, trouble = self._archiver, _Trouble("base backups and rotation work now", self._warn)
        due_at, probe_at, retry_seconds = 0.0, 0.0, 0.0
        try:
            while not self._is_stopping.wait(LOOK_SECONDS):
                if archiver.owner and archiver.based_index and time.monotonic() >= probe_at:
                    if self._keeper.is_emptied():
                        archiver.based_index = 0  # so the nodes no longer hear of a good lag
                        self._keeper.tell_of_loss()
                    probe_at = time.monotonic() + PROBE_WRITES * self._place.write_every_seconds
                is_urgent = archiver.based_index < archiver.needed_index and not retry_seconds
                if archiver.owner and archiver.needed_index and (is_urgent or time.monotonic() >= due_at):
                    has_failed = trouble.attempt(self._keep) is not None
                    retry_seconds = has_failed * min(2 * retry_seconds or FIRST_RETRY_SECONDS, TIDY_SECONDS)
                    due_at = time.monotonic() + (
                        retry_seconds or min(TIDY_SECONDS, self._policy.every_seconds)
                    )
        except Exception as error:
            self._fatal = error

    def _keep(self) -> None:
        keep_up(self._archiver, self._keeper, self._on_base)


def keep_up(archiver: Archiver, keeper: Keeper, on_base: Callable[[Base], None]) -> None:
    """One round of the keeper's work."""
    owner = archiver.owner
    assert owner is not None, "no node has been asked yet"
    saved_index = archiver.saved_index  # before the listing, which must therefore have it
    catalog = keeper.catalog(owner)
    if catalog.restorable_index < (last_index := max(catalog.last_index, saved_index)):
        was_whole = archiver.needed_index <= archiver.based_index
        has_new_gap = any(
            gap.last_index > catalog.restorable_index for gap in catalog.gaps
        )  # of any archiver
        if was_whole and catalog.restorable_index < saved_index and not has_new_gap:
            keeper.tell_of_loss()
        archiver.needed_index = max(archiver.needed_index, last_index)
    archiver.based_index = catalog.restorable_index
    if keeper.is_base_due(catalog, archiver.needed_index):
        base = keeper.take_base(owner)
        archiver.based_index = base.log_index
        on_base(base)
        catalog = keeper.catalog(owner)
    keeper.tidy(catalog)


class _Trouble:
    """Tells of failures when they begin, now and then while they last, and when they end."""

    def __init__(self, recovery: str, warn: Callable[[str], None]) -> None:
        self._recovery, self._warn = recovery, warn
        self._told_at: float | None = None  # None while all is well

    def attempt(self, work: Callable[[], None]) -> Exception | None:
        try:
            work()
        except LASTING:
            raise
        except (AssentError, StorageError) as error:
            if self._told_at is None or time.monotonic() - self._told_at >= REPEAT_SECONDS:
                self._told_at = time.monotonic()
                self._warn(f"{str(error).rstrip('.')}. The command keeps trying")
            return error
        if self._told_at is not None:
            self._told_at = None
            self._warn(self._recovery)
        return None
