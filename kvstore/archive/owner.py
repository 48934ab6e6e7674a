"""The file that says whose archive this is. Only writers look at it: the entries of two clusters must not
mix.

The id alone does not tell. Nodes that lose all their disks found a cluster with the same id again.
"""

from __future__ import annotations

import json
from typing import Final, NamedTuple

from kvstore.archive.errors import FileMissing, WrongArchive
from kvstore.archive.piece import FORMAT_VERSION, LATER_VERSION
from kvstore.archive.place import Place

OWNER_NAME: Final = "archive.json"
NEW_ARCHIVE: Final = "An archive belongs to one cluster: keep this one, and name a new directory or path"


class Owner(NamedTuple):
    cluster_id: str
    origin: int  # as in the status; 0 while the cluster has a member of version 0.2

    def admits(self, other: Owner) -> bool:
        return self.cluster_id == other.cluster_id and self.origin in (0, other.origin)


def read_owner(place: Place) -> Owner | None:
    """Returns None for a new archive. Raises WrongArchive and PlaceFailed."""
    try:
        fields = json.loads(place.read(OWNER_NAME))
    except FileMissing:
        return None
    except (ValueError, RecursionError):
        fields = None
    match fields:
        case {"format": int(version)} if version > FORMAT_VERSION:
            raise WrongArchive(f"{place.address} {LATER_VERSION}")
        case {"format": 1, "cluster_id": str(cluster_id), "origin": int(origin)}:
            return Owner(cluster_id, origin)
    raise WrongArchive(f"{place.address}/{OWNER_NAME} is damaged, or another program's. {NEW_ARCHIVE}")


def write_owner(place: Place, owner: Owner) -> None:
    place.write(OWNER_NAME, json.dumps({"format": FORMAT_VERSION, **owner._asdict()}).encode() + b"\n")


def of_another(place: Place, owner: Owner, other: Owner) -> WrongArchive:
    whose = f"the cluster {owner.cluster_id}, and these nodes are of {other.cluster_id}"
    if owner.cluster_id == other.cluster_id:
        whose = f"an earlier cluster with the id {owner.cluster_id}: these nodes have begun anew"
    return WrongArchive(f"{place.address} is the archive of {whose}. {NEW_ARCHIVE}")
