"""Tells the user that `ls`, `tree`, `du` and `log` of the root omit keys without a first slash.

Clients of etcd write such keys, as in `etcdctl put foo bar`. Knows the blocking client.
"""

import sys
from contextlib import suppress
from typing import Final

from kvstore.base.codes import ADMINISTERS, READS
from kvstore.cli import output
from kvstore.errors import AssentError
from kvstore.protocol.key_paths import PATHLESS, normal_path
from kvstore.protocol.users import ROOT
lazy from kvstore.cli.options import Invocation
lazy from kvstore.client import Client

_LIST_KEYS: Final = "`assent get --prefix '' --keys-only` lists all keys"
LIST_CHANGES: Final = "`assent log --prefix ''` shows the changes of all keys"
_OWN_PREFIXES: Final = b"assent/first-users", b"etcd/alarm/"  # Assent writes these keys for itself


def note_for(
    invocation: Invocation, client: Client, root: bytes, advice: str = _LIST_KEYS, *, is_due: bool = False
) -> str:
    """Returns the note, or "" if none is needed or the count fails. `is_due` forces it for a count of 0."""
    if normal_path(root) or not sys.stderr.isatty() or invocation.write_out == "json":
        return ""  # cron would mail the note, and `2>&1` would spoil JSON
    with suppress(AssentError):
        if _may_read_all(invocation, client) and ((count := _count(client)) or is_due):
            keys = output.counted(count, "key") if count else "keys"
            return f"this leaves out {keys} without a first slash\n{advice}"
    return ""


def say(note: str) -> None:
    """Writes the note below the command's output."""
    for line in note.splitlines():
        output.flush()
        output.say(f"assent: {line}")


def _may_read_all(invocation: Invocation, client: Client) -> bool:
    """Looks at the user's rights, because a refused count would make a line in the audit log."""
    if invocation.keys is None or invocation.keys.name == ROOT:
        return True
    return any(
        right.allows & ADMINISTERS or (right.allows & READS and right.key == right.range_end == b"\0")
        for right in client.users.show(invocation.keys.name.partition("/")[0]).rights
    )


def _count(client: Client) -> int:
    """Counts the present keys. For a past revision, the node might have to look at each key."""
    count = sum(client.range(*span, count_only=True).count for span in PATHLESS)
    if count:
        count -= sum(client.prefix(prefix, count_only=True).count for prefix in _OWN_PREFIXES)
    return max(count, 0)
