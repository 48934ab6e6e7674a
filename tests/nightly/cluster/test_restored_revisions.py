"""Real nodes are restored in each way. Clients with 14 digits or 32 bits go on, and no token falls."""

import re
import shutil
from functools import partial

import pytest

from bench.peers.etcd_cluster import EtcdCluster, call, encoded, find_etcd
from kvstore.client import Client
from kvstore.testing.ports import free_ports
from tests.harness.process_cluster import ProcessCluster
from tests.promises.golden.releases import unpack_data
from tests.system.archive.commands import WAIT_SECONDS, Commands
from tests.system.archive.disaster import has_reached
from tests.system.etcd.rounding_client import watch_and_compare
from tests.unit.kvstore.backup.etcd_files import GOLDEN

SNAPSHOT = GOLDEN / "3.4.snapshot.xz"


class Site(ProcessCluster):
    """One node with a proxy, which loses its disk for each restore."""

    source, restores = None, 0

    def __init__(self, directory):
        super().__init__(directory, size=1)
        address = f"127.0.0.1:{free_ports(1)[0]}"
        self.url = f"http://{address}"
        self.arguments += ["--etcd", address]

    def membership_flags(self):
        if self.source is None:
            return super().membership_flags()
        seed = self.peer_endpoints["n1"].removeprefix("tcp://")
        return {"--seeds": seed, "--founders": "n1", "--restore-from": str(self.source)}

    def lose_disk(self):
        self.terminate("n1")
        shutil.rmtree(self.data_directory("n1"))

    def restore(self, source, *flags):
        self.lose_disk()
        self.source, self.restores = None, self.restores + 1
        member = "--name=n1", f"--data-dir={self.data_directory('n1')}", f"--token={self.restores}"
        self.assent.run(
            "snapshot", "restore", source, *member, f"--cluster=n1={self.peer_endpoints['n1']}", *flags
        )
        self.start("n1")

    def restore_from(self, source):
        self.lose_disk()
        self.source = source
        self.start("n1")

    def client(self):
        return Client(self.endpoints, timeout_seconds=WAIT_SECONDS)

    def token(self):
        with self.client() as client, client.lock("/token") as lock:
            return lock.token

    def archive(self, directory):
        """Returns the last revision, which the archive then has."""
        directory.mkdir(exist_ok=True)
        archiver = self.assent.start("snapshot", "schedule", directory, "--continuous")
        with self.client() as client:
            revision = client.put("/archived", "").revision
        self.wait_for("the archive", lambda: has_reached(self.assent, directory, revision), WAIT_SECONDS)
        archiver.terminate()
        archiver.wait(WAIT_SECONDS)
        return revision

    def serves_a_rounding_client(self):
        self.token()
        self.wait_for("the proxy", partial(_answers, self.url), WAIT_SECONDS)
        return watch_and_compare(self.url)


def _answers(url):
    try:
        return call(url, "kv/range", {"key": encoded(b"/")})
    except OSError:
        return None


@pytest.fixture
def site(tmp_path):
    with Site(tmp_path / "nodes") as site, Commands(site) as site.assent:
        yield site


@pytest.fixture
def etcd(tmp_path):
    with EtcdCluster(find_etcd(), tmp_path / "etcd", 1) as cluster:
        yield cluster.urls["e1"]


def test_each_restore_of_own_data_goes_higher_and_keeps_14_digits_also_back_in_etcd(site, etcd, tmp_path):
    file, archive = tmp_path / "file", tmp_path / "archive"
    site.assent.run("snapshot", "save", file)
    site.archive(archive)
    highest = site.serves_a_rounding_client()
    for restore, source in (
        (site.restore, file),
        (site.restore, file),
        (site.restore, archive),
        (site.restore_from, archive),
        (site.restore_from, file),
    ):
        restore(source)
        assert highest < site.token()
        highest = site.serves_a_rounding_client()
    advice = site.assent.run("export", "--to-etcd", etcd).stderr
    assert highest < int(re.search(r"--bump-revision (\d+)", advice)[1]) < 10**14
    watch_and_compare(etcd)


def test_each_move_from_etcd_stays_within_31_bits(site, etcd, tmp_path):
    highest = watch_and_compare(etcd)
    site.assent.run("import", "--from-etcd", etcd)
    assert highest + 10**9 < site.serves_a_rounding_client() < 2**31
    for restore in (site.restore, site.restore_from):
        restore(SNAPSHOT)
        assert 10**9 < site.token() < 10**9 + 1000
    with site.client() as client:
        client.users.require_login(required=False)
    assert site.serves_a_rounding_client() < 2**31


def test_a_fixed_raise_holds_by_the_flag_and_by_the_setting(site, tmp_path):
    file, archive = tmp_path / "file", tmp_path / "archive"
    site.assent.run("snapshot", "save", file)
    first = site.archive(archive)
    site.restore(file, "--bump-revision=1000000")
    assert site.token() // 1000 == 1000
    site.arguments += ["--bump-revision", "5000000"]
    site.restore(archive, "--bump-revision=2000000")
    assert site.archive(archive) // 1000 == 2000
    site.restore_from(archive)
    assert site.archive(archive) // 1000 == 7000
    site.restore(archive, "--rev", first)
    assert site.token() // 1000 == 12000
    site.terminate("n1")
    site.assent.run("cluster", "recover", site.data_directory("n1"), "--yes")
    site.start("n1")
    assert site.token() // 1000 == 17000


def test_no_token_falls_after_a_restore_by_release_0_4(site, tmp_path):
    """That release saved `older`, restored its archive, gave out the token `highest`, and saved `newer`.

    It has also exported the archive as of revision 4, before the restore.
    """
    left = unpack_data("restored-0.4.0", tmp_path / "left")
    highest = 1799146475041875
    for restore, *words in (
        (site.restore, left / "newer"),
        (site.restore, left / "archive", "--rev", 4),
        (site.restore_from, left / "exported"),
        (site.restore_from, left / "archive"),
        (site.restore, left / "older", "--bump-revision=4000000000000000"),
    ):
        restore(*words)
        assert highest < (highest := site.token())
    with pytest.raises(AssertionError, match="16 digits"):
        site.serves_a_rounding_client()


def test_a_store_with_16_digits_is_copied_as_the_upgrade_page_says(site, tmp_path):
    file, keys = tmp_path / "keys.json", {b"/app/a": b"1", b"no slash": b"\xff", b"\xff": b""}
    with site.client() as client:
        client.cluster.raise_revision(1_800_000_000_000_000)
        for key, value in keys.items():
            client.put(key, value)
        client.put("/leased", "", lease=client.grant_lease(600).id)
    file.write_text(site.assent.run("get", "--prefix", "", "-w", "json").stdout)
    site.lose_disk()
    site.start("n1")
    site.assent.run("import", file)
    with site.client() as client:
        assert {each.key: each.value for each in client.range(b"\0", b"\0").items} == keys
    assert site.serves_a_rounding_client() < 100
