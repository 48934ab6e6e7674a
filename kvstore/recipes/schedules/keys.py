"""The keys of a scheduled job, and how they are read and replaced.

May know: steps, transactions and the state of a job. The keys are:

- `<name>/schedule`: the state as JSON. It is replaced only on the condition that it is unchanged, so one
  transaction claims each due time.
- `<name>/schedule/<lease>`: has the lease of a worker during a run. Its create_revision is the run's token.
- `<name>/clock`: is written to learn the leader's time.
"""

from typing import Any, Final, NamedTuple

from kvstore.client.ops import kv
from kvstore.client.ops.txn import Compare, Operation
from kvstore.client.results import KeyValue
from kvstore.client.steps import Steps
from kvstore.errors import EmptyKey
from kvstore.recipes.recipe_base import commit
from kvstore.recipes.schedules.state import JobState

JOBS_PATH: Final = "/jobs"
STATE: Final = b"/schedule"
CLOCK: Final = b"/clock"


def job_path(name: str | bytes) -> bytes:
    """Returns the path of a job. A name without a first slash lies below /jobs."""
    path = kv.to_bytes(name, "name").rstrip(b"/")
    if not path:
        raise EmptyKey("a job needs a name")
    path = path if path.startswith(b"/") else JOBS_PATH.encode() + b"/" + path
    kv.one_key(path + STATE + b"/" + b"f" * 16)
    return path


class Seen(NamedTuple):
    """The keys of a job as of one revision."""

    path: bytes
    record: KeyValue | None
    alive: set[str]  # the leases of the runs whose keys exist

    def state(self) -> JobState | None:
        """Returns a new copy of the state, or None if there is no such job. Raises ValueError."""
        if self.record is None:
            return None
        try:
            return JobState.decode(self.record.value)
        except ValueError as error:
            key = self.record.key.decode(errors="replace")
            raise ValueError(f"{key} is not the state of a job: {error}") from None

    def is_unchanged(self) -> Compare:
        if self.record is None:
            return Compare.is_absent(self.path + STATE)
        return Compare.is_unchanged(self.record)

    def store(self, state: JobState) -> Steps[bool]:
        """Replaces the state. Returns False if somebody else was faster."""
        put = Operation.put(self.path + STATE, state.encode())
        return (yield from commit((self.is_unchanged(),), (put,))).succeeded


def look(*paths: bytes) -> Steps[list[Seen]]:
    """Reads the keys of up to 64 jobs with one request."""
    reads: list[Operation] = []
    for path in paths:
        reads += Operation.get(path + STATE), Operation.prefix(path + STATE + b"/", keys_only=True)
    found: list[Any] = (yield from commit((), tuple(reads))).results
    return [
        Seen(path, record, {item.key.rpartition(b"/")[2].decode(errors="replace") for item in runs.items})
        for path, record, runs in zip(paths, found[::2], found[1::2], strict=True)
    ]
