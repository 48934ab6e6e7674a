"""What a founder tells the others of its `--restore-from`, and when that keeps them from founding. Pure.

Only the first founder restores, so its source must not be behind another's. This is a message of its own,
because the fields of `Hello` are fixed.
"""

from typing import NamedTuple


class SourceEnd(NamedTuple):
    """Where the source of a founder ends."""

    name: str
    is_reading: bool = False  # the others wait for the result, which is due within a deadline
    is_known: bool = False  # otherwise it could not be read, and the further fields say nothing
    cluster_id: str = ""  # empty for an empty source
    replaced: tuple[str, ...] = ()  # the predecessors of that cluster, as far as the source tells
    position: int = 0  # the last log index, or the revision of a file of etcd
    # That of the first reading of an archive. One that still grows must not seem newer to whoever reads last.
    first_position: int = 0


def conflict(first: SourceEnd, other: SourceEnd) -> str:
    """Returns why the source of the `first` founder must not be restored, or nothing."""
    if not (first.is_known and other.is_known and other.cluster_id) or other.cluster_id in first.replaced:
        return ""
    if other.cluster_id == first.cluster_id and other.first_position <= first.position:
        return ""
    if first.cluster_id in ("", other.cluster_id, *other.replaced):
        what = f"{'older' if first.cluster_id else 'empty, and so older'} than that of {other.name}"
    else:
        what = f"of cluster {first.cluster_id}, and that of {other.name} is of cluster {other.cluster_id}"
    return (
        f"nothing is founded, because the source that {first.name} would restore is {what}. Give all "
        "founders the same archive or file in --restore-from, and restart those that you change"
    )
