"""The address of an actor: its node and its name.

It does not say how a message gets there: `inproc://` and `tcp://` look the same.
"""

from functools import lru_cache
from typing import NamedTuple

ANYBODY = "\0"  # in place of a node's name: whichever node gets the frame


class Address(NamedTuple):
    """Identifies an actor in the whole cluster."""

    node: str
    actor: str


class Sender(Address):
    """The address of an actor on another node, as the receiver of its frame gets it."""

    # From the frame itself: by the time that an actor reads its mail, another id may be let in for that name.
    storage_id = 0
    cluster_id = 0
    label = ""  # see Actor.label_frames()


@lru_cache(maxsize=1024)
def address_of(node: str, actor: str) -> Address:
    """Returns an address without making a new object each time."""
    return Address(node, actor)
