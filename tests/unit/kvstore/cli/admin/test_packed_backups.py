"""A backup that is packed or piped is restored, and a file of another kind is not called damaged."""

import bz2
import fcntl
import gzip
import io
import json
import lzma
import os
import tarfile
import tempfile
import threading
import zipfile
import zlib
from contextlib import suppress
from functools import reduce
from pathlib import Path

import pytest
from click.testing import CliRunner

from kvstore.archive.packing import unpacker_for
from kvstore.archive.unpack import unpacked
from kvstore.backup.loading import load_backup
from kvstore.cli import cli, exit_codes
from kvstore.node.restore_source import read_source
from raft.storage import CorruptSnapshot, UnknownFormat
from tests.unit.kvstore.archive.successors import founded
from tests.unit.kvstore.backup.etcd_files import draws, golden

BACKUP = (Path(__file__).parents[4] / "promises/golden" / "backup-3.bin").read_bytes()


@pytest.fixture(autouse=True)
def scratch(tmp_path, monkeypatch):
    folder = tmp_path / "scratch"
    folder.mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(folder))
    yield
    assert not list(folder.iterdir()), "no copy of a backup stays behind"


def restore(tmp_path, file, stdin=None):
    member = "--name", "n1", "--cluster", "n1=tcp://127.0.0.1:7101"
    directory = tmp_path / f"node-{len(list(tmp_path.iterdir()))}"
    words = "-w", "json", "snapshot", "restore", str(file), "--data-dir", str(directory), *member
    return CliRunner().invoke(cli, words, input=stdin)


def saved(tmp_path, content):
    (tmp_path / "file").write_bytes(content)
    return tmp_path / "file"


@pytest.mark.parametrize("pack", [bytes, gzip.compress, bz2.compress, lzma.compress])
def test_each_form_of_a_backup_makes_the_same_cluster(pack, tmp_path):
    plain = restore(tmp_path, saved(tmp_path, BACKUP))
    others = restore(tmp_path, saved(tmp_path, pack(BACKUP))), restore(tmp_path, "-", pack(BACKUP))
    assert len({json.loads(result.stdout)["cluster_id"] for result in (plain, *others)}) == 1


def test_a_backup_in_a_named_pipe_is_inspected(tmp_path):
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    threading.Thread(target=pipe.write_bytes, args=[gzip.compress(BACKUP)], daemon=True).start()
    facts = json.loads(CliRunner().invoke(cli, ["-w", "json", "snapshot", "inspect", str(pipe)]).stdout)
    assert facts["file"] == str(pipe) and facts["keys"] > 0


def tar_of(files):
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        for name, content in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(content)
            tar.addfile(member, io.BytesIO(content))
    return archive.getvalue()


def zip_of(files, method=zipfile.ZIP_DEFLATED):
    archive = io.BytesIO()
    with zipfile.ZipFile(archive, "w", method) as opened:
        for name, content in files.items():
            opened.writestr(name, content)
    return archive.getvalue()


def lzw_of(content):
    """As Go's compress/lzw writes it, lowest bit first."""
    table, codes, last = {}, [(256, 9)], content[0]
    for byte in content[1:]:
        if (last, byte) in table:
            last = table[last, byte]
            continue
        codes.append((last, (257 + len(table)).bit_length()))
        table[last, byte], last = 258 + len(table), byte
        if 257 + len(table) == 4095:
            codes.append((256, 12))
            table.clear()
    codes += [(last, (257 + len(table)).bit_length()), (257, (258 + len(table)).bit_length())]
    bits = "".join(f"{code:0{width}b}" for code, width in reversed(codes))
    return int(bits, 2).to_bytes((len(bits) + 7) // 8, "little")


SNAPSHOT, DATABASE = golden("3.5.snapshot"), golden("3.5.db")
PACKED = {
    "k3s": zip_of({"etcd-snapshot-1": SNAPSHOT}),
    "rke": zip_of({"backup/": b"", "backup/one": SNAPSHOT, "etc/kubernetes/one.rkestate": b"{}"}),
    "zlib": zlib.compress(SNAPSHOT),
    "lzw": lzw_of(SNAPSHOT),
    "tar": tar_of({"BZh": b"a name that looks like bzip2", "../../out": SNAPSHOT}),
    "tar.xz": lzma.compress(tar_of({"._one.gz": b"of macOS", "one.gz": gzip.compress(SNAPSHOT)}), preset=0),
}


def inspected(file, stdin=None):
    result = CliRunner().invoke(cli, ["-w", "json", "snapshot", "inspect", str(file)], input=stdin)
    assert result.exit_code == 0, result.stderr
    return json.loads(result.stdout) | {"file": ""}


@pytest.mark.parametrize("form", PACKED)
def test_a_snapshot_of_etcd_is_taken_as_others_pack_it(form, tmp_path):
    plain = inspected("-", SNAPSHOT)
    assert inspected(saved(tmp_path, PACKED[form])) == inspected("-", PACKED[form]) == plain
    assert founded(tmp_path / "file", tmp_path / "node", 0xAA).status()["keys"] == plain["keys"]


@pytest.mark.parametrize("data", [SNAPSHOT, DATABASE], ids=["snapshot", "database"])
def test_a_node_knows_a_file_of_etcd_by_its_revision_unless_it_is_packed(data, tmp_path):
    assert read_source(str(saved(tmp_path, data)), None).end == ("etcd", inspected("-", data)["revision"])
    assert read_source(str(saved(tmp_path, gzip.compress(data))), None).end is None


def test_a_data_directory_of_etcd_is_taken_with_a_warning_unless_etcd_runs(tmp_path):
    (database := tmp_path / "etcd" / "member" / "snap" / "db").parent.mkdir(parents=True)
    database.write_bytes(DATABASE)
    tar = saved(tmp_path, gzip.compress(tar_of({"member/wal/0.wal": bytes(99), "member/snap/db": DATABASE})))
    for source in (tmp_path / "etcd", tmp_path / "etcd" / "member", database.parent, tar):
        result = restore(tmp_path, source)
        assert result.exit_code == 0 and "last writes may be missing" in result.stderr
        assert read_source(str(source), None).kind == "backup"
    assert founded(tmp_path / "etcd", tmp_path / "node", 0xAA).status()["keys"] == inspected(tar)["keys"]
    with database.open("rb") as held:
        fcntl.flock(held, fcntl.LOCK_EX)
        result = restore(tmp_path, tmp_path / "etcd")
    assert result.exit_code and f"{database} is in use by a running etcd" in result.stderr


REFUSED = {
    "2 files that may be the backup ('a', 'b')": zip_of({"a": SNAPSHOT, "b": DATABASE, "c": b""}),
    "('old', 'new')": tar_of({"old": SNAPSHOT, "new": gzip.compress(SNAPSHOT)}),
    "('base', 'changes')": tar_of({"base": BACKUP, "changes": b"later ones"}),
    "without a file": zip_of({}),
    "another method": zip_of({"a": BACKUP}, zipfile.ZIP_BZIP2),
    "zstd -dc": b"\x28\xb5\x2f\xfd" + bytes(100),
    "delta snapshot": gzip.compress(b'[{"etcdEvent":{}}]'),
    "again and again": reduce(lambda data, _: gzip.compress(data), range(9), BACKUP),
    "another copy": gzip.compress(BACKUP)[:-20],
    "cannot be read": lzma.compress(BACKUP)[:30] + bytes(50),
}


@pytest.mark.parametrize("way", REFUSED)
def test_what_cannot_be_unpacked_here_is_refused_with_the_way_in(way, tmp_path):
    result = restore(tmp_path, saved(tmp_path, REFUSED[way]))
    assert result.exit_code == exit_codes.CORRUPT and not list(tmp_path.glob("node-*"))
    assert way in result.stderr and "damaged" not in result.stderr and str(tmp_path / "file") in result.stderr


def test_damage_inside_names_what_the_user_gave_and_not_the_copy(tmp_path):
    for file, name in (("-", "standard input"), (saved(tmp_path, gzip.compress(BACKUP[:-1])), "file")):
        result = restore(tmp_path, file, BACKUP[:-1])
        assert result.exit_code == exit_codes.CORRUPT and f"{name} is damaged" in result.stderr


def test_a_packed_snapshot_that_was_cut_or_changed_is_refused_or_read_as_it_was(tmp_path):
    for draw in draws(60):
        data = bytearray(PACKED[draw.choice(sorted(PACKED))])
        at = draw.randrange(draw.choice((600, len(data))))
        data[at : draw.choice((at + 1, len(data)))] = draw.randbytes(draw.randrange(2))
        with suppress(CorruptSnapshot, UnknownFormat), unpacked(saved(tmp_path, data)) as plain:
            warnings = load_backup(plain).warnings
            assert warnings or plain.read_bytes() == SNAPSHOT


def test_any_content_comes_back_in_small_blocks():
    for draw in draws(4):
        parts = (draw.choice((draw.randbytes, bytes))(draw.randrange(9000)) for _ in range(9))
        content = SNAPSHOT[:99] + b"".join(parts)
        for packed in (lzw_of(content), zlib.compress(content, draw.randrange(10)), zip_of({"a": content})):
            assert b"".join(unpacker_for(packed[:512])(io.BytesIO(packed))) == content
    packed = zlib.compress(bytes(9 << 20))
    assert {*map(len, unpacker_for(packed)(io.BytesIO(packed)))} <= {0, 1 << 20}
