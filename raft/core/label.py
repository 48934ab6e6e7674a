"""What a node says of itself with each frame, beside its name and its storage id. Data only.

A replica whose storage has no id sends no label.
"""

import re
from functools import lru_cache
from typing import NamedTuple

# A later release may add flags, and fields at the end.
_FORM = re.compile(r"(-|[0-9a-f]{16}|),([a-z]*),([0-9a-f]{1,16})(?:,([^,]*).*)?", re.DOTALL)
# Printable, without a comma, and short enough for a header. Nobody is sent to a socket inside its process.
_ENDPOINT = re.compile(r"(?!inproc:)[a-z]{1,10}://[ -+\--~]{1,190}")


class Label(NamedTuple):
    founding: str | None = None  # the founding id in the sender's log; None: there is none yet
    is_bound: bool = False  # that founding is committed, so the sender never leaves it
    is_by_name: bool = False  # an earlier release has left its directory
    is_displaced: bool = False  # it has founded a cluster in error, and asks for its place in the receiver's
    receiver_id: int = 0  # the storage id under which its configuration has the receiver; 0: none
    endpoint: str = ""  # where a founder without data wants to hear of a cluster that exists
    is_recent: bool = False  # the sender runs release 2.0 or later

    def encode(self) -> str:
        flags = "b" * self.is_bound + "n" * self.is_by_name + "d" * self.is_displaced + "r" * self.is_recent
        text = f"{'-' if self.founding is None else self.founding},{flags},{self.receiver_id:x}"
        return f"{text},{self.endpoint}" if _ENDPOINT.fullmatch(self.endpoint) else text


@lru_cache(maxsize=256)
def decode_label(text: str) -> Label | None:
    """Returns None for a frame without a label. A label that cannot be read claims nothing."""
    if not text:
        return None
    found = _FORM.fullmatch(text)
    if found is None:
        return Label()
    founding_id, flags, receiver_id, endpoint = found.groups("")
    founding = None if founding_id == "-" else founding_id
    is_bound = "b" in flags and founding is not None
    endpoint = endpoint if _ENDPOINT.fullmatch(endpoint) else ""
    return Label(founding, is_bound, "n" in flags, "d" in flags, int(receiver_id, 16), endpoint, "r" in flags)
