"""What differs between two stores, and in which order it has to be written.

Knows no store. It keeps keys and the hashes of values in a temporary database that has no name on the disk,
so a store of any size needs a few megabytes of memory.
"""

import hashlib
import sqlite3
from collections.abc import Iterable, Iterator
from itertools import groupby
from operator import itemgetter
from typing import Any, Final, Literal, NamedTuple

from kvstore.errors import AssentError

_COLUMNS: Final = (
    "(key BLOB PRIMARY KEY, digest BLOB, size INT, lease INT, created INT, modified INT) WITHOUT ROWID"
)
_TABLES: Final = f"""
    PRAGMA journal_mode = OFF;
    CREATE TABLE source {_COLUMNS};
    CREATE TABLE target {_COLUMNS};
    CREATE INDEX leased ON source (lease) WHERE lease != 0;
    CREATE TABLE leases (lease INTEGER PRIMARY KEY);
    CREATE TABLE once_leased (key BLOB PRIMARY KEY) WITHOUT ROWID;
    CREATE TABLE spared (key BLOB PRIMARY KEY) WITHOUT ROWID;
    CREATE TABLE wanted (key BLOB, size INT, turn INT, is_misplaced INT, lease INT);
"""
_IS_EXTRA: Final = "key NOT IN (SELECT key FROM source)"
_FINAL: Final = f"SELECT key, size FROM source UNION ALL SELECT key, size FROM target WHERE ? AND {_IS_EXTRA}"


class Row(NamedTuple):
    key: bytes
    value: bytes
    lease: int
    create_revision: int
    mod_revision: int


class Wanted(NamedTuple):
    """A key to write. Keys of one `turn` may share a revision. Turn 0 is for keys that keep their place."""

    key: bytes
    size_bytes: int
    turn: int
    lease: int  # in the source


def digest_of(value: bytes) -> bytes:
    return hashlib.sha256(value).digest()


class Comparison:
    """The keys of a source and a target. What its methods hand out for a change counts as changed."""

    def __init__(self) -> None:
        self._database = sqlite3.connect("", isolation_level=None)
        self._database.executescript(_TABLES)
        self._database.execute("BEGIN")

    def close(self) -> None:
        self._database.close()

    def read_source(self, rows: Iterable[Row]) -> None:
        self._read("source", rows)

    def read_target(self, rows: Iterable[Row]) -> None:
        self._read("target", rows)

    def _read(self, table: str, rows: Iterable[Row]) -> None:
        self._fill(
            table,
            6,
            ((key, digest_of(value), len(key) + len(value), *rest) for key, value, *rest in rows),
        )

    def _fill(self, table: str, width: int, rows: Iterable[tuple[Any, ...]]) -> None:
        try:
            self._database.execute(f"DELETE FROM {table}")
            self._database.executemany(f"INSERT INTO {table} VALUES ({', '.join('?' * width)})", rows)
        except sqlite3.OperationalError as error:
            raise AssentError(
                f"the list of keys cannot be kept: {error}. Set TMPDIR to a larger disk"
            ) from None

    def _keys(self, query: str, *arguments: object) -> Iterator[bytes]:
        return map(itemgetter(0), self._database.execute(query, arguments))

    def keep_leases(self, leases: Iterable[int]) -> None:
        """Forgets the keys of the source whose leases are not among these."""
        self._fill("leases", 1, zip(leases))
        self._database.execute("INSERT OR IGNORE INTO once_leased SELECT key FROM source WHERE lease != 0")
        self._database.execute("DELETE FROM source WHERE lease != 0 AND lease NOT IN leases")

    def sizes(self, side: Literal["source", "target"]) -> Iterator[tuple[bytes, int]]:
        """Yields the keys in order, each with the size of key and value."""
        yield from self._database.execute(f"SELECT key, size FROM {side} ORDER BY key")

    def leased_keys(self, leases: Iterable[int]) -> list[tuple[bytes, int, int, int]]:
        """Returns the source's keys of these leases: with lease, creation, and the target's revision or 0."""
        self._fill("leases", 1, zip(leases))
        return self._database.execute(
            "SELECT key, source.lease, source.created, coalesce(target.modified, 0) "
            "FROM source LEFT JOIN target USING (key) WHERE source.lease != 0 AND source.lease IN leases"
        ).fetchall()

    def source_count(self) -> int:
        return int(self._database.execute("SELECT count(*) FROM source").fetchone()[0])

    def target_leases(self) -> set[int]:
        """Returns the leases that had keys in the target."""
        return {lease for (lease,) in self._database.execute("SELECT DISTINCT lease FROM target WHERE lease")}

    def final_sizes(self, *, keeps_extra: bool) -> Iterator[tuple[bytes, int]]:
        """Yields the keys that the target has after a copy, each with the size of key and value."""
        return self._database.execute(_FINAL, (keeps_extra,))

    def final_usage(self, key: bytes, start: bytes, end: bytes, *, keeps_extra: bool) -> tuple[int, int]:
        """Returns the count and the bytes of those among them that are `key`, or lie in the range."""
        query = f"SELECT count(*), total(size) FROM ({_FINAL}) WHERE key = ? OR key >= ? AND key < ?"
        count, size_bytes = self._database.execute(query, (keeps_extra, key, start, end)).fetchone()
        return count, int(size_bytes)

    def bytes_to_write(self) -> int:
        """Returns the least that the target has to store. To get its lease, a key is stored once more."""
        query = (
            "SELECT total(source.size * ((source.digest IS NOT target.digest) "
            "+ (source.lease != 0 AND source.lease IS NOT target.lease))) "
            "FROM source LEFT JOIN target USING (key)"
        )
        return int(self._database.execute(query).fetchone()[0])

    def keys_per_lease(self) -> Iterator[tuple[int, int]]:
        return self._database.execute("SELECT lease, count(*) FROM source WHERE lease != 0 GROUP BY lease")

    def left_out_keys(self) -> Iterator[bytes]:
        """Yields the keys of the source that `keep_leases` has forgotten."""
        return self._keys(f"SELECT key FROM once_leased WHERE {_IS_EXTRA}")

    def bounds(self, most_keys: int, most_bytes: int) -> Iterator[bytes]:
        """Divides the source into pages of this size, and yields each key at which a new page begins."""
        count = total_bytes = 0
        for key, size_bytes in self.sizes("source"):
            if count and (count == most_keys or total_bytes + size_bytes > most_bytes):
                yield key
                count = total_bytes = 0
            count, total_bytes = count + 1, total_bytes + size_bytes

    def own_keys(self) -> Iterator[tuple[bytes, int]]:
        """Yields the keys that only the target has, with their leases."""
        return self._database.execute(f"SELECT key, lease FROM target WHERE {_IS_EXTRA}")

    def own_leased_keys(self) -> Iterator[tuple[bytes, int, int]]:
        """Yields those among them that have a lease, with that and the revision of the put."""
        return self._database.execute(f"SELECT key, lease, modified FROM target WHERE lease AND {_IS_EXTRA}")

    def changing_keys(self) -> Iterator[tuple[bytes, int]]:
        """Follows plan(). Yields the keys that get another value, lease or place, each with its revision.

        A key also changes its place if an older one is created anew behind it.
        """
        return self._database.execute(
            "SELECT key, target.modified FROM source JOIN target USING (key) "
            "WHERE source.digest != target.digest OR source.lease != target.lease "
            "OR target.created >= "
            "(SELECT min(created) FROM wanted JOIN target USING (key) WHERE is_misplaced)"
        )

    def staying(self, copied: int) -> int:
        """Plans. Lowers a revision of the source until no key that is as old is to be created anew."""
        self.plan()
        first = self._database.execute("SELECT min(turn) FROM wanted WHERE turn").fetchone()[0]
        return min(copied, int(first) - 1) if first else copied

    def newest_put(self, revision: int) -> list[tuple[bytes, int]]:
        """Returns the source's last record up to this revision, if it has any, as key and revision."""
        query = "SELECT key, modified FROM source WHERE modified <= ? ORDER BY modified DESC LIMIT 1"
        return self._database.execute(query, (revision,)).fetchall()

    def differing_since(self, source_revision: int) -> Iterator[tuple[bytes, int]]:
        """Yields the target's keys and revisions where the source has had another value since then."""
        return self._database.execute(
            "SELECT key, target.modified FROM source JOIN target USING (key) "
            "WHERE source.modified <= ? AND source.digest != target.digest",
            (source_revision,),
        )

    def created_anew(self, after_revision: int) -> Iterator[tuple[bytes, int]]:
        """Yields the target's keys and revisions where the source has a newer key with another value."""
        return self._database.execute(
            "SELECT key, target.modified FROM source JOIN target USING (key) "
            "WHERE source.created > ? AND source.digest != target.digest",
            (after_revision,),
        )

    def hold_back(self, keys: Iterable[bytes], after_revision: int) -> int:
        """Leaves out these keys, and all from the first of them that the source created after a revision.

        Returns the revision at which it created that one, or 0.
        """
        self._fill("spared", 1, zip(keys))
        query = "SELECT min(created) FROM source WHERE key IN spared AND created > ?"
        first = self._database.execute(query, (after_revision,)).fetchone()[0]
        self._database.execute(
            "INSERT OR IGNORE INTO spared SELECT key FROM source WHERE created >= ?", (first,)
        )
        self._forget_spared()
        return int(first or 0)

    def leave_out(self, keys: Iterable[bytes]) -> None:
        """Goes on as if neither side had these keys."""
        self._fill("spared", 1, zip(keys))
        self._forget_spared()

    def _forget_spared(self) -> None:
        for table in ("source", "target"):
            self._database.execute(f"DELETE FROM {table} WHERE key IN spared")

    def written_keys(self, after_revision: int) -> Iterator[bytes]:
        """Yields the keys that were put in the target after this revision of it."""
        return self._keys("SELECT key FROM target WHERE modified > ?", after_revision)

    def written_otherwise(self, after_revision: int) -> Iterator[tuple[bytes, bytes, int]]:
        """Yields those among them that are no copy of what the source has, with digest and lease."""
        return self._database.execute(
            "SELECT key, target.digest, target.lease FROM target LEFT JOIN source USING (key) "
            "WHERE target.modified > ? "
            "AND (source.digest IS NOT target.digest OR target.lease NOT IN (0, source.lease))",
            (after_revision,),
        )

    def lost_keys(self, source_revision: int, leases: Iterable[int]) -> Iterator[bytes]:
        """Yields the keys that the source has had since this revision of it, and that the target lacks.

        Of the keys that have a lease, only those with one of `leases` count.
        """
        self._fill("leases", 1, zip(leases))
        return self._keys(
            "SELECT key FROM source WHERE created <= ? AND (lease = 0 OR lease IN leases) "
            "AND key NOT IN (SELECT key FROM target)",
            source_revision,
        )

    def plan(self) -> None:
        """Decides which keys to write."""
        self._fill("wanted", 5, self._planned())

    def _planned(self) -> Iterator[tuple[bytes, int, int, bool, int]]:
        """A store creates a key only behind all others. So from the first key that is missing or out of
        order, all younger keys have to be created anew."""
        rows = self._database.execute(
            "SELECT source.created, key, source.size, target.created, source.digest = target.digest, "
            "source.lease FROM source LEFT JOIN target USING (key) ORDER BY source.created, key"
        )
        newest, is_in_order = 0, True  # of the target's keys that belong to earlier turns
        for turn, together in groupby(rows, itemgetter(0)):
            floor, may_stay = newest, is_in_order
            for _, key, size_bytes, created, is_same, lease in together:
                if may_stay and created is not None and created > floor:
                    newest = max(newest, created)
                    if not is_same:
                        yield key, size_bytes, 0, False, lease
                else:
                    is_in_order = False
                    yield key, size_bytes, turn, created is not None, lease

    def extra_keys(self) -> Iterator[bytes]:
        """Yields the keys that only the target has."""
        yield from self._keys(f"SELECT key FROM target WHERE {_IS_EXTRA}")
        self._database.execute(f"DELETE FROM target WHERE {_IS_EXTRA}")

    def forget_leased(self, leases: Iterable[int]) -> int:
        """Forgets the keys that only the target has, with one of these leases. Returns their number."""
        self._fill("leases", 1, zip(leases))
        return self._database.execute(f"DELETE FROM target WHERE lease IN leases AND {_IS_EXTRA}").rowcount

    def misplaced_keys(self) -> Iterator[bytes]:
        """Yields the keys of the plan that have to be deleted before they are written."""
        return self._keys("SELECT key FROM wanted WHERE is_misplaced")

    def wanted(self) -> Iterator[Wanted]:
        """Yields the keys of the plan, in the order in which they have to be written."""
        query = "SELECT key, size, turn, lease FROM wanted ORDER BY turn"
        return map(Wanted._make, self._database.execute(query))

    def note_written(self, leases: Iterable[tuple[bytes, int]]) -> None:
        """Takes keys of the source that were put in the target, each with the lease that it got there."""
        self._database.executemany(
            "INSERT OR REPLACE INTO target SELECT key, digest, size, ?, 0, 0 FROM source WHERE key = ?",
            ((lease, key) for key, lease in leases),
        )

    def detach(self, unfit: Iterable[int]) -> Iterator[tuple[bytes, int, int]]:
        """Yields the keys whose lease in the target is needless or `unfit`, with size and right lease."""
        self._fill("leases", 1, zip(unfit))
        query = (
            "FROM target JOIN source USING (key) "
            "WHERE target.lease != 0 AND (source.lease = 0 OR target.lease IN leases)"
        )
        yield from self._database.execute(f"SELECT key, source.size, source.lease {query}")
        self._database.execute(f"UPDATE target SET lease = 0 WHERE key IN (SELECT key {query})")

    def keys_of_leases(self, leases: Iterable[int]) -> Iterator[tuple[bytes, int, int]]:
        """Yields the keys that have these leases in the source and not yet in the target, like detach()."""
        self._fill("leases", 1, zip(leases))
        return self._database.execute(
            "SELECT key, source.size, source.lease FROM source JOIN target USING (key) "
            "WHERE source.lease IN leases AND source.lease != 0 AND target.lease != source.lease"
        )
