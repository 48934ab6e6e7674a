"""The limits of a node's watches, by name, and which of them a topic counts for. Pure."""

from typing import Final

from kvstore import protocol
from kvstore.protocol import MAX_KEY_BYTES, watch
from kvstore.store.versions import ALL_FROM_KEY
from kvstore.watch.hub import MAX_PATH_PREFIXES, MAX_STREAMS
from kvstore.watch.streams_by_key import MAX_SCANNED_STREAMS, is_scanned

MAX_TOPIC_SUM_BYTES: Final = 16 << 20  # of all topics; the bytes of long ones count several times

WATCH_LIMITS: Final = {
    "watches": MAX_STREAMS,
    "watch_prefixes": MAX_PATH_PREFIXES,
    "watch_ranges": MAX_SCANNED_STREAMS,
    "watch_ranges_with_previous": MAX_SCANNED_STREAMS,
    "watch_bytes": MAX_TOPIC_SUM_BYTES,
}


def limits_of(topic: bytes) -> tuple[str, ...]:
    """Returns no limit for a topic that the watch hub keeps nothing for."""
    if topic[:1] != ALL_FROM_KEY:
        return ("watch_prefixes", "watch_bytes") if len(topic) <= MAX_KEY_BYTES else ()
    span = watch.parse_stream_topic(topic)
    if span is None or protocol.range_is_inverted(*span):
        return ()
    if is_scanned(*span):
        ranges = "watch_ranges_with_previous" if watch.is_full_topic(topic) else "watch_ranges"
        return ranges, "watches", "watch_bytes"
    return "watches", "watch_bytes"
