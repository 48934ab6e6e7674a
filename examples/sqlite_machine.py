"""A state machine that keeps its state in SQLite: each command is a row, and each answer their number."""

import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import closing
from pathlib import Path

from raft import BaseStateMachine, Restorer, WholeRestorer


class Journal(BaseStateMachine):
    def __init__(self, path: Path | str) -> None:
        self.database = sqlite3.connect(path, check_same_thread=False)  # the replica has its own thread
        self.database.executescript(
            "CREATE TABLE IF NOT EXISTS lines (body BLOB);"
            "CREATE TABLE IF NOT EXISTS applied AS SELECT 0 AS log_index;"
        )

    def applied_index(self) -> int:
        return int(*self.database.execute("SELECT log_index FROM applied").fetchone())

    def apply(self, first_index: int, bodies: Sequence[bytes | None]) -> list[bytes | None]:
        with self.database:  # one transaction has the rows and the index
            self.database.execute("UPDATE applied SET log_index = ?", [first_index + len(bodies) - 1])
            return [None if body is None else self._insert(body) for body in bodies]

    def _insert(self, body: bytes) -> bytes:
        return str(self.database.execute("INSERT INTO lines VALUES (?)", [body]).lastrowid).encode()

    def query(self, bodies: Sequence[bytes]) -> list[bytes]:
        return [b"%d" % self.database.execute("SELECT count(*) FROM lines").fetchone()] * len(bodies)

    def snapshot(self) -> Iterator[bytes]:
        yield self.database.serialize()  # a large database would yield its rows, some at a time

    def restorer(self) -> Restorer:
        return WholeRestorer(self._restore)

    def _restore(self, content: bytes) -> None:
        with closing(sqlite3.connect(":memory:")) as copy:
            copy.deserialize(content)
            copy.backup(self.database)
