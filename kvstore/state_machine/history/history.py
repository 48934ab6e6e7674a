"""Records the author and time of each revision, and carries out the commands for times and kept paths.

A stamp is a revision's time and author, and to sign a revision is to give it a stamp. A kept path has a
history of its own, which compaction does not free.

May know: the store, stamps, kept paths, users and sessions. Stamps change the result of no command, and are
not in the fingerprint. In logs of release 0.3, BEGIN_HISTORY starts the recording, possibly long before
cluster version 3. From that version on, every history command starts it, because a node that ran 0.2 for a
while may have skipped BEGIN_HISTORY.
"""

from collections.abc import Callable, Iterable
from itertools import groupby
from typing import Any, Final

import msgpack

from kvstore.base.codes import (
    ADD,
    LEASE_EXPIRE,
    LEASE_REVOKE,
    MAX_KEPT_PATHS,
    MAX_PIN_SECONDS,
    MAX_PINS,
    MAX_TTL_SECONDS,
    OK,
    TOO_LARGE,
)
from kvstore.protocol.fields import MOD_REVISION, VERSION
from kvstore.protocol.history import (
    ADDITIONS_VERSION,
    BY_ADDITION,
    BY_EXPIRY,
    BY_REVOKE,
    DEFAULT_KEPT_BYTES,
    Author,
)
from kvstore.protocol.limits import NO_USER
from kvstore.protocol.unpacking import error_result
from kvstore.protocol.users import split_user_tag
from kvstore.state_machine.history.archives import Archives
from kvstore.state_machine.history.descent import Descent
from kvstore.store.doubts import Doubts
from kvstore.store.kept import Kept, KeptPath, Pending, Pin
from kvstore.store.stamps import Stamps
from kvstore.store.store import Store
lazy from kvstore.state_machine.sessions import Sessions
lazy from kvstore.state_machine.users import Users

TOO_MANY_PATHS: Final = error_result(
    TOO_LARGE, f"{MAX_KEPT_PATHS} paths keep their history already: release one, or keep a path above several"
)
TOO_MANY_PINS: Final = error_result(TOO_LARGE, f"{MAX_PINS} repairs are unfinished: finish one first")
MAX_EPOCHS: Final = 1000
# Do not reword: sessions store results, so a stored log would replay to another fingerprint.
TOO_MANY_EPOCHS: Final = error_result(TOO_LARGE, f"the time was set back {MAX_EPOCHS} times: mend the clocks")
MAX_GAPS: Final = 100
_MAX_CACHED: Final = 4096
_NOBODY: Final = Author()
_ROOT: Final = Author(user=NO_USER)
_EXPIRY: Final = Author(BY_EXPIRY)

_pack: Callable[[Any], bytes] = msgpack.Packer().pack


class History:
    """The time and author of each revision (stamps), and the paths with a history of their own.

    Both are part of the replicated state. A restored snapshot replaces this object, together with its users
    and sessions.
    """

    def __init__(self, users: Users, sessions: Sessions) -> None:
        self._users = users
        self._sessions = sessions
        self.is_recorded = False
        self.stamps = Stamps()
        self.kept = Kept()
        # From cluster version 4 on:
        self.doubts = Doubts()
        self.archives = Archives()
        self.descent = Descent()
        # The revisions before and after each jump of the revision (bump), oldest first.
        self.gaps: list[tuple[int, int]] = []
        # The author of each named session; ended sessions stay for a while.
        self.names: dict[int, Author] = {}
        self._by_tag: dict[bytes, Author] = {}  # a cache of authors by user tag

    def begin(self, revision: int, time_ms: int) -> None:
        if not self.is_recorded:
            self.is_recorded, self.stamps = True, Stamps(revision, time_ms)
        self.tell_time(time_ms)

    def tell_time(self, time_ms: int) -> None:
        if self.doubts.told_ms:
            self.doubts.tell(self.stamps, time_ms)
        if self.is_recorded:
            self.stamps.advance(time_ms)

    def set_time(self, revision: int) -> bytes:
        """Sets the history's time back to the leader's clock, which was logged just before this command."""
        stamps, before_ms = self.stamps, self.stamps.time_ms
        if len(stamps.epochs) > MAX_EPOCHS:
            return TOO_MANY_EPOCHS
        self.doubts.trust_clock(stamps)
        stamps.set_back(self.doubts.told_ms)
        return _pack((OK, revision, before_ms, stamps.time_ms))

    def note_bump(self, before: int, after: int) -> None:
        """Records a revision bump.

        The replaced cluster may have used the skipped revisions for other keys.
        """
        if self.doubts.told_ms:
            self.gaps = [*self.gaps[1 - MAX_GAPS :], (before, after)]

    def name_session(self, session_id: int, user: str, client: str, host: str) -> None:
        if self.is_recorded and session_id in self._sessions:
            self.names[session_id] = Author(user=user, client=client, host=host)
            if len(self.names) > 2 * len(self._sessions) + _MAX_CACHED:
                self.names = self.open_names()

    def open_names(self) -> dict[int, Author]:
        return {number: author for number, author in self.names.items() if number in self._sessions}

    # -- signing ---------------------------------------------------------------------------------------

    def author_of(self, tag: bytes, session_id: int) -> Author:
        """Returns the author of a command. `tag` is empty, or the tag of an existing user."""
        if not tag:
            return self.names.get(session_id) or (_ROOT if self._users.revision else _NOBODY)
        author = self._by_tag.get(tag)
        if author is None:
            if len(self._by_tag) >= _MAX_CACHED:
                self._by_tag.clear()
            user, key = self._users.names_of(split_user_tag(tag)[0])
            author = self._by_tag[tag] = Author(user=user, key=key)
        return author

    def sign(
        self,
        revision: int,
        tag: bytes,
        session_id: int,
        operation: int = 0,
        message: str = "",
        cluster_version: int = 0,
    ) -> None:
        """Records the time and author of the new revisions, up to the store's `revision`.

        Called after each command that may make revisions.
        """
        if self.is_recorded and revision > self.stamps.revision:
            author = _EXPIRY if operation == LEASE_EXPIRE else self.author_of(tag, session_id)
            if operation == LEASE_REVOKE:
                author = author._replace(cause=BY_REVOKE)
            elif operation == ADD and cluster_version >= ADDITIONS_VERSION:
                author = Author(BY_ADDITION, *author[1:])
            self.stamps.sign(revision, author._replace(message=message) if message else author)

    def sign_puts(self, tags: Iterable[bytes] | None, session_ids: Iterable[int]) -> None:
        """Records the time and author of consecutive puts, each of which has made one revision."""
        stamps = self.stamps
        if tags is None:
            for author, run in groupby(map(self.names.get, session_ids)):
                stamps.sign(stamps.revision + len([*run]), author or self.author_of(b"", 0))
        else:
            for tag, same in groupby(tags):
                stamps.sign(stamps.revision + len([*same]), self.author_of(tag, 0))

    # -- kept paths. The caller feeds them all changes before each of these commands. ------------------

    def keep(self, store: Store, path: bytes, seconds: int, max_bytes: int) -> bytes:
        paths, seconds = self.kept.paths, min(seconds, MAX_TTL_SECONDS)
        kept = paths.get(path)
        if not seconds:
            paths.pop(path, None)
        elif kept is not None:
            kept.seconds, kept.max_bytes, kept.pending = seconds, max_bytes or kept.max_bytes, None
        elif len(paths) < MAX_KEPT_PATHS:
            paths[path] = KeptPath(path, seconds, max_bytes or DEFAULT_KEPT_BYTES, store.revision)
        else:
            return TOO_MANY_PATHS
        self.kept.follow_pins()
        return _pack((OK, store.revision, int(kept is not None)))

    def keep_later(
        self, store: Store, path: bytes, seconds: int, max_bytes: int, after_seconds: int
    ) -> bytes:
        """Sets for how long, and up to how many bytes, the history of the key tree at `path` is kept.

        A higher limit takes effect at once, and a lower one only after `after_seconds`. Repeating the same
        command does not restart that delay.
        """
        kept = self.kept.paths.get(path)
        if kept is None or not after_seconds:
            return self.keep(store, path, seconds, max_bytes)
        wanted, former = (min(seconds, MAX_TTL_SECONDS), max_bytes or kept.max_bytes), kept.pending
        result = self.keep(store, path, max(seconds, kept.seconds), max(max_bytes, kept.max_bytes))
        if wanted != (kept.seconds, kept.max_bytes):
            is_repeated = former is not None and (former.seconds, former.max_bytes) == wanted
            kept.pending = former if is_repeated else Pending(*wanted, after_seconds * 1000)
        return result

    def pin(self, store: Store, user: int, first: bytes, last: bytes, revision: int, seconds: int) -> bytes:
        pins = self.kept.pins
        former = pins.get((revision, user))
        if not seconds:
            pins.pop((revision, user), None)
        elif former is None and len(pins) >= MAX_PINS:
            return TOO_MANY_PINS
        else:
            if former is not None:
                first, last = min(first, former.first_key), max(last, former.last_key)
            pins[revision, user] = Pin(first, last, min(seconds, MAX_PIN_SECONDS) * 1000)
        self.kept.follow_pins()
        return _pack((OK, store.revision))

    def purge(self, store: Store, key: bytes) -> bytes:
        """Erases the past versions of a key.

        The store cannot forget one key's past alone, so the whole store is compacted up to that key's last
        change.
        """
        versions = store.versions_of(key)
        purged = {version[MOD_REVISION] for version in versions[:-1] if version[VERSION]}
        if purged:
            store.compact(versions[-1][MOD_REVISION])
        for kept in self.kept.paths.values():
            purged |= kept.purge(key, store.get(key))
        return _pack((OK, store.revision, len(purged), store.compact_revision))

    def grow_older(self, from_ms: int, to_ms: int) -> None:
        """Advances the clock by which retained history expires (`kept.age_ms`) from `from_ms` to `to_ms`.

        The command is ignored unless that clock is still at `from_ms`, so no span of time counts twice.
        """
        if (self.kept.paths or self.kept.pins) and self.kept.age_ms == from_ms <= to_ms:
            self.kept.grow_older(to_ms)

    def checksums(self) -> list[Any]:
        """Returns the history's part of the fingerprint. Empty if no path ever kept its own history."""
        summaries = [kept.summary() for kept in self.kept.paths.values()]
        return [self.kept.age_ms, summaries] if summaries or self.kept.age_ms else []
