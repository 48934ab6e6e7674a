"""Bytes in, checked values out, and back. Begin with `frames.py`. docs/protocol.md describes the protocol.

Uses no socket, clock or store, with one exception: `endpoints.py` asks the system what a bind address leads
to. Other folders import the names of `kvstore.base.codes`, `frames.py` and `unpacking.py` from here.
"""

from kvstore.base.codes import *  # noqa: F403
from kvstore.protocol.frames import (
    Event as Event,
    FullEvent as FullEvent,
    KeyValue as KeyValue,
    Refusal as Refusal,
    Request as Request,
    Results as Results,
    children_body as children_body,
    close_session_body as close_session_body,
    compact_body as compact_body,
    decode_events as decode_events,
    decode_full_events as decode_full_events,
    decode_reply as decode_reply,
    decode_request as decode_request,
    delete_body as delete_body,
    encode_refused as encode_refused,
    encode_request as encode_request,
    encode_results as encode_results,
    is_integer as is_integer,
    open_session_body as open_session_body,
    prefix_range as prefix_range,
    put_body as put_body,
    range_body as range_body,
    range_is_inverted as range_is_inverted,
    read_body as read_body,
    remembered_body as remembered_body,
    split_results as split_results,
    watch_history_body as watch_history_body,
    write_body as write_body,
)
from kvstore.protocol.unpacking import (
    GUARD as GUARD,
    MalformedFrame as MalformedFrame,
    UNPACK_ERRORS as UNPACK_ERRORS,
    unpack_guarded as unpack_guarded,
)
