"""Encrypted files: what is written is read, and any other input gets an error."""

import random
from io import BytesIO

import pytest

from kvstore.backup import encryption
from kvstore.backup.encryption import EncryptionKey, Encryptor, Undecryptable, WrongKey, decrypted
from kvstore.system.key_files import KeyFileUnusable, read_encryption_key, read_keys, write_encryption_key
from tests.harness.missing_packages import uninstall

KEY, OTHER = EncryptionKey(bytes(32)), EncryptionKey(b"\1" * 32)


@pytest.fixture(autouse=True)
def small_chunks(monkeypatch):
    monkeypatch.setattr(encryption, "CHUNK_BYTES", 16)


def encrypted(*parts, label="name"):
    encryptor = Encryptor(KEY, label)
    return b"".join(map(encryptor.feed, parts)) + encryptor.finish()


def read(data, key=KEY, label="name"):
    return b"".join(decrypted(BytesIO(data), key, label))


def test_a_file_is_read_as_written_and_a_harmed_one_is_refused():
    for draw in map(random.Random, range(500)):
        parts = [draw.randbytes(draw.choice([0, 16, draw.randrange(50)])) for _ in range(draw.randrange(4))]
        data = encrypted(*parts)
        assert read(data) == b"".join(parts)
        place = draw.randrange(len(data) + 1)
        harmed = data[:place] + draw.randbytes(draw.randrange(3)) + data[place + draw.randrange(3) :]
        if harmed != data:
            with pytest.raises(Undecryptable):
                read(harmed, label=None)


def test_no_beginning_of_a_file_passes_for_the_whole():
    data = encrypted(bytes(48))
    for end in range(len(data)):
        with pytest.raises(Undecryptable, match="cut"):
            read(data[:end])


def test_chunks_cannot_change_places():
    data = encrypted(bytes(32))
    head, first, second, final = data[:-83], data[-83:-50], data[-50:-17], data[-17:]
    for wrong in (head + second + first + final, head + first + final):
        with pytest.raises(Undecryptable):
            read(wrong)


def test_another_key_label_or_format_is_named():
    data = encrypted(b"a secret")
    assert b"a secret" not in data and data != encrypted(b"a secret")
    for arguments, said in [
        ((data, OTHER), KEY.id),
        ((data, KEY, "other"), "written as 'name'"),
        ((data[:8] + b"\2" + data[9:],), "later release"),
        ((b"plain",), "not encrypted"),
    ]:
        with pytest.raises(Undecryptable, match=said):
            read(*arguments)


def test_without_the_library_the_extra_is_named(monkeypatch):
    uninstall(monkeypatch, encryption, "bindings")
    with pytest.raises(WrongKey, match=r"assentd\[encryption\]"):
        EncryptionKey(bytes(32))


def test_a_key_file_is_private_stays_as_it_is_and_passes_for_no_other_kind(tmp_path):
    file = tmp_path / "key"
    for draw in map(random.Random, range(20)):
        file.unlink(missing_ok=True)
        write_encryption_key(file, secret := draw.randbytes(32))
        assert (read_encryption_key(file), file.stat().st_mode & 0o777) == (secret, 0o600)
    with pytest.raises(KeyFileUnusable, match="exists already"):
        write_encryption_key(file, bytes(32))
    with pytest.raises(KeyFileUnusable, match="--encryption-key"):
        read_keys(file)
    whole = file.read_bytes()
    for end in range(len(whole) - 1):
        file.write_bytes(whole[:end])
        with pytest.raises(KeyFileUnusable):
            read_encryption_key(file)
