"""How a restored store goes on counting: above all that the lost cluster can have given out.

A backup does not tell how far the lost cluster got after it, nor how far another restore of the same file
got. So a restored store serves nobody until its first leader has bumped the revision to the time, in ticks of
ten microseconds since 2025. That is above all earlier revisions, because no cluster makes a revision in each
tick for long. Ids of leases and sessions go on from there, too.

Ticks have at most 14 digits until 2056, and Lua's JSON writes no more. Releases 0.3 and 0.4 bumped to
microseconds since 1970, which have 16 digits. A store that is so high goes on in that unit.

Pure: may know the store and the protocol. The time is passed in.
"""

from operator import itemgetter
from typing import Final, NamedTuple

from kvstore.protocol.fields import CREATE_REVISION, KEY
from kvstore.store.kept import Kept
from kvstore.store.store import Store

EPOCH_MICROSECONDS: Final = 1_735_689_600_000_000  # the start of 2025
TICKS_PER_SECOND: Final = 100_000
ABOVE_TICKS: Final = 10**14
# A later time, after the year 2112, is taken for a wrong clock. This leaves as many revisions again below
# 2**53, up to which readers of JSON are exact.
LATEST_MICROSECONDS: Final = 1 << 52
BLIND_BUMP: Final = 1 << 32  # without a usable clock: a day of 50 000 writes a second
ETCD_BUMP: Final = 1_000_000_000  # as etcd advises for its own restore. It leaves room below 2**31


class Numbering(NamedTuple):
    """A part of the replicated state. The default is that of a store that was never restored."""

    awaits_bump: bool = False  # the store is restored, and carries out no other command before the bump
    id_offset: int = 0  # the id of a lease or session is the log position of its command, plus this


NEVER_RESTORED: Final = Numbering()


def revision_by_clock(microseconds: int, highest: int) -> int | None:
    """Returns None if the clock cannot be right, given the `highest` revision or id that the store knows."""
    if microseconds >= LATEST_MICROSECONDS:
        return None
    # There is no margin, because the next restore may come a second later.
    ticks = (microseconds - EPOCH_MICROSECONDS) * TICKS_PER_SECOND // 1_000_000
    if highest < ticks:
        return ticks
    return microseconds if ABOVE_TICKS <= highest < microseconds else None


def estimated_revision(microseconds: int, highest: int) -> int:
    """A wrong clock still runs, so a second restore of this file gets a higher revision than the first."""
    since = microseconds - EPOCH_MICROSECONDS if microseconds > EPOCH_MICROSECONDS else microseconds
    return highest + BLIND_BUMP + min(max(since, 0), 2 * LATEST_MICROSECONDS) // 1000


def bump_store(store: Store, revision: int, kept: Kept, *, follows_etcd: bool = False) -> Store:
    """Returns a store with the records of `store` and no history, at `revision` or a little above.

    The token of a lock is the revision at which its holder's key was created. A contender that outlived the
    cluster would get such an old token again. So the keys of all contenders are created anew, in their order.
    Those of a snapshot of etcd stay as they are, as in etcd's own restore: its clients know by that revision
    whether they hold a lock, and whom they wait for.
    """
    store = store.bumped(revision)
    if follows_etcd:
        return store
    keys = [key for line in store.contenders.values() for key in line]
    if not keys:
        return store
    contenders = sorted(store.delete_keys(sorted(keys)), key=itemgetter(CREATE_REVISION, KEY))
    store.put_all((key, value, lease) for key, value, _, _, _, lease in contenders)
    kept.feed(store.take_changes(), store.record_before)
    return store.bumped(store.revision + 1)  # no watcher is to see that as a release of the locks
