"""Describes in words what a right allows and what a CHANGE_USER does, for logs and the command line.

Pure. No text contains a password, or even its hash.
"""

from typing import Any, Final

from kvstore.base.codes import (
    ADD_KEY,
    ADD_USER,
    ADMINISTERS,
    EXCLUDE,
    GRANT,
    INCLUDE,
    NO_KEYS,
    READS,
    REHASH_PASSWORD,
    REMOVE_KEY,
    REMOVE_USER,
    REVOKE,
    SET_LIMIT,
    SET_LOGIN,
    SET_PASSWORD,
    TREE,
    WRITES,
)
from kvstore.protocol.frames import prefix_range
from kvstore.protocol.users import Limits, Right

ACTION_NAMES: Final = {
    ADD_USER: "add",
    REMOVE_USER: "remove",
    GRANT: "grant",
    REVOKE: "revoke",
    INCLUDE: "include",
    EXCLUDE: "exclude",
    ADD_KEY: "add_key",
    REMOVE_KEY: "remove_key",
    SET_PASSWORD: "set_password",
    SET_LOGIN: "require_login",
    SET_LIMIT: "limit",
    REHASH_PASSWORD: "rehash_password",
}
_VERBS: Final = {READS: "read", WRITES: "only write", READS | WRITES: "write"}


def right_text(right: Right) -> str:
    """Describes a right in the words that `assent user grant` accepts, where that is possible."""
    allows, scope, key, range_end = right
    if scope == NO_KEYS:
        return "admin" if allows & ADMINISTERS else "operate"
    verb, shown = _VERBS.get(allows, f"right {allows}"), _shown(key)
    if scope == TREE:
        return f"{verb} {shown or '/'}"
    if not range_end:
        return f"{verb} key {shown}"
    if (key, range_end) == prefix_range(b""):
        return f"{verb} all keys"
    if (key, range_end) == prefix_range(key):
        return f"{verb} prefix {shown}"
    return f"{verb} from {shown}" + ("" if range_end == b"\0" else f" to {_shown(range_end)}")


def change_fields(change: list[Any]) -> dict[str, object]:
    """Describes a CHANGE_USER, [action, name, argument, …], that `command_decoding.py` has checked."""
    action, name, *arguments = change
    fields: dict[str, object] = {"action": ACTION_NAMES[action]}
    if name:
        fields["user"] = name.decode()
    if action in (GRANT, REVOKE):
        fields["right"] = right_text(Right(*arguments))
    elif action in (INCLUDE, EXCLUDE):
        fields["other"] = arguments[0].decode()
    elif action in (ADD_KEY, REMOVE_KEY):
        fields["label"] = arguments[0].decode()
    elif action == SET_LOGIN:
        fields["required"] = bool(arguments[0])
    elif action == SET_LIMIT:
        fields[Limits._fields[arguments[0]]] = arguments[1]
    return fields


def _shown(key: bytes) -> str:
    return key.decode(errors="backslashreplace")
