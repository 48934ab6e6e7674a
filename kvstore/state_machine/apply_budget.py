"""Says when a batch of entries has done enough work to look at the clock. Counts all work in bytes."""

from collections.abc import Callable
from typing import Final

# A put takes 5 to 10 microseconds, and a microsecond for each kilobyte of its old and new value.
UNASKED_PUTS: Final = 64  # puts between two calls of is_time_up(); fewer with many watchers
UNASKED_BYTES: Final = 256 << 10  # bytes of requests, results and old values between two such calls
_KEY_BYTES: Final = UNASKED_BYTES // UNASKED_PUTS  # the cost of a put or a key lookup, in bytes
FEW_WATCHES: Final = 4  # notifying this many watchers about one changed key costs as much as a put
MAX_RESULTS_BYTES: Final = 4 << 20  # apply_some() stops once its results have reached this size


class ApplyBudget:
    """Owned by one state machine. It subtracts extra work from `left_bytes`, and then charges the entry."""

    def __init__(self) -> None:
        self.begin(watches=0)

    def begin(self, watches: int) -> None:
        """Begins a batch, in which one change concerns at most this many watches."""
        self.put_bytes = _KEY_BYTES * (1 + watches // FEW_WATCHES)  # the fixed cost of a put
        self.left_bytes, self.is_used_up, self._result_bytes = UNASKED_BYTES, False, 0

    def renew(self, is_time_up: Callable[[], bool]) -> bool:
        """Returns whether the batch may go on."""
        self.left_bytes, self.is_used_up = UNASKED_BYTES, False
        return self._result_bytes < MAX_RESULTS_BYTES and not is_time_up()

    def use_up(self) -> None:
        self.is_used_up = True

    def charge_transaction(self, touched_bytes: int, looked_at: int, changed: int) -> None:
        self.left_bytes -= touched_bytes + looked_at * _KEY_BYTES + changed * self.put_bytes

    def charge_entries(self, size_bytes: int, result_bytes: int) -> None:
        """`size_bytes` includes the results."""
        self._result_bytes += result_bytes
        self.left_bytes -= size_bytes
        if self.left_bytes < 0:
            self.is_used_up = True
