"""Copies the keys and leases of an etcd, so that its clients can switch to this cluster.

Knows the client and an EtcdSource. It can be repeated: then it only changes what differs. So a large etcd is
copied while it serves, and once more, quickly, when its clients have stopped.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import asdict, dataclass
from typing import TYPE_CHECKING, Final

import click

from kvstore.cli import output
from kvstore.cli.progress import Progress
from kvstore.cli.transfer.etcd_reader import Access, EtcdSource, Page
from kvstore.cli.transfer.replace import commit_all
from kvstore.errors import AssentError, ChangeRefused, Compacted, LeaseExists, TooLarge

if TYPE_CHECKING:
    from kvstore.cli.options import Invocation
    from kvstore.client import Client, KeyValue

# How far the revisions go above etcd's. They then stay ahead for a repeated import, despite writes to etcd.
# They cannot be raised again once all keys are here. 10 000 writes a second use this up in a day.
MARGIN: Final = 1_000_000_000
_SHOWN_BYTES: Final = 80  # of a key, in a message
LEAST_SECONDS: Final = 30.0  # for an answer of etcd, which may be a page of large values


@dataclass(slots=True)
class TakenOver:
    """What an import has found and done."""

    keys: int = 0  # in etcd
    changed: int = 0  # puts and deletes that this cluster needed
    leases: int = 0
    etcd_revision: int = 0
    revision: int = 0  # of this cluster, at the end


def import_etcd(invocation: Invocation, endpoint: str, access: Access, *, replace: bool) -> None:
    """Carries out `assent import --from-etcd`."""
    source = EtcdSource(endpoint, access, max(invocation.timeout_seconds, LEAST_SECONDS))
    with invocation.client() as client, Progress("reading etcd") as progress:

        def tell(done: TakenOver) -> None:
            progress.doing = f"{done.keys} of {output.counted(source.count, 'key')}"

        done = take_over(client, source, replace=replace, on_page=tell)
    if invocation.write_out == "json":
        output.write_json(asdict(done))
        return
    keys, changed = output.counted(done.keys, "key"), output.counted(done.changed, "key")
    output.write_line(
        f"took over {keys} and {output.counted(done.leases, 'lease')}: {changed} changed here, where the "
        f"revision is {done.revision} now, above etcd's {done.etcd_revision}".encode()
    )
    if source.latest_revision() != done.etcd_revision:
        click.echo("etcd was written to meanwhile: stop its clients, and import again", err=True)


def take_over(
    client: Client, source: EtcdSource, *, replace: bool, on_page: Callable[[TakenOver], None]
) -> TakenOver:
    """Copies all keys and leases. With `replace`, deletes the keys that etcd does not have."""
    done = TakenOver()
    leases = _Leases(client, source)
    for page in source.pages():
        if not done.etcd_revision:
            done.etcd_revision = source.revision
            _go_above(client, done.etcd_revision)
        done.changed += _copy(client, page, leases, replace)
        done.keys += len(page.rows)
        on_page(done)
    _forget_up_to(client, done.etcd_revision)
    done.leases = len(leases.granted)
    done.revision = client.range("/", "0", count_only=True).revision
    return done


class _Leases:
    """Grants the leases of etcd under their ids, each with its full TTL."""

    def __init__(self, client: Client, source: EtcdSource) -> None:
        self._client = client
        self._source = source
        self.granted: set[int] = set()
        for lease in source.leases():
            self.is_alive(lease)

    def is_alive(self, lease: int) -> bool:
        """Grants a lease that was not seen yet. Returns False if it has ended, along with its keys."""
        if lease not in self.granted:
            ttl_seconds = self._source.lease_ttl(lease)
            if not ttl_seconds:
                return False
            try:
                self._client.grant_lease(ttl_seconds, id=lease)
            except LeaseExists:
                self._client.keep_alive(lease)
            self.granted.add(lease)
        return True


def _go_above(client: Client, revision: int) -> None:
    """Raises the revision of this cluster far above etcd's, because etcd's clients remember revisions.

    If the cluster has too many keys for that, it is enough that its revision is already ahead.
    """
    present = client.range("/", "0", count_only=True).revision
    if present >= revision + MARGIN // 2:  # as in a repeated import
        return
    _check_members(client)
    try:
        client.cluster.raise_revision(revision + MARGIN)
    except TooLarge:
        if present < _oldest_kept(revision):
            raise AssentError(
                "this cluster has too many keys of its own to go on above etcd's revisions: "
                "import into a new one"
            ) from None


def _forget_up_to(client: Client, revision: int) -> None:
    """Compacts this cluster's history, where the same revision numbers mean other changes than in etcd."""
    with suppress(Compacted):  # as in a cluster whose revisions were raised
        client.compact(_oldest_kept(revision))


def _oldest_kept(revision: int) -> int:
    """Returns the oldest revision that clients may read here, if etcd is at `revision`.

    A client that has seen everything in etcd resumes its watch at the next revision. It has to be told that
    this one is compacted, too. Otherwise it would miss what differs here.
    """
    return revision + 2


def _check_members(client: Client) -> None:
    """Raises ChangeRefused unless every member is known to support raising the revision."""
    status = client.status()
    endpoints = {status.node: status.client_endpoint, **status.peers}
    for name in status.members:
        try:
            member = client.status(status.way_to(name, endpoints[name]))
        except (AssentError, KeyError):
            raise ChangeRefused(f"member {name} does not answer: start or remove it", "unhealthy") from None
        if member.watched_members is None:
            raise ChangeRefused(f"member {name} has version {member.version}: upgrade it", "unknown_verb")


def _copy(client: Client, page: Page, leases: _Leases, replace: bool) -> int:
    """Makes the keys in a page's range match etcd's. Returns how many had to change."""
    from kvstore.client import Operation

    present = {item.key: item for item in _present(client, page)}
    wanted = {row.key: row for row in page.rows if not row.lease or leases.is_alive(row.lease)}
    operations = [Operation.delete(key) for key in present if replace and key not in wanted]
    for key, row in wanted.items():
        item = present.get(key)
        if item is None or (item.value, item.lease) != (row.value, row.lease):
            try:
                operations.append(Operation.put(key, row.value, lease=row.lease))
            except TooLarge as error:
                beginning = key[:_SHOWN_BYTES].decode(errors="replace")
                raise TooLarge(f"cannot take over the key that begins with {beginning}: {error}") from None
    commit_all(client, operations, lambda: None)
    return len(operations)


def _present(client: Client, page: Page) -> Iterator[KeyValue]:
    start, more = page.start, True
    while more:
        found = client.range(start, page.end)
        yield from found.items
        more = found.more
        if more:
            start = found.items[-1].key + b"\x00"
