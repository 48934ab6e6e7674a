"""Counts the refused topics that libzmq still keeps for the connections of one key. No I/O.

libzmq keeps a refused topic until it is withdrawn or its connection ends. A client that has just lost a right
sends all that it was granted again, so the bounds leave room for that.
"""

from collections import Counter
from typing import Final

from actors.transport import topic_cost

# Of different topics. libzmq stores a topic once, however many connections have it.
MAX_REFUSED_BYTES: Final = 4 << 20
_EXTRA_BYTES: Final = 64  # for each topic, so that short ones are not free


class RefusedTopics:
    __slots__ = ("_all_bytes", "_connections", "_different_bytes")

    def __init__(self) -> None:
        self._connections: Counter[bytes] = Counter()  # by topic: how many have it
        self._different_bytes = 0
        self._all_bytes = 0

    def add(self, topic: bytes) -> None:
        if topic not in self._connections:
            self._different_bytes += len(topic) + _EXTRA_BYTES
        self._connections[topic] += 1
        self._all_bytes += topic_cost(topic)

    def remove(self, topic: bytes) -> None:
        self._all_bytes -= topic_cost(topic)
        self._connections[topic] -= 1
        if not self._connections[topic]:
            del self._connections[topic]
            self._different_bytes -= len(topic) + _EXTRA_BYTES

    def are_too_many(self, most_granted_bytes: int) -> bool:
        """All connections together may keep as many bytes as they could have been granted."""
        return self._different_bytes > MAX_REFUSED_BYTES or self._all_bytes > most_granted_bytes
