"""Object storage that is not like Amazon's, and credentials that are narrow or expire."""

import builtins
import io
import os
import threading
from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from kvstore.archive import bucket as bucket_module
from kvstore.archive.bucket import Bucket
from kvstore.archive.catalog import Base, LogFile, Mark
from kvstore.archive.encrypted_storage import EncryptedStorage
from kvstore.archive.errors import ArchiveUnavailable, FileMissing
from kvstore.archive.lineage import Lineage
from kvstore.archive.owner import Owner, Record, write_record
from kvstore.archive.replay import Replay
from kvstore.archive.storage import archive_at, fill, scratch_file, upload_checked
from kvstore.backup.encryption import EncryptionKey
from kvstore.node.restore_source import read_source
from kvstore.node.seeded.first_state import SourceUnusable
from kvstore.node.seeded.successor_watch import SuccessorWatch
from kvstore.node.source_watch import RestoreSource
from tests.harness.small_s3 import BUCKET, of_strangers, small_s3
from tests.harness.waiting import wait_for
from tests.unit.kvstore.archive.successors import Cluster, founded

ADDRESS = f"s3://{BUCKET}/assent"


@pytest.fixture
def serve(monkeypatch):
    """Starts a server, to which alone the environment leads. Returns its objects."""
    with ExitStack() as stack:

        def serve(refusal=of_strangers, objects=None, version=""):
            variables, objects = stack.enter_context(small_s3(refusal, objects, version))
            for name in [name for name in os.environ if name.startswith("AWS_")]:
                monkeypatch.delenv(name)
            for name, value in variables.items():
                monkeypatch.setenv(name, value)
            return objects

        yield serve


@pytest.mark.nightly
def test_a_scratch_file_is_stored_whole_where_all_who_open_it_share_its_offset(serve, monkeypatch):
    objects, real = serve(), io.open

    def as_on_macos(path, *more, **named):
        number = str(path).removeprefix("/dev/fd/")
        return real(os.dup(int(number)) if number != str(path) else path, *more, **named)

    for module in (io, builtins):
        monkeypatch.setattr(module, "open", as_on_macos)
    with scratch_file() as file:
        fill(file, [b"content"])
        upload_checked(Bucket(ADDRESS), "name", file)
    assert objects == {"assent/name": b"content"}


@pytest.mark.nightly
@pytest.mark.parametrize("has_folder", [True, False])
def test_a_successor_is_known_before_a_slow_bucket_is_listed(serve, monkeypatch, has_folder):
    old, new, may_list = f"{7:016x}", f"{8:016x}", threading.Event()
    serve(objects={"assent/newest": new.encode()} if has_folder else {})
    storage = Bucket(ADDRESS).below(new) if has_folder else Bucket(ADDRESS)
    write_record(storage, Record(Owner(new, 1), int(has_folder), (old,)))
    monkeypatch.setattr(
        "kvstore.node.seeded.successor_watch.read_source",
        lambda *_: may_list.wait(60) and RestoreSource("unreadable"),
    )
    watch = SuccessorWatch(SimpleNamespace(restore_from=ADDRESS, encryption_key=None))
    try:
        wait_for(lambda: watch.successor_of(7, False) == new)
    finally:
        may_list.set()


@pytest.mark.nightly
def test_only_the_head_of_an_object_is_read(serve):
    serve(objects={"assent/name": b"content"})
    assert [Bucket(ADDRESS).head("name", size) for size in (3, 99)] == [b"con", b"content"]


@pytest.mark.nightly
@pytest.mark.parametrize("may_read", [True, False])
def test_a_single_backup_that_is_stored_short_is_noticed(serve, tmp_path, may_read):
    class Cutting(dict):
        def __setitem__(self, key, data):
            super().__setitem__(key, data[:3])

    def refusal(verb, key, signed):
        return None if may_read or verb not in ("GET", "HEAD") or key == "assent/" else (403, "AccessDenied")

    objects, bucket = serve(refusal, Cutting()), Bucket(ADDRESS)
    (file := tmp_path / "file").write_bytes(b"abc")
    upload_checked(bucket, "good", file)
    file.write_bytes(b"abcd")
    with pytest.raises(ArchiveUnavailable, match="has not kept"):
        upload_checked(bucket, "bad", file)
    assert list(objects) == ["assent/good"]


@pytest.mark.nightly
def test_renewed_credentials_are_read(serve, tmp_path, monkeypatch):
    file, valid = tmp_path / "credentials", []
    objects = serve(lambda verb, key, signed: None if f"={valid[-1]}/" in signed else (400, "ExpiredToken"))
    monkeypatch.delenv("AWS_ACCESS_KEY_ID"), monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(file))
    bucket = Bucket(ADDRESS)
    for name in ("first", "second"):
        valid.append(name)
        file.write_text(f"[default]\naws_access_key_id={name}\naws_secret_access_key=none\n")
        bucket.write(name, b"")
    assert len(objects) == 2


@pytest.mark.nightly
def test_rights_for_one_path_are_enough_to_find_an_archive(serve):
    serve(lambda verb, key, signed: None if key.startswith("assent/") else (403, "AccessDenied"))
    assert archive_at(ADDRESS).sizes() == {}


@pytest.mark.nightly
def test_a_path_that_looks_like_an_empty_object_is_an_archive(serve):
    serve(objects={"assent/archive.json": b"{}"}, version="1")
    assert archive_at(ADDRESS) is not None
    assert Bucket(f"s3://{BUCKET}").has("assent")  # so `snapshot save` does not cover the archive


@pytest.mark.nightly
@pytest.mark.parametrize("objects", [{"assent": b""}, {"assent": b"backup", "assent/other": b"x"}])
def test_a_real_object_is_a_single_backup(serve, objects):
    serve(objects=objects, version="1")
    assert archive_at(ADDRESS) is None


@pytest.mark.nightly
@pytest.mark.parametrize(("version", "keeps"), [("1", True), ("null", False), ("", False)])
def test_a_write_tells_whether_the_bucket_keeps_versions(serve, version, keeps):
    serve(version=version)
    storage = EncryptedStorage(Bucket(ADDRESS), EncryptionKey(bytes(32)))
    storage.write("heartbeat", b"x")
    assert storage.keeps_versions is keeps


@pytest.mark.nightly
def test_a_server_with_habits_of_its_own(serve, monkeypatch):
    answers = {"PUT": (403, "SignatureDoesNotMatch"), "DELETE": (404, "NoSuchKey")}
    serve(lambda verb, key, signed: answers[verb] if "/eu-south-1/" in signed else (403, "AccessDenied"))
    monkeypatch.setenv("AWS_REGION", "eu-south-1")
    bucket = Bucket(ADDRESS)
    bucket.delete("missing")
    with pytest.raises(ArchiveUnavailable, match="AWS_REQUEST_CHECKSUM_CALCULATION"):
        bucket.write("name", b"")


@pytest.mark.nightly
@pytest.mark.parametrize("code", ["", "404", "NotFound"])
def test_the_404_of_a_proxy_is_no_empty_source(serve, code):
    serve(lambda *_: (404, code))
    bucket = Bucket(ADDRESS)
    for look in (bucket.sizes, lambda: bucket.read("archive.json")):
        with pytest.raises(ArchiveUnavailable) as raised:
            look()
        assert not isinstance(raised.value, FileMissing)


@pytest.mark.nightly
def test_only_a_path_without_objects_is_an_empty_source(serve, tmp_path):
    def refusal(verb, key, signed):
        return (403, "AccessDenied") if key.startswith("closed") or key == "unreadable" else None

    serve(refusal, {"assent/": b"", "unreadable": b"a backup", "deep/below/file": b"?"})
    for path in ("assent", "never"):
        assert founded(f"s3://{BUCKET}/{path}", tmp_path / "data", 1, allow_empty_source=True) is None
    for address in ("s3://missing/assent", *(f"s3://{BUCKET}/{p}" for p in ("closed", "unreadable", "deep"))):
        with pytest.raises(SourceUnusable):
            founded(address, tmp_path / "data", 1, allow_empty_source=True)


def test_the_archive_goes_on_in_a_bucket(serve, tmp_path):
    objects, root = serve(), Bucket(ADDRESS)
    first = Cluster(root).join().live(1)
    second = Cluster(root, 0xBB, founded(ADDRESS, tmp_path / "second", 0xBB)).join().live(1)
    del objects["assent/newest"]  # so that the listing has to show the folder
    assert founded(ADDRESS, tmp_path / "third", 0xCC).revision == second.machine.revision
    assert second.machine.revision > first.machine.revision


@pytest.mark.nightly
@pytest.mark.parametrize("upload", ["piece", "merged piece", "base"])
def test_an_empty_object_of_a_killed_archiver_costs_no_change(serve, tmp_path, upload):
    objects, root = serve(), Bucket(ADDRESS)
    cluster = Cluster(root).join().live(2)
    saved = cluster.machine.revision
    cluster.work()
    index, mark = len(cluster.log), Mark(cluster.machine.revision, cluster.now_ms)
    name = {
        "piece": LogFile(cluster.archiver.saved_index + 1, index, mark),
        "merged piece": LogFile(1, cluster.archiver.saved_index, Mark(saved, cluster.now_ms)),
        "base": Base(index, mark),
    }[upload].name
    objects[f"assent/{name}"] = b""
    assert founded(ADDRESS, tmp_path / "at-once", 0xBB).revision == saved
    assert Replay(root).verify() == []
    warnings = Lineage(root).moment_of(None).warnings
    assert [name in text for text in warnings] == ([] if upload == "merged piece" else [True])
    cluster.work()
    cluster.join().live(3)
    assert f"assent/{name}" not in objects and Replay(root).verify() == []
    assert Replay(root).at_revision(mark.revision).machine.revision == mark.revision


@pytest.mark.nightly
def test_an_empty_log_file_is_not_deleted_while_an_archiver_may_write_it_again(serve):
    name = LogFile(1, 2, Mark()).name
    objects, bucket = serve(objects={f"assent/{name}": b""}), Bucket(ADDRESS)
    assert bucket.sizes() == {}
    bucket.write(name, b"whole")
    bucket.sweep(("changes-",))
    assert objects == {f"assent/{name}": b"whole"}


@pytest.fixture
def pauses(monkeypatch):
    """The pauses between the tries of a call. They take no time, and only they move the bucket's clock."""
    taken = []
    monkeypatch.setattr(
        bucket_module, "time", SimpleNamespace(monotonic=lambda: sum(taken), sleep=taken.append)
    )
    monkeypatch.setattr(bucket_module, "_TRIES", 1)
    monkeypatch.setitem(bucket_module._CLIENT, "retries", {"mode": "standard", "total_max_attempts": 1})
    return taken


@pytest.mark.nightly
@pytest.mark.parametrize(
    "answer", [(500, "InternalError"), (503, "SlowDown"), (429, "Many"), (400, "RequestTimeout"), None]
)
@pytest.mark.parametrize("failing", ["PUT", "GET"])
def test_a_passing_error_ends_no_upload_download_or_listing(serve, pauses, tmp_path, answer, failing):
    def refusal(verb, key, signed):
        if verb != failing or len(pauses) >= 2:
            return None
        if answer is None:
            raise ConnectionResetError  # the server hangs up
        return answer

    serve(refusal)
    (file := tmp_path / "file").write_bytes(b"abc")
    upload_checked(Bucket(ADDRESS), "name", file)
    assert len(pauses) == 2
    pauses.clear()
    assert Bucket(ADDRESS).sizes() == {"name": 3}


@pytest.mark.nightly
@pytest.mark.parametrize(
    "answer", [(409, "OperationAborted"), (400, "KMS.ThrottlingException"), (404, "NoSuchUpload")]
)
def test_a_write_is_repeated_if_the_code_asks_for_it(serve, pauses, answer):
    objects = serve(lambda *_: None if pauses else answer)
    Bucket(ADDRESS).write("name", b"abc")
    assert objects == {"assent/name": b"abc"}


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("answer", "advice"),
    [
        ((403, "RequestTimeTooSkewed"), "Correct the clock"),
        ((403, "InvalidObjectState"), "cold storage"),
        ((403, "AccessDenied"), "Check the credentials.*s3:ListBucket"),
        ((409, "InvalidBucketState"), "InvalidBucketState"),
    ],
)
def test_a_lasting_refusal_gets_its_advice_at_once(serve, pauses, answer, advice):
    serve(lambda verb, *_: answer if verb == "GET" else None, {"assent/name": b"abc"})
    with pytest.raises(ArchiveUnavailable, match=advice):
        Bucket(ADDRESS).read("name")
    assert not pauses


@pytest.mark.nightly
def test_an_error_that_lasts_is_told_once_and_ends_the_call(serve, pauses, caplog):
    serve(lambda *_: (500, "InternalError"))
    assert read_source(ADDRESS, None).kind == "unreadable" and not pauses  # a node looks again by itself
    with pytest.raises(ArchiveUnavailable, match="try again later"):
        Bucket(ADDRESS).read("name")
    assert sum(pauses[:-1]) < bucket_module.PATIENCE_SECONDS <= sum(pauses)
    assert caplog.text.count("event=bucket_call_repeated") == 1


@pytest.mark.nightly
def test_only_a_server_that_has_answered_is_waited_for(serve, pauses, monkeypatch):
    hangs, is_over = threading.Event(), threading.Event()

    def refusal(verb, key, signed):
        if hangs.is_set() and not pauses:
            is_over.wait()

    serve(refusal)
    known = Bucket(ADDRESS)
    known.write("name", b"")
    hangs.set()
    monkeypatch.setattr(bucket_module, "CALL_SECONDS", 0.3)
    try:
        with pytest.raises(ArchiveUnavailable, match="Check the address"):
            Bucket(ADDRESS).has("name")
        assert not pauses
        assert known.has("name") and pauses
    finally:
        is_over.set()
