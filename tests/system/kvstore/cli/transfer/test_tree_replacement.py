"""`import --replace`: the keys below a path become those of a file, in as few revisions as fit."""

from collections.abc import Iterator

import pytest

from kvstore.cli.transfer.changes import Contents, Storing, changes_of
from kvstore.cli.transfer.paced import Paced
from kvstore.cli.transfer.writing import Writer
from kvstore.client import Client, QuotaExceeded
from kvstore.protocol import MAX_PUT_BYTES
from tests.harness.process_cluster import ProcessCluster


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Client]:
    with (
        ProcessCluster(tmp_path_factory.mktemp("cluster"), size=1) as cluster,
        Client(cluster.endpoints, timeout_seconds=30) as client,
    ):
        yield client


def replace(client: Client, path: str, wanted: dict[bytes, bytes]) -> int:
    """Returns how many revisions it took."""
    before = client.put("/marker", "1").revision
    how = Storing(path, replace=True)
    store = Paced(client, 30)
    writer = Writer(store, changes_of(store, Contents([*wanted.items()]), how), how)
    writer.write(lambda stored: None)
    assert {item.key: item.value for item in client.walk(path)} == wanted
    assert writer.stored == len(wanted)
    return client.put("/marker", "2").revision - before - 1


def test_what_the_file_lacks_goes_and_what_is_equal_stays(client: Client) -> None:
    client.put("/beside", "1")
    assert replace(client, "/a", {b"/a/x": b"1", b"/a/y": b"2"}) == 1
    kept = client.get("/a/x")
    assert replace(client, "/a", {b"/a/x": b"1", b"/a/y/z": b"3"}) == 1
    assert client.get("/a/x") == kept
    assert replace(client, "/a", {b"/a/x": b"1", b"/a/y/z": b"3"}) == 0
    assert replace(client, "/a", {}) == 1
    assert client.get("/beside") is not None


@pytest.mark.parametrize(
    ("count", "size_bytes", "revisions"), [(8104, 1, 1), (8105, 1, 2), (2, 700_000, 1), (3, 700_000, 3)]
)
def test_one_revision_has_as_much_as_the_protocol_allows(
    client: Client, count: int, size_bytes: int, revisions: int
) -> None:
    path = f"/many/{count}-{size_bytes}"
    wanted = {f"{path}/{number}".encode(): b"v" * size_bytes for number in range(count)}
    assert replace(client, path, wanted) == revisions
    assert replace(client, path, {}) == -(-count // 8104)


def test_a_tree_that_fits_its_quota_is_reached_and_one_that_does_not_is_not_begun(client: Client) -> None:
    large = b"v" * 1_000_000
    client.quotas.set("/quota", size_bytes=2_500_000)
    replace(client, "/quota", {b"/quota/a": b"", b"/quota/b": b"", b"/quota/y": large, b"/quota/z": large})
    fitting = {b"/quota/a": large, b"/quota/b": large, b"/quota/y": b"", b"/quota/z": b""}
    replace(client, "/quota", fitting)
    with pytest.raises(QuotaExceeded):
        replace(client, "/quota", {b"/quota/%d" % number: large for number in range(3)})
    assert {item.key: item.value for item in client.walk("/quota")} == fitting


def test_the_largest_value_is_stored(client: Client) -> None:
    assert replace(client, "/max", {b"/max/a": b"v" * (MAX_PUT_BYTES - 6), b"/max/b": b""}) == 2
