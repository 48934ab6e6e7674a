"""The members' notes, and what nodes say to each other: any text and any fields."""

from random import Random

import pytest

from actors import MalformedFrame
from kvstore.node.message_tags import make_codec
from kvstore.protocol.admin import is_spare, join_address, mark_spare, split_address
from kvstore.protocol.member_notes import Note, note_of, with_note
from kvstore.seeds import autopilot, founding
from kvstore.seeds.hello import Hello, Hold, State, in_order, is_sound
from raft import Configuration
from tests.harness.draws import draws

WRITTEN = (
    "tcp://10.0.0.2:7101#note:voters=3,setting=5,own_setting=4,founder=1,"
    "auto=1,retired=1,rebuilding=1,rebuilt_at=9#00000000000000ab"
)
MEMBERS = Configuration("ab", addresses={"a": WRITTEN, "b": "tcp://b:1"})
HELLO = Hello(
    "b", "tcp://b:1", State.EMPTY, offered_id=5, asks=7, committed=MEMBERS.encode(), called="tcp://a:1"
)._replace(held=("c",), holds=(Hold.OFF,), founders=("a", "b"), answers=("tcp://b:1",))


def test_a_note_is_read_as_it_was_first_written_and_later_fields_are_ignored():
    assert (
        note_of(WRITTEN)
        == note_of(WRITTEN.replace("voters", "zone=x,voters"))
        == Note(3, 5, 4, 1, 1, 1, 1, 9)
    )
    assert with_note(WRITTEN, note_of(WRITTEN)) == WRITTEN


@pytest.mark.parametrize("seed", range(20))
def test_a_note_changes_nothing_else_in_an_address(seed):
    rng = Random(seed)
    for _ in range(50):
        endpoint, storage_id = (
            rng.choice(["tcp://[::1]:7", "ipc:///a,b=c"]),
            rng.choice([0, rng.getrandbits(63)]),
        )
        is_marked = rng.random() < 0.5
        plain = join_address(mark_spare(endpoint) if is_marked else endpoint, storage_id)
        note = Note(*(rng.choice([0, 1, rng.getrandbits(33)]) for _ in Note._fields))
        noted = with_note(with_note(plain, Note(auto=1)), note)
        assert (note_of(noted), split_address(noted), is_spare(noted)) == (
            note,
            (endpoint, storage_id),
            is_marked,
        )
        assert with_note(noted, Note()) == plain
        assert isinstance(note_of("".join(rng.choice([c, c, c, *"#=,:²"]) for c in noted)), Note)


@pytest.mark.parametrize("seed", draws(range(20)))
def test_a_hello_with_changed_bytes_is_refused_or_can_be_decided_on(seed):
    rng, codec = Random(seed), make_codec()
    frame = codec.encode_one(HELLO)
    assert codec.decode_remote(frame) == [HELLO] and is_sound(HELLO)
    own = Hello("a", "tcp://a:1", State.EMPTY, offered_id=4, founders=("a", "b"), answers=("tcp://a:1",))
    for _ in range(300):
        changed = bytearray(frame)
        changed[rng.randrange(len(frame))] = rng.choice([0, 1, 0xC3, rng.randrange(256)])
        try:
            hellos = [
                each for each in codec.decode_remote(bytes(changed)) if type(each) is Hello and is_sound(each)
            ]
        except MalformedFrame:
            continue
        founding.decide(founding.View(own, hellos, listened_seconds=60, named=("a", "b"), new_id=1))
        view = autopilot.ClusterView(MEMBERS, 7, hellos, {"a", "b"}, set(), {"b"}, set(), 10**6)
        assert all(step.target.voters for step in autopilot.steps(view))


def test_numbers_in_names_count_by_their_value():
    assert in_order(["n10", "n9", "10", "m", "n09a"]) == ["10", "m", "n9", "n09a", "n10"]
