"""What a cluster that repairs itself remembers of each member, as part of its address in a configuration.

So a note is committed together with the change that it is about, and a restore keeps no earlier one.
An address with a note looks like "tcp://10.0.0.2:7101#note:voters=3,founder=1#0123456789abcdef". Notes are
written only once every member knows them. Fields that a later release adds are ignored.
"""

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from kvstore.protocol.admin import NOTE_MARK, is_spare, join_address, split_storage

NOT_HEARD: Final = 100  # the own_setting of a member that an operator has added. No --voters is as high


class Note(NamedTuple):
    """All fields are numbers, and 1 stands for yes."""

    voters: int = 0  # that the cluster wants
    setting: int = 0  # the last --voters that the cluster has followed
    own_setting: int = 0  # the --voters of this member, when it was last heard
    founder: int = 0
    auto: int = 0  # as a learner, it may get a vote. Otherwise an operator wants it to be a learner
    retired: int = 0  # a learner that stayed silent. It counts for nothing until it returns
    rebuilding: int = 0  # it has begun again without data, and has not caught up since
    rebuilt_at: int = 0  # when it last began again, in seconds since 1970
    restored_to: int = 0  # the moment from which the founders restored this cluster, in the same unit
    bump: int = 0  # the --bump-revision of `snapshot restore`, for the first leader
    source_end: int = 0  # where the founders' source ended: its log index, or the revision of a file of etcd
    lent: int = 0  # it lost its vote only to a rebuild or to silence, so it returns as no newcomer


def note_of(address: str) -> Note:
    text = address.partition(NOTE_MARK)[2].partition("#")[0]
    pairs = (pair.partition("=") for pair in text.split(","))
    return Note(
        **{name: int(value) for name, _, value in pairs if name in Note._fields and _is_number(value)}
    )


def with_note(address: str, note: Note) -> str:
    place, storage_id = split_storage(address)
    text = ",".join(f"{name}={int(value)}" for name, value in note._asdict().items() if value)
    return join_address(f"{place}{NOTE_MARK}{text}" if text else place, storage_id)


def wanted_voters(addresses: Mapping[str, str], voters: Iterable[str]) -> int:
    """Returns 0 if the cluster has no notes. After an operator's change, only the voters' notes are right."""
    return max((note_of(addresses.get(name, "")).voters for name in voters), default=0)


def is_auto(address: str) -> bool:
    return bool(note_of(address).auto) and not is_spare(address)


def retired_among(addresses: Mapping[str, str]) -> frozenset[str]:
    return frozenset(name for name, address in addresses.items() if note_of(address).retired)


def _is_number(text: str) -> bool:
    return text.isascii() and text.isdecimal() and len(text) < 19
