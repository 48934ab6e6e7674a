"""Key files: they say what is wrong with them, and never what is secret in them."""

import base64
import dataclasses
import hashlib
import os
import random
import tomllib
import traceback
from collections.abc import Callable
from contextlib import suppress
from itertools import pairwise
from pathlib import Path

import pytest
import zmq
from hypothesis import given, settings
from hypothesis import strategies as st
from zmq.utils import z85

from actors.connection_permissions import KeyPair
from kvstore.system import key_files
from kvstore.system.key_files import (
    ClientKeys,
    ClusterKeys,
    KeyFileUnusable,
    key_text,
    new_pair,
    pair_of,
    read_client_keys,
    read_cluster_keys,
    read_encryption_key,
    read_keys,
    write_client_keys,
    write_cluster_keys,
    write_encryption_key,
)

pairs = st.binary(min_size=32, max_size=32).map(pair_of)
endpoints = st.lists(
    st.integers(1, 65535).map(lambda port: f"tcp://127.0.0.1:{port}")
    | st.text(st.characters(codec="utf-8", exclude_characters="\0"), min_size=1, max_size=9).map(
        lambda name: f"ipc:///{name}"
    ),
    max_size=3,
).map(tuple)
client_keys = st.builds(
    ClientKeys,
    name=st.text(st.characters(codec="utf-8")),
    pair=pairs,
    cluster_keys=st.lists(pairs.map(lambda pair: pair.public), min_size=1, max_size=2).map(tuple),
    endpoints=endpoints,
)
PAIR = pair_of(bytes(range(32)))
CLIENT = ClientKeys("web", PAIR, (pair_of(bytes(32)).public,), ("tcp://127.0.0.1:7001",))
CLUSTER = ClusterKeys(PAIR, endpoints=("tcp://127.0.0.1:7001",))


def why_unusable(read: Callable[[Path], object], path: Path) -> str:
    """The message. Neither it nor anything that came with the error has a part of the secret key."""
    with pytest.raises(KeyFileUnusable) as caught:
        read(path)
    error = caught.value
    shown = "".join(traceback.format_exception(error)) + repr(error) + repr(error.__context__)
    secret = key_text(PAIR.secret)
    assert not [at for at in range(33) if secret[at : at + 8] in shown]
    return str(error)


# ---- what a file has ----


@settings(max_examples=40, deadline=None)
@given(client_keys)
def test_a_client_reads_what_was_written_for_it(
    tmp_path_factory: pytest.TempPathFactory, keys: ClientKeys
) -> None:
    path = tmp_path_factory.mktemp("keys") / "web.key"
    write_client_keys(path, keys)
    assert read_client_keys(path) == keys
    assert path.stat().st_mode & 0o777 == 0o600
    assert os.listdir(path.parent) == ["web.key"]


@settings(max_examples=20, deadline=None)
@given(pairs, pairs, st.sampled_from(["next_pair", "former_pair", ""]), endpoints)
def test_a_node_reads_what_was_written_for_it(
    tmp_path_factory: pytest.TempPathFactory, pair: KeyPair, other: KeyPair, step: str, at: tuple[str, ...]
) -> None:
    path = tmp_path_factory.mktemp("keys") / "cluster.key"
    keys = ClusterKeys(pair, endpoints=at, **({step: other} if step else {}))
    write_cluster_keys(path, keys)
    assert read_cluster_keys(path) == keys


def test_other_programs_find_the_keys_as_zeromq_libraries_want_them(tmp_path: Path) -> None:
    write_client_keys(tmp_path / "web.key", CLIENT)
    table = tomllib.loads((tmp_path / "web.key").read_text())
    assert table["secret"] == z85.encode(PAIR.secret).decode()
    assert table["public"].encode() == zmq.curve_public(table["secret"].encode())
    assert table["cluster_keys"] == [z85.encode(CLIENT.cluster_keys[0]).decode()]


def test_roots_key_is_derived_from_that_of_the_cluster() -> None:
    """So it can be written again, by whoever has the file of a node."""
    secret = hashlib.blake2b(PAIR.secret, digest_size=32, person=b"assent root").digest()
    assert CLUSTER.root() == pair_of(secret)
    root = CLUSTER.root_client()
    assert (root.name, root.cluster_keys, root.endpoints) == ("root", (PAIR.public,), CLUSTER.endpoints)


def test_the_key_of_the_observer_is_derived_in_the_same_way() -> None:
    secret = hashlib.blake2b(PAIR.secret, digest_size=32, person=b"assent http").digest()
    assert CLUSTER.observer_client().pair == pair_of(secret) != CLUSTER.root()
    assert CLUSTER.rotated().observer_keys[0] == CLUSTER.observer_client().pair.public


def test_a_rotation_never_parts_nodes_that_are_one_step_apart() -> None:
    steps = [CLUSTER]
    for _ in range(3):
        steps.append(steps[-1].rotated())
    old, new = steps[0].pair.public, steps[-1].pair.public
    assert old != new
    assert [keys.pair.public for keys in steps] == [old, old, new, new]
    assert [keys.known for keys in steps] == [(old,), (old, new), (new, old), (new,)]
    for one, other in pairwise(steps):
        assert one.pair.public in other.known and other.pair.public in one.known
        assert one.root().public in other.root_keys and other.root().public in one.root_keys
    assert steps[0].root().public not in steps[-1].root_keys


def test_no_secret_is_shown() -> None:
    for keys in (CLIENT, CLUSTER, CLUSTER.rotated(), new_pair()):
        shown = f"{keys} {keys!r}"
        pair = keys if isinstance(keys, KeyPair) else keys.pair
        for secret in (key_text(pair.secret), pair.secret.hex(), repr(pair.secret)[2:-1]):
            assert secret not in shown


# ---- what cannot be used ----


def test_a_file_that_everybody_can_read_is_refused(tmp_path: Path) -> None:
    """The group may: a secret that a supervisor mounts looks like that."""
    path = tmp_path / "web.key"
    write_client_keys(path, CLIENT)
    path.chmod(0o440)
    assert read_client_keys(path) == CLIENT
    path.chmod(0o444)
    assert f"`chmod o-r {path}`" in why_unusable(read_client_keys, path)


def test_what_is_wrong_is_said_with_what_to_do(tmp_path: Path) -> None:
    client, cluster = tmp_path / "web.key", tmp_path / "cluster.key"
    assert "does not exist. `assent keys new`" in why_unusable(read_client_keys, client)
    write_client_keys(client, CLIENT)
    write_cluster_keys(cluster, CLUSTER)
    assert f"`assent keys root {cluster}`" in why_unusable(read_client_keys, cluster)
    assert "cluster.key of `assent keys new`" in why_unusable(read_cluster_keys, client)
    assert "cannot be read" in why_unusable(read_keys, tmp_path)
    client.write_text(client.read_text().replace("version = 1", "version = 2"))
    assert "later release" in why_unusable(read_client_keys, client)


@pytest.mark.parametrize(
    ("line", "instead", "found"),
    [
        ("name", "name = 1", "`name` is no text"),
        ("public", f'public = "{key_text(CLIENT.cluster_keys[0])}"', "`public` does not belong to `secret`"),
        ("secret", 'secret = "abc"', "`secret` is no key"),
        ("cluster_keys", "cluster_keys = []", "`cluster_keys` is no list of keys"),
        ("cluster_keys", 'cluster_keys = ["~"]', "`cluster_keys` is no list of keys"),
        ("endpoints", "endpoints = 1", "`endpoints` is no list"),
        ("endpoints", 'endpoints = ["127.0.0.1:7001"]', "that is not tcp://host:port"),
        ("endpoints", "endpoint = []", "no other fields"),
        ("kind", "kind = []", "no key file"),
    ],
)
def test_a_damaged_line_is_named(tmp_path: Path, line: str, instead: str, found: str) -> None:
    path = tmp_path / "web.key"
    write_client_keys(path, CLIENT)
    lines = path.read_text().splitlines()
    [at] = [at for at, text in enumerate(lines) if text.startswith(f"{line} =")]
    path.write_text("\n".join([*lines[:at], instead, *lines[at + 1 :]]))
    assert found in why_unusable(read_client_keys, path)


@settings(max_examples=150, deadline=None)
@given(st.data())
def test_no_damage_makes_an_error_tell_a_secret(
    tmp_path_factory: pytest.TempPathFactory, data: st.DataObject
) -> None:
    path = tmp_path_factory.mktemp("keys") / "damaged.key"
    write_client_keys(path, CLIENT) if data.draw(st.booleans()) else write_cluster_keys(path, CLUSTER)
    text = path.read_bytes()
    start = data.draw(st.integers(0, len(text)))
    end = data.draw(st.integers(start, min(start + 60, len(text))))
    path.write_bytes(text[:start] + data.draw(st.binary(max_size=9)) + text[end:])
    with suppress(KeyFileUnusable):
        read_keys(path)
        return  # it did no harm
    why_unusable(read_keys, path)


@pytest.mark.parametrize("given", [key_text(PAIR.secret), f'secret = "{key_text(PAIR.secret)}"\n'])
def test_a_key_in_the_place_of_a_files_name_is_not_repeated(given: str) -> None:
    assert "give its name" in why_unusable(read_client_keys, Path(given))


@settings(max_examples=60, deadline=None, derandomize=True)
@given(st.binary(min_size=32, max_size=32))
def test_no_encoding_of_a_key_is_repeated(drawn: bytes) -> None:
    secret = hashlib.sha256(drawn).digest()
    whole = f'kind = "encryption"\nversion = 1\nsecret = "{key_text(secret)}"\n'
    encoded = [base64.b64encode(each).decode() for each in (secret, whole.encode(), 9 * whole.encode())]
    lines = [whole.replace("\n", between) for between in (" ", "", "\\n")]
    for text in (*encoded, *lines, secret.hex(), key_text(secret), f'"{key_text(secret)}"'):
        for read in (read_client_keys, read_encryption_key):
            assert why_unusable(read, text).startswith("a key file is needed")  # type: ignore[arg-type]


@pytest.mark.parametrize(
    "name", ["key", "/dev/" + "a" * 35, "/no-such-folder/assent/secrets/of/all/backups.key"]
)
def test_the_name_of_a_missing_file_is_told_and_no_new_encryption_key_advised(name: str) -> None:
    said = why_unusable(read_encryption_key, Path(name))
    assert said.startswith(f"{name} does not exist") and "new-key" not in said


@pytest.mark.parametrize(
    ("spoil", "said"),
    [
        (lambda text: text.encode("utf-16"), "UTF-16"),
        (lambda text: text.encode("utf-16-be"), "UTF-16"),
        (lambda text: f"```toml\n{text}```\n".encode(), "line 1 is a code fence"),
        (lambda text: text.replace("secret =", "secret\xa0=").encode(), "line 4 has the character U+00A0"),
        (lambda text: text.replace("kind", "\ufeffkind").encode(), "line 2 has the character U+FEFF"),
        (lambda text: text.replace("version ", "version\xa0").encode("latin-1"), "line 3 is not in the enc"),
        (lambda text: text[:-2].encode(), "line 4 cannot be understood"),
    ],
)
def test_a_file_that_was_spoilt_on_its_way_is_told_by_its_line_or_encoding(
    tmp_path: Path, spoil: Callable[[str], bytes], said: str
) -> None:
    write_encryption_key(path := tmp_path / "key", PAIR.secret)
    path.write_bytes(spoil(path.read_text()))
    for read in (read_client_keys, read_encryption_key):
        assert said in why_unusable(read, path) and "new-key" not in why_unusable(read, path)


# ---- writing ----


def test_no_key_file_is_overwritten_unasked(tmp_path: Path) -> None:
    path = tmp_path / "web.key"
    write_client_keys(path, CLIENT)
    with pytest.raises(KeyFileUnusable, match="exists already"):
        write_cluster_keys(path, CLUSTER)
    assert read_client_keys(path) == CLIENT
    assert os.listdir(tmp_path) == ["web.key"]


def test_a_file_that_is_replaced_stays_readable_for_its_group_alone(tmp_path: Path) -> None:
    """And a link to it stays one: a node reads its key through it."""
    file, link = tmp_path / "cluster.key", tmp_path / "link"
    write_cluster_keys(file, CLUSTER)
    file.chmod(0o644)
    link.symlink_to(file)
    rotated = CLUSTER.rotated()
    write_cluster_keys(link, rotated, overwrite=True)
    assert read_cluster_keys(file) == rotated
    assert file.stat().st_mode & 0o777 == 0o640
    assert link.is_symlink()


def test_a_file_that_cannot_be_written_leaves_nothing_behind(tmp_path: Path) -> None:
    with pytest.raises(KeyFileUnusable, match="cannot be written"):
        write_client_keys(tmp_path / "none" / "web.key", CLIENT)
    (tmp_path / "web.key").mkdir()
    with pytest.raises(KeyFileUnusable, match="cannot be written"):
        write_client_keys(tmp_path / "web.key", CLIENT, overwrite=True)
    assert os.listdir(tmp_path) == ["web.key"]


@pytest.mark.parametrize("seed", range(20))
def test_only_the_endpoints_of_a_file_are_replaced_however_it_is_laid_out(tmp_path, seed):
    rng, file = random.Random(seed), tmp_path / "web.key"
    keys = ClusterKeys(new_pair()).root_client()
    items = rng.choice([", ", ",\n  "]).join(rng.sample(['"tcp://[::1]:1"', '"tcp://a:2"', "'tcp://b:3'"], 2))
    line = rng.choice([f"endpoints = [{items}]", f"endpoints=[\n{items},\n]  # ours", "endpoints = []", ""])
    lines = [each for each in key_files.client_keys_lines(keys) if not each.startswith("endpoints")]
    lines.insert(rng.randrange(len(lines)), line)
    file.write_bytes("\n".join([*lines, "# a note"]).replace("\n", rng.choice(["\n", "\r\n"])).encode())
    file.chmod(0o640)
    key_files.write_endpoints(file, ["tcp://[::1]:7001"])
    assert key_files.read_keys(file) == dataclasses.replace(keys, endpoints=("tcp://[::1]:7001",))
    assert "# a note" in file.read_text() and file.stat().st_mode & 0o777 == 0o640


def test_a_descriptor_that_shares_its_offset_is_read_from_its_beginning(tmp_path, monkeypatch):
    """On macOS and the BSDs, opening /dev/fd/N duplicates N."""
    keys = ClusterKeys(new_pair()).root_client()
    key_files.write_client_keys(tmp_path / "root.key", keys)
    with open(tmp_path / "root.key", "rb") as shared:
        shared.read()
        name = f"/dev/fd/{shared.fileno()}"
        monkeypatch.setattr(key_files, "open", lambda _, mode: open(os.dup(shared.fileno()), mode), False)  # noqa: SIM115
        assert key_files.read_keys(name) == key_files.read_keys(name) == keys
        assert not key_files.is_writable(name)
