"""What an archiver asks of the nodes. Knows the blocking client, and nothing of files."""

from collections.abc import Iterable
from typing import Final, NamedTuple

from kvstore.client import Client, NodeStatus
from kvstore.client.errors import SnapshotDamaged
from kvstore.client.ops.call import Call
from kvstore.client.ops.kv import get_call
from kvstore.client.ops.snapshot import snapshot_call
from kvstore.client.steps import Begin, Finish, Steps
from kvstore.protocol.snapshot_requests import Entries, Follow, TellKey
from raft.core.crc import crc32
from raft.core.entries import CorruptEntries, EntryBatch

TELL_SECONDS: Final = 5.0


class Saved(NamedTuple):
    """How far the archive is, for the nodes."""

    log_index: int
    age_ms: int  # it has all that was committed this long ago. 0: not known


class Fetched(NamedTuple):
    batch: EntryBatch
    rules: int


class Feed:
    """Owned by one archiver. Each method asks one node, and raises the errors of a request."""

    def __init__(self, client: Client, nonce: bytes, key: TellKey | None = None) -> None:
        self._client = client
        self._nonce = nonce
        self._key = key

    def confirm(self, endpoint: str, seconds: float) -> None:
        """Returns once the node has applied all that was acknowledged before. So a node that lags, or is cut
        off, does not pass for a cluster in which nothing changes."""
        self._client.lowlevel.run(_ask(endpoint, get_call(b"/", "linearizable"), seconds))

    def status(self, endpoint: str, seconds: float) -> NodeStatus:
        return self._client.status(endpoint, timeout_seconds=seconds)

    def fetch(self, endpoint: str, first_index: int, last_index: int, saved: Saved) -> Fetched | None:
        """Returns the first of these entries, which the node has applied. None: it has compacted them."""
        call = snapshot_call(Follow(self._nonce, first_index, last_index, *saved))
        lowlevel = self._client.lowlevel
        answer: Entries = lowlevel.run(_ask(endpoint, call, lowlevel.timeout_seconds))
        if answer.log_first_index > first_index:
            return None
        try:
            batch = EntryBatch.decode(answer.data)
        except CorruptEntries as error:
            raise SnapshotDamaged(endpoint, f"entry {first_index} did not come: {error}") from None
        if crc32(answer.data) != answer.checksum:
            raise SnapshotDamaged(endpoint, f"the checksum of the entries from {first_index} on is wrong")
        if not first_index == batch.first_index <= batch.last_index <= last_index:
            raise SnapshotDamaged(endpoint, f"{batch} came for the entries from {first_index} on")
        return Fetched(batch, answer.rules)

    def tell(self, endpoints: Iterable[str], saved: Saved) -> None:
        """Tells these nodes what to keep, and the archive's key. It waits for none."""

        def steps() -> Steps[None]:
            for endpoint in endpoints:
                yield Begin(endpoint, snapshot_call(Follow(self._nonce, 1, 0, *saved)), TELL_SECONDS)
                if self._key:
                    yield Begin(endpoint, snapshot_call(self._key), TELL_SECONDS)

        self._client.lowlevel.run(steps())


def _ask(endpoint: str, call: Call, seconds: float) -> Steps[Entries]:
    answer: Entries = yield Finish((yield Begin(endpoint, call, seconds)))
    return answer
