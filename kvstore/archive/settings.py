"""Tells the log entries that change settings, such as users and quotas, which makes no revision. Pure."""

from __future__ import annotations

from typing import Final

from kvstore import protocol_codes as codes
from kvstore.protocol.command_decoding import decode_write
from kvstore.protocol.fields import OPERATION
from kvstore.protocol.users import user_tag_and_body

_OF_SETTINGS: Final = frozenset(
    {codes.CHANGE_USER, codes.SET_QUOTA, codes.KEEP_HISTORY, codes.PURGE_HISTORY}
    | {codes.KEEP_LATER, codes.SET_TIME, codes.FORGET_ARCHIVE, codes.CONFIRM_USERS}
    | {codes.SWITCH_RULES, codes.BEGIN_HISTORY, codes.RAISE_VERSION}
)


def changes_settings(body: bytes | None) -> bool:
    """False for all that a cluster and its programs do by themselves, such as renewing leases."""
    if body is None:
        return False
    _, unmarked = user_tag_and_body(body)
    command = decode_write(unmarked)
    return not isinstance(command, bytes) and command[OPERATION] in _OF_SETTINGS
