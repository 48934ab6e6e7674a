"""A planted bug that the simulator must find: a log that does not sync."""

from typing import Any

import pytest

from raft.disk.wal import WriteAheadLog


def sync_that_writes_and_does_not_sync(patch: pytest.MonkeyPatch) -> None:
    def sync(log: Any) -> None:
        if log._pending:
            log._disk.write(log._path, log._descriptor, b"".join(log._pending), log._writer.durable)
            log._pending.clear()
            log._writer.durable = log._writer.end

    patch.setattr(WriteAheadLog, "sync", sync)
