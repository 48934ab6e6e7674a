"""The client's session: it lets the cluster apply a write only once, though it was sent twice.

After a lost connection, a client cannot know whether its write was applied. So each write has an idempotency
key, which is the session's id and a sequence number (dissertation 6.3). The cluster remembers the result
under that key, and answers a retry with it. Each write also carries a cumulative acknowledgement, below which
the cluster forgets the results and applies nothing more.

The unanswered sequences lie in a sliding window: `next_sequence - acknowledged_below <= WINDOW`. May know:
sequences; nothing of links, frames or time.
"""

from typing import Final

from kvstore import protocol

# The cluster remembers one more result than this, so it forgets none that the client still waits for.
WINDOW: Final = protocol.MAX_UNACKNOWLEDGED - 1


class ClientSession:
    """Owned by the opener, which has one at a time. It hands out sequences in order, and they are answered in
    any order."""

    __slots__ = (
        "_barrier_sequence",
        "_unanswered",
        "acknowledged_below",
        "expired",
        "in_doubt",
        "next_sequence",
        "nonce",
        "session_id",
    )

    def __init__(self, nonce: bytes) -> None:
        assert len(nonce) == protocol.NONCE_BYTES, f"nonce of {len(nonce)} bytes"
        self.nonce = nonce  # the same in each attempt to open it, so that retries open only one session
        self.session_id = 0  # 0 until the cluster has opened it
        self.expired = False  # the cluster forgot it, or a clone may share it: it takes no new writes
        self.next_sequence = 1
        self._unanswered: set[int] = set()  # sequences handed out whose outcome is not known
        # The lowest unanswered sequence: the cluster may forget the results of all below. It only rises.
        self.acknowledged_below = 1
        # The highest sequence that ended without a known outcome, and may yet be applied. 0: there is none.
        self.in_doubt = 0
        self._barrier_sequence = 0  # writes from this sequence on acknowledge `in_doubt`

    @property
    def is_open(self) -> bool:
        return self.session_id != 0 and not self.expired

    @property
    def has_unanswered(self) -> bool:
        return bool(self._unanswered)

    def take_sequence(self) -> int:
        """Returns the next sequence, or 0 if the lowest unanswered one must be answered first.

        A write after one in doubt must acknowledge it. Otherwise the earlier write could be applied later.
        """
        sequence, below = self.next_sequence, self.acknowledged_below
        if sequence - below >= WINDOW or below <= self.in_doubt:
            return 0
        self.next_sequence = sequence + 1
        self._unanswered.add(sequence)
        return sequence

    def mark_in_doubt(self, sequence: int) -> None:
        """A write has ended without a known outcome."""
        self._barrier_sequence = self.next_sequence
        self.in_doubt = max(self.in_doubt, sequence)

    def note_applied(self, sequence: int) -> None:
        """The cluster never applies a sequence that an applied write has acknowledged."""
        if sequence >= self._barrier_sequence:
            self.in_doubt = 0

    def keep_only(self, unanswered: set[int]) -> None:
        """Corrects the record of open sequences, which an interrupt may have left half changed."""
        self._unanswered = unanswered
        self.acknowledged_below = min(unanswered, default=self.next_sequence)

    def answered(self, sequence: int) -> None:
        """The outcome is known, or the caller was told that it will never be."""
        unanswered = self._unanswered
        unanswered.discard(sequence)
        if not unanswered:
            self.acknowledged_below = self.next_sequence
            return
        while self.acknowledged_below not in unanswered:
            self.acknowledged_below += 1
