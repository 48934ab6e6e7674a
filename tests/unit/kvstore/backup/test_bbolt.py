"""Files of bbolt and etcd: each shape is read, and damage is an error. ASSENT_FUZZ_SECONDS runs longer."""

from contextlib import suppress

import pytest

from kvstore.backup.bbolt import BoltFile, DamagedTree
from kvstore.backup.etcd_file import DamagedEtcdFile, read_etcd_file
from kvstore.backup.etcd_state import DoesNotFit, machine_of, warnings_of
from kvstore.state_machine.state_machine import StoreMachine
from raft.state_machine import restore_all
from tests.unit.kvstore.backup.etcd_files import VERSIONS, Tree, draws, golden, meta_page

ITEMS = {b"%02d" % number: b"v" for number in range(30)}


@pytest.fixture
def file(tmp_path):
    return tmp_path / "db"


def read(file, data, names=(b"b",)):
    file.write_bytes(data)
    with file.open("rb") as opened:
        tree = BoltFile(opened.fileno(), len(data))
        return {name: [*tree.backwards(name)] for name in names}


def test_trees_of_any_shape_and_page_size_are_read_from_the_last_key_on(file):
    for draw in draws(60):
        buckets = {
            draw.randbytes(4): {
                draw.randbytes(draw.randint(1, 30)): draw.randbytes(draw.choice([0, 10, 10, 464, 9000]))
                for _ in range(draw.choice([0, 1, 2, 3, 100]))
            }
            for _ in range(draw.randint(0, 12))
        }
        tree = Tree(draw.choice([512, 4096, 16384, 65536]), draw.randint(2, 40))
        data = tree.file(buckets, newest=draw.randint(0, 1)) + bytes(draw.choice([0, 3]) * tree.page_bytes)
        expected = {name: sorted(items.items(), reverse=True) for name, items in buckets.items()}
        assert read(file, data, [*buckets, b"missing"]) == expected | {b"missing": []}


@pytest.mark.parametrize("page_bytes", [4096, 16384])
@pytest.mark.parametrize("newest", [0, 1])
def test_a_torn_meta_page_leaves_the_transaction_before(file, newest, page_bytes):
    data = bytearray(Tree(page_bytes).file({b"b": {b"k": b"new"}}, {b"b": {b"k": b"old"}}, newest))
    assert read(file, data) == {b"b": [(b"k", b"new")]}
    data[newest * page_bytes + 25] ^= 1  # in the page size
    assert read(file, data) == {b"b": [(b"k", b"old")]}
    data[(1 - newest) * page_bytes + 40] ^= 1
    with pytest.raises(DamagedTree, match="first two pages"):
        read(file, data)


@pytest.mark.parametrize(
    ("children", "reason"),
    [
        (lambda tree: [tree.next_page], "used twice"),
        (lambda tree: [tree.root(ITEMS)] * 2, "used twice"),
        (lambda tree: [tree.root(ITEMS), tree.root({b"0": b""})], "not in order"),
        (lambda tree: [1 << 60], "refers to page"),
        (lambda tree: [1], "refers to page"),
        (lambda tree: [2] * 5000, "more pages than there are"),
        (lambda tree: [], "no part of a tree"),
        (lambda tree: [tree.page(0x10, 0, b"")], "no part of a tree"),
        (lambda tree: [tree.page(2, 1000, b"")], "no part of a tree"),
        (lambda tree: [tree.page(2, 1, b"\0\0\0\0\x10\0\0\0\1\0\0\0\xff\xff\xff\xff")], "does not fit"),
    ],
)
def test_pages_that_are_no_tree_are_an_error(file, children, reason):
    tree = Tree()
    root = tree.branch(children(tree))
    with pytest.raises(DamagedTree, match=reason):
        read(file, tree.file({b"b": root}))


def test_a_file_that_claims_to_be_huge_takes_no_memory(file):
    with pytest.raises(DamagedTree, match="was cut"):
        read(file, meta_page(0, 4096, 2, 1 << 60, 1) * 3)


@pytest.mark.parametrize("version", VERSIONS)
def test_a_snapshot_that_was_cut_or_changed_anywhere_is_refused(file, version):
    whole = golden(f"{version}.snapshot")
    # Without exactly its hash, a snapshot is a member's file, and gets that warning.
    cuts = [at + more for at in range(0, len(whole) - 32, 4096) for more in (0, 32, 100)] + [len(whole) - 1]
    harmed = [whole[:cut] for cut in cuts] + [whole + b"\n", whole + bytes(4096)]
    harmed += [whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :] for at in range(0, len(whole), 1999)]
    for data in harmed:
        file.write_bytes(data)
        with pytest.raises(DamagedEtcdFile):
            read_etcd_file(file)


def test_a_damaged_file_without_a_hash_is_refused_or_gives_a_state_that_a_node_can_load(file):
    wholes = [golden(f"{version}.snapshot")[:-32] for version in VERSIONS]
    used = [[at for at, byte in enumerate(whole) if byte] for whole in wholes]
    for draw in draws(400):
        which = draw.randrange(len(wholes))
        data = bytearray(wholes[which])
        for _ in range(draw.choice([1, 1, 3])):
            header = draw.randrange(0, len(data), 4096) + draw.randrange(48)
            at, source = draw.choice([header, draw.choice(used[which])]), draw.choice(used[which])
            new = draw.choice([draw.randbytes(1), b"\0", b"\xff" * 9, data[source : source + 20]])
            data[at : at + len(new)] = new[: len(data) - at]
        file.write_bytes(data)
        with suppress(DamagedEtcdFile, DoesNotFit):
            content = read_etcd_file(file)
            machine, copy = machine_of(content, file), StoreMachine.offline()
            restore_all(copy, machine.snapshot())
            assert copy.digest() == machine.digest() and any(warnings_of(content))
