"""A user with a prefix, and an operator that may not read, use the commands that the manual promises them."""

import pytest
from click.testing import CliRunner

from kvstore.cli import cli
from kvstore.client import Client, EmptyKey, PermissionDenied
from kvstore.system.key_files import ClientKeys, new_pair, write_client_keys
from tests.harness.encrypted_cluster import KeyedCluster

HIDDEN = "not-for-this-user"


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """Yields root's client, and the folder with the users' key files and the node's data."""
    folder = tmp_path_factory.mktemp("rights")
    with (
        KeyedCluster(folder, 1) as cluster,
        Client(cluster.endpoints, keys=cluster.client_keys(), timeout_seconds=60) as root,
    ):
        for name, rights in (("a", {"write_prefix": "/a/"}), ("op", {"operate": True})):
            keys = ClientKeys(name, new_pair(), cluster.client_keys().cluster_keys, tuple(cluster.endpoints))
            root.users.add(name, **rights)
            root.users.add_key(name, "test", keys.pair.public)
            write_client_keys(folder / f"{name}.key", keys)
        yield root, folder


def run(site, user, line, text=None):
    words = [f"--keys={site[1] / user}.key", "--timeout=60", *line.split()]
    return CliRunner().invoke(cli, words, input=text, env={"XDG_STATE_HOME": str(site[1])})


@pytest.mark.parametrize(
    ("line", "shown", "left"),
    [
        ("export /a/", "second", b"second"),
        ("export /a/ --rev {first}", "first", b"second"),
        ("tree /a/ --values", "second", b"second"),
        ("du /a/", "10\t1\ttotal", b"second"),
        ("log /a/ --patch", "second", b"second"),
        ("diff /a/ --from {first}", "second", b"second"),
        ("jobs list /a/", "", b"second"),
        ("watch /a/ --recursive --rev {first} --count 2", "second", b"second"),
        ("revert /a/ --to {first} --yes", "", b"first"),
        ("import - --format json --prefix /a/ --replace", "", b"third"),
        ("del /a --recursive", "", None),
    ],
)
def test_a_command_for_paths_leaves_out_the_key_that_a_prefix_lacks(site, line, shown, left):
    root, _ = site
    first = root.put("/a/x", "first").revision
    own = root.put("/a", HIDDEN).revision
    root.put("/a/x", "second")
    done = run(site, "a", line.format(first=first), '{"x": "third"}')
    assert done.exit_code == 0 and shown in done.output and HIDDEN not in done.output, done.output
    found = root.get("/a/x")
    assert (found and found.value) == left and root.get("/a").mod_revision == own


def test_the_paths_beside_and_above_a_prefix_stay_closed(site):
    with Client(keys=site[1] / "a.key", timeout_seconds=60) as client:
        for path in ("/", "/a-b", "/b"):
            for ask in (client.walk, client.usage, client.history.log, client.delete_tree, client.watch_tree):
                is_root_deleted = path == "/" and ask == client.delete_tree
                with pytest.raises(EmptyKey if is_root_deleted else PermissionDenied):
                    list(ask(path))


def test_an_operator_purges_the_disk_and_reads_no_snapshot(site):
    root, folder = site
    root.put("/oops", "a-stored-secret")
    root.delete("/oops")

    def is_on_disk():
        return any(b"a-stored-secret" in file.read_bytes() for file in folder.rglob("*") if file.is_file())

    assert is_on_disk()
    assert "may not operate" in run(site, "a", "compact 1 --log").output
    done = run(site, "op", "history purge /oops --yes")
    assert done.exit_code == 0 and not is_on_disk(), done.output
    assert "may not read all keys" in run(site, "op", f"snapshot save {folder / 'saved'}").output
