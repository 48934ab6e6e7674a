"""Labels of frames and marks of configurations: how they are written, and what release 0.5 makes of them."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from actors import Address
from actors.frame_header import Header, decode_prefix, encode_prefix
from raft.core.label import Label, decode_label
from raft.core.membership import Configuration, is_name

IDS = st.integers(1, 2**64 - 1)
MARKS = st.just("") | IDS.map("{:016x}".format)
FLAGS = [st.booleans()] * 3
ENDPOINTS = st.sampled_from(["", "tcp://a:1"])
LABELS = st.builds(Label, MARKS, *FLAGS, IDS, ENDPOINTS, st.booleans()) | st.just(Label())


@given(LABELS)
def test_a_label_travels_in_a_header(label):
    header = Header(1, 2, Address("a", "gateway"), Address("b", "gateway"), 3, label.encode())
    assert decode_prefix(encode_prefix(header)) == header
    assert decode_label(header.label) == decode_label(f"{header.label},of a later release") == label


@pytest.mark.parametrize(
    ("endpoint", "is_told"),
    [
        ("tcp://[::1]:7101", True),
        ("ipc:///run/my app/n1", True),
        (f"tcp://{'a' * 185}:7101", True),
        (f"tcp://{'a' * 250}:7101", False),
        ("ipc:///a,b", False),
        ("inproc://gateway", False),
    ],
)
def test_a_founder_tells_an_endpoint_that_fits_a_header(endpoint, is_told):
    text = Label(receiver_id=2**64 - 1, endpoint=endpoint).encode()
    header = decode_prefix(encode_prefix(Header(1, 2, *[Address("a", "replication")] * 2, 3, text)))
    assert decode_label(f"{header.label},of a later release").endpoint == endpoint * is_told
    assert decode_label("-,,0,inproc://gateway") == Label()


@given(st.text("-,bnd01f\0", min_size=1) | st.text(min_size=1))
def test_any_text_gives_a_label_that_is_bound_only_with_a_founding(text):
    label = decode_label(text)
    assert label.founding is not None or not label.is_bound


@given(st.dictionaries(st.text(min_size=1).filter(is_name), IDS, min_size=1), MARKS, st.booleans())
def test_ids_and_the_founding_survive_in_fields_that_earlier_releases_pass_on(ids, mark, in_addresses):
    made = Configuration(ids).with_storage_ids(ids, in_addresses=in_addresses).founded(mark)
    read = Configuration.decode(made.encode())
    assert (read, read.storage_ids, read.founding, read.removed) == (made, ids, mark, set())
    assert json.loads(made.encode()).keys() <= {"voters", "addresses", "removed"}


def test_a_change_keeps_the_founding_and_drops_the_id_of_a_member_that_leaves():
    before = Configuration("ab").with_storage_ids({"a": 1, "b": 2}).founded("f" * 16)
    after = before.toward(Configuration("a"))
    assert (after.founding, after.storage_ids, len(after.marks)) == ("f" * 16, {"a": 1}, 2)
