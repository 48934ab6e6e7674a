"""What differs between two stores, and in which order it has to be written.

Knows no store. It keeps keys and the hashes of values in a temporary database that has no name on the disk,
so a store of any size needs a few megabytes of memory.
"""

from __future__ import annotations

import hashlib
import sqlite3
from collections.abc import Iterable, Iterator
from itertools import groupby, islice
from operator import itemgetter
from typing import Any, Final, NamedTuple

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
    CREATE TABLE wanted (key BLOB, size INT, turn INT, is_misplaced INT);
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
            (
                (key, hashlib.sha256(value).digest(), len(key) + len(value), *rest)
                for key, value, *rest in rows
            ),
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

    def bounds(self, step: int) -> Iterator[bytes]:
        """Yields keys of the source in their order, with `step` keys from each to the next."""
        return islice(self._keys("SELECT key FROM source ORDER BY key"), step, None, step)

    def own_count(self) -> int:
        """Returns how many keys only the target has, apart from those whose lease has ended in the source."""
        query = f"SELECT count(*) FROM target WHERE {_IS_EXTRA} AND key NOT IN once_leased"
        return int(self._database.execute(query).fetchone()[0])

    def written_keys(self, after_revision: int) -> Iterator[bytes]:
        """Yields the keys that were put in the target after this revision of it."""
        return self._keys("SELECT key FROM target WHERE modified > ?", after_revision)

    def lost_keys(self, source_revision: int, target_leases: Iterable[int]) -> Iterator[bytes]:
        """Yields the keys that the source has had since this revision of it, and that the target lacks.

        A key whose lease the target lacks is not among them, since nobody renews that lease there.
        """
        self._fill("leases", 1, zip(target_leases))
        return self._keys(
            "SELECT key FROM source WHERE created <= ? AND (lease = 0 OR lease IN leases) "
            "AND key NOT IN (SELECT key FROM target)",
            source_revision,
        )

    def plan(self) -> None:
        """Decides which keys to write."""
        self._fill("wanted", 4, self._planned())

    def _planned(self) -> Iterator[tuple[bytes, int, int, bool]]:
        """A store creates a key only behind all others. So from the first key that is missing or out of
        order, all younger keys have to be created anew."""
        rows = self._database.execute(
            "SELECT source.created, key, source.size, target.created, source.digest = target.digest "
            "FROM source LEFT JOIN target USING (key) ORDER BY source.created, key"
        )
        newest, is_in_order = 0, True  # of the target's keys that belong to earlier turns
        for turn, together in groupby(rows, itemgetter(0)):
            floor, may_stay = newest, is_in_order
            for _, key, size_bytes, created, is_same in together:
                if may_stay and created is not None and created > floor:
                    newest = max(newest, created)
                    if not is_same:
                        yield key, size_bytes, 0, False
                else:
                    is_in_order = False
                    yield key, size_bytes, turn, created is not None

    def extra_keys(self) -> Iterator[bytes]:
        """Yields the keys that only the target has."""
        yield from self._keys(f"SELECT key FROM target WHERE {_IS_EXTRA}")
        self._database.execute(f"DELETE FROM target WHERE {_IS_EXTRA}")

    def ended_keys(self) -> Iterator[bytes]:
        """Yields the keys that had a lease during this run, and that only the target has now."""
        return self._keys(f"SELECT key FROM once_leased JOIN target USING (key) WHERE {_IS_EXTRA}")

    def misplaced_keys(self) -> Iterator[bytes]:
        """Yields the keys of the plan that have to be deleted before they are written."""
        return self._keys("SELECT key FROM wanted WHERE is_misplaced")

    def wanted(self) -> Iterator[Wanted]:
        """Yields the keys of the plan, in the order in which they have to be written, without leases."""
        yield from map(
            Wanted._make, self._database.execute("SELECT key, size, turn FROM wanted ORDER BY turn")
        )
        self._database.execute(
            "INSERT OR REPLACE INTO target SELECT key, digest, source.size, 0, 0, 0 FROM wanted JOIN source "
            "USING (key)"
        )

    def detach(self, unfit: Iterable[int]) -> Iterator[tuple[bytes, int]]:
        """Yields the keys whose lease in the target is wrong or one of `unfit`, with their sizes."""
        self._fill("leases", 1, zip(unfit))
        query = (
            "FROM target JOIN source USING (key) "
            "WHERE target.lease != 0 AND (target.lease != source.lease OR target.lease IN leases)"
        )
        yield from self._database.execute(f"SELECT key, source.size {query}")
        self._database.execute(f"UPDATE target SET lease = 0 WHERE key IN (SELECT key {query})")

    def keys_of_lease(self, lease: int) -> Iterator[tuple[bytes, int]]:
        """Yields the keys that have this lease in the source and not yet in the target, with their sizes."""
        return self._database.execute(
            "SELECT key, source.size FROM source JOIN target USING (key) "
            "WHERE source.lease = ? AND source.lease != 0 AND target.lease = 0",
            (lease,),
        )
