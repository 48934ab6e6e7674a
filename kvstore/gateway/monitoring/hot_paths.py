"""Finds the busiest paths from a sample of the requests.

This is hot-key detection by adaptive sampling. Each sample carries the number of requests that it stands for,
so the rates are estimates.

Knows how a body begins; the time is passed in. A sample is kept as it came, and is decoded only when somebody
asks. The more requests there are, the fewer of them are taken, so the cost and the memory are bounded.
"""

from collections import Counter, deque
from typing import Final

import msgpack

from kvstore.base.codes import WATCH_HISTORY
from kvstore.gateway.clients.callers import PERIODS
from kvstore.protocol.clients import PathLoad, sum_paths
from kvstore.protocol.key_paths import SEPARATOR
from kvstore.protocol.operations import OPERATIONS, Keys
from kvstore.protocol.unpacking import UNPACK_ERRORS
from kvstore.protocol.users import user_tag_and_body

MAX_SAMPLES: Final = 256  # of one period
KEPT_BYTES: Final = 512  # of a body; a longer key is cut

_Sample = tuple[bytes, bool, int]  # the start of a body, whether it writes, how many requests it stands for


class HotPaths:
    """Owned by one gateway, which lowers `left` by each frame's requests, and calls take() below 0."""

    __slots__ = ("_chance", "_periods", "_samples", "_stride", "left")

    def __init__(self) -> None:
        self.left = 0  # requests before the next sample
        self._stride = 1  # the average distance of samples
        self._chance = 1  # varies the distance, or a program that alternates would be seen by one side only
        self._samples: list[_Sample] = []
        self._periods: deque[list[_Sample]] = deque(maxlen=PERIODS)

    def take(self, bodies: list[bytes], is_write: bool) -> None:
        while self.left < 0:
            self._samples.append((bodies[self.left][:KEPT_BYTES], is_write, self._stride))
            if len(self._samples) % (MAX_SAMPLES // 4) == 0:
                self._stride *= 2 if len(self._samples) < MAX_SAMPLES else 16
            self._chance = self._chance * 48271 % 2147483647  # Park and Miller
            self.left += 1 + self._chance % (2 * self._stride - 1)

    def next_period(self) -> None:
        self._stride = 1 + sum(sample[2] for sample in self._samples) // (MAX_SAMPLES // 4)
        self.left = min(self.left, self._stride - 1)
        self._periods.append(self._samples)
        self._samples = []

    def busiest(self, seconds: float) -> list[PathLoad]:
        """A key counts for the path above it, unless it has most of that path's requests."""
        samples = [sample for period in (*self._periods, self._samples) for sample in period]
        keyed = [(key, *sample[1:]) for sample in samples if (key := key_of(*sample[:2]))]
        of_key = Counter(key for key, *_ in keyed)
        of_path = Counter(_above(key) for key, *_ in keyed)
        loads = []
        for key, is_write, count in keyed:
            path = key if 2 * of_key[key] > of_path[_above(key)] else _above(key)
            loads.append(PathLoad(path, count * (not is_write) / seconds, count * is_write / seconds))
        return sum_paths([loads])


def _above(key: bytes) -> bytes:
    return key[: key.rfind(SEPARATOR) + 1] or key


def key_of(body: bytes, is_write: bool) -> bytes:
    """Returns the first key that the start of a body names, or nothing."""
    body = user_tag_and_body(body)[1]
    unpacker = msgpack.Unpacker(max_buffer_size=KEPT_BYTES)
    try:
        unpacker.feed(body)
        unpacker.read_array_header()
        number = [unpacker.unpack() for _ in range(4 if is_write else 1)][-1]
    except (msgpack.OutOfData, *UNPACK_ERRORS):
        return b""
    operation = OPERATIONS.get(number) if type(number) is int else None
    if operation is None or (operation.keys in (Keys.NONE, Keys.WHOLE) and number != WATCH_HISTORY):
        return b""
    rest = body[unpacker.tell() :]
    if operation.keys is not Keys.TRANSACTION:
        return _bin(rest)
    while rest.startswith(b"\xc4\x00"):  # an empty list
        rest = rest[2:]
    # Before the key of a compare or an operation stand only an array's header and small numbers.
    return _bin(_bin(rest)[1:].lstrip(bytes(range(128))))


def _bin(data: bytes) -> bytes:
    """Returns as much as there is of the msgpack bin at the start; nothing if it is another type."""
    width = {b"\xc4": 1, b"\xc5": 2, b"\xc6": 4}.get(data[:1], 0)
    return data[1 + width :][: int.from_bytes(data[1 : 1 + width], "big")]
