"""What a cluster with seeds has done by itself or waits for, in sentences for `status`, `doctor` and a
purge."""

from collections.abc import Collection, Iterator
from typing import Final, NamedTuple

from kvstore.client import NodeStatus
from kvstore.health.findings import newest_of

_KEEP_ASIDE: Final = (
    "Keep that folder: it may be the only copy of some writes. Find out why the data was moved, and check "
    "that the cluster has all your data. To end this warning, move the folder to another disk."
)
_TWO_CLUSTERS: Final = (
    "Before you change any member, find out which of the two clusters is the right one: the one with a "
    'leader may be new and empty. See "other_cluster" in docs/operations.md, and `assent cluster recover`.'
)


class Remark(NamedTuple):
    found: str
    remedy: str = ""  # empty: nobody has to do anything
    is_error: bool = False


def remarks(statuses: Collection[NodeStatus]) -> Iterator[Remark]:
    if not statuses:
        return
    newest = newest_of(statuses)
    for status in statuses:
        if status.waits_for:
            yield Remark(status.waits_for, 'See "When a node waits" in docs/members.md.')
    by_name = {status.node: status for status in statuses}
    yield from (_rebuild(name, by_name.get(name)) for name in newest.rebuilding)
    if newest.incoming and newest.outgoing:
        new, old = " and ".join(newest.incoming), " and ".join(newest.outgoing)
        found = f"{new} is to replace {old}. Until it has caught up, no other member is changed or rebuilt"
        yield Remark(found, f"If {new} does not run, start it, or call this off with `assent member remove`.")
    foundings = {status.node: status.founding for status in statuses if status.founding is not None}
    if others := sorted(name for name, its in foundings.items() if its != foundings.get(newest.node, its)):
        found = f"the data of {' and '.join(others)} is of another founding than that of {newest.node}"
        yield Remark(found, _TWO_CLUSTERS, is_error=True)
    elif newest.leader and newest.unrecorded:  # the advice would take the side of one of two clusters
        names = " and ".join(newest.unrecorded)
        found = f"the cluster does not know the data directory of {names}, so one lost disk could lose writes"
        yield Remark(found, f"Start {names}, or remove what will never run: `assent member remove`.")
    voters = sum(role == "voter" for role in newest.members.values())
    if voters < newest.voters_wanted and not newest.rebuilding:
        remedy = f"Start more nodes, or want fewer voters: `assent cluster voters {voters}`"
        yield Remark(f"the cluster has {voters} of the {newest.voters_wanted} voters that it wants", remedy)
    for name in newest.retired:
        yield Remark(f"{name} is retired, because it stayed silent. It is a member again when it is started")
    for status in statuses:
        for folder in status.aside:
            yield Remark(f"{status.node} has moved its former data to {folder}", _KEEP_ASIDE)


def _rebuild(name: str, status: NodeStatus | None) -> Remark:
    """The cluster knows only that a rebuild has begun. The node itself shows whether it goes on."""
    if status is None:
        return Remark(
            f"the rebuild of {name} has begun, but {name} does not answer", f"See that {name} runs."
        )
    if status.refused_by or status.fenced:
        remedy = (
            f"If this lasts, check that the right disk is mounted, and run `assent member replace {name}`."
        )
        return Remark(f"the rebuild of {name} has begun, but {name} runs on data that does not count", remedy)
    return Remark(f"{name} is being rebuilt from the others")


def beyond_a_purge(statuses: Collection[NodeStatus]) -> Iterator[str]:
    """Names the copies of the cluster's data that no node can clean."""
    for status in statuses:
        for folder in status.aside:
            yield (
                f"{status.node} keeps former data in {folder}, which may have the values: delete it "
                "unless it is the only copy of other data"
            )
    for name in newest_of(statuses).retired if statuses else ():
        yield f"the disk of {name}, which is retired, may have the values: erase it, or start {name}"
