"""Three encrypted nodes: a kept path is deleted, the store forgets, and two commands bring it back."""

import json
from datetime import UTC, datetime

import pytest
from click.testing import CliRunner

from kvstore.cli import cli, exit_codes
from kvstore.client import Client, Compacted
from kvstore.errors import QuotaExceeded
from kvstore.system.key_files import write_client_keys
from tests.harness.encrypted_cluster import KeyedCluster
from tests.system.cluster.purged_secret import SECRET, files_with_secret


def test_who_deleted_a_kept_path_is_named_and_all_but_a_later_write_comes_back(tmp_path):
    def assent(user, *words, expect=0):
        where = "--endpoints", ",".join(cluster.endpoints), "--keys", str(tmp_path / f"{user}.key")
        done = CliRunner().invoke(cli, [*where, "--timeout", "30", *words], prog_name="assent")
        assert done.exit_code == expect, f"{words}: {done.output} {done.exception!r}"
        return done.stdout

    def client():
        return Client(cluster.endpoints, keys=cluster.client_keys(), timeout_seconds=30)

    with KeyedCluster(tmp_path / "cluster") as cluster:
        write_client_keys(tmp_path / "root.key", cluster.client_keys())
        for user, right in (("deploy", "/app"), ("batch", "/"), ("other", "/other")):
            file = str(tmp_path / f"{user}.key")
            assent("root", "user", "add", user, "--write", right, "--label", "ci", "--file", file)
        wanted = {b"/app/%02d" % number: b"value %d" % number for number in range(28)}
        with client() as root:
            for key, value in wanted.items():
                root.put(key, value)
        assent("deploy", "history", "keep", "/app", "30d", expect=exit_codes.REFUSED)
        assent("root", "history", "keep", "/app", "30d")

        began = datetime.now(UTC)
        deleted = json.loads(assent("deploy", "del", "--recursive", "/app", "-m", "tidy", "-w", "json"))
        ended, revision = datetime.now(UTC), deleted["revision"]
        assent("batch", "put", "/app/07", "later")
        last = assent("batch", "put", "/elsewhere", "1").split()[1]
        # The switch of rules has just made each node take a snapshot. That one must not hold this up.
        assent("root", "compact", last, "--log", "--timeout", "20")
        cluster.restart_all()
        with client() as root, pytest.raises(Compacted):
            root.get("/app/01", revision=revision - 1)

        later, delete, *_ = json.loads(assent("deploy", "log", "/app", "-w", "json"))["entries"]
        assert (later["stamp"]["user"], delete["revision"]) == ("batch", revision)
        assert (delete["stamp"]["author"], delete["stamp"]["message"]) == ("deploy (key ci)", "tidy")
        # A stamp may be a little older than its write, so the bound before it is generous.
        assert began.timestamp() - 60 < datetime.fromisoformat(delete["stamp"]["time"]).timestamp()
        assert datetime.fromisoformat(delete["stamp"]["time"]) <= ended
        assent("other", "log", "/app", expect=exit_codes.REFUSED)
        assent("other", "undo", str(revision), "--yes", expect=exit_codes.REFUSED)

        said = assent("deploy", "undo", str(revision), "--yes", expect=exit_codes.REFUSED)
        [left_out] = [line for line in said.splitlines() if line.startswith("  left out")]
        assert "/app/07" in left_out and "batch (key ci)" in left_out
        with client() as root:
            assert {item.key: item.value for item in root.walk("/app")} == wanted | {b"/app/07": b"later"}

        assent("deploy", "put", "/app/oops", SECRET.decode())
        assent("deploy", "del", "/app/oops")
        assert files_with_secret(cluster)
        assent("root", "history", "purge", "/app/oops")
        assert files_with_secret(cluster) == []
        assert "value 3" in assent("deploy", "get", "/app/03", "--rev", str(revision - 1))


def test_a_plan_is_checked_against_a_quota_above_the_path_of_its_user(tmp_path):
    with KeyedCluster(tmp_path / "cluster", 1) as cluster:
        root_key, key = tmp_path / "root.key", tmp_path / "ann.key"
        write_client_keys(root_key, cluster.client_keys())
        where = "--endpoints", ",".join(cluster.endpoints), "--timeout", "30", "--keys", str(root_key)
        CliRunner().invoke(cli, [*where, "user", "add", "ann", "--write", "/app/ann", "--file", str(key)])
        with (
            Client(cluster.endpoints, keys=root_key, timeout_seconds=30) as root,
            Client(cluster.endpoints, keys=key, timeout_seconds=30) as ann,
        ):
            for name in "abc":
                ann.put(f"/app/ann/{name}", bytes(900_000))
            deleted = ann.delete_tree("/app/ann").revision
            root.quotas.set("/app", keys=2)
            with pytest.raises(QuotaExceeded, match="Nothing was written"):
                ann.history.apply(ann.history.plan_undo(deleted))
            assert not ann.quotas.list() and not ann.prefix("/app/ann/").items
