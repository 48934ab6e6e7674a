"""A message whose fields its receiver would refuse raises at the sender, and no other message does."""

import enum
from dataclasses import dataclass
from typing import NamedTuple

import pytest

from actors import Address, Codec, MalformedFrame
from tests.unit.actors.world import Inward, Node, Note, Recorder, connect_all, link, make_system, pump


class Colour(enum.IntEnum):
    RED = 1


class Plain(NamedTuple):
    number: int = 0
    text: str = ""
    flag: bool = False
    data: bytes = b""


class Lists(NamedTuple):
    number: int = 0
    bodies: list[bytes] = []  # noqa: RUF012


class Mixed(NamedTuple):
    colour: Colour = Colour.RED
    maybe: int | None = None
    numbers: tuple[int, ...] = ()


@dataclass
class Picky:
    number: int = 1

    def __post_init__(self):
        assert self.number == 1


CODEC = Codec()
for tag, cls in enumerate((Plain, Lists, Mixed, Picky)):
    CODEC.register(tag, cls, remote=True)
VALUES = [
    *(0, 1, 2, -1, 2**63 - 1, 2**63, True, 1.0, None, Colour.RED, "a", b"a", bytearray(b"a"), bytes(1 << 16)),
    *(
        [],
        [1],
        [-1],
        (1,),
        [b"a"],
        ["a"],
        [[]],
        [b""] * 65_536,
        [b""] * 65_537,
        {"a": 1},
        {1: 2},
        [{(1,): 2}],
    ),
]


def messages():
    for value in VALUES:
        for cls in (Plain, Lists, Mixed):
            yield from (cls(**{name: value}) for name in cls._fields)


@pytest.mark.parametrize(
    ("encode", "decode", "errors"),
    [
        (CODEC.encode_remote, CODEC.decode_remote, MalformedFrame),
        (CODEC.encode_local, CODEC.decode_local, (ValueError, TypeError, AssertionError)),
    ],
    ids=["remote", "local"],
)
def test_the_sender_refuses_just_what_the_receiver_would(encode, decode, errors):
    refused = 0
    for message in messages():
        frame = CODEC.encode_one(message)
        try:
            decode(frame)
        except errors:
            refused += 1
            with pytest.raises(ValueError, match=type(message).__name__):
                encode(message)
        else:
            assert encode(message) == frame
    assert refused > 40


def test_a_sender_checks_the_types_and_runs_no_code_of_the_receiver():
    changed = Picky()
    changed.number = 2
    assert CODEC.encode_remote(changed) == CODEC.encode_local(changed) == CODEC.encode_one(changed)
    CODEC.check_remote(changed, CODEC.encode_one(changed))
    changed.number = "two"
    with pytest.raises(ValueError, match="Picky, because of its field number"):
        CODEC.encode_remote(changed)


def test_a_local_message_is_decoded_once():
    codec, table = Codec(), {1: Picky()}
    codec.register(1, Picky, encode=lambda _: (1,), decode=table.pop)
    assert codec.decode_local(codec.encode_local(Picky())) == [Picky()]


def test_a_sender_that_catches_the_error_goes_on_and_sends_nothing_twice(world):
    first, second = Node(world, "n1"), Node(world, "n2")
    connect_all(first, second)
    link(first, second)
    first.recorder.send_local("recorder", Note(-5))  # any number will do within a node
    first.recorder.send(Address("n2", "recorder"), Note(-1))
    with pytest.raises(ValueError, match="Note, because of its field number"):
        first.recorder.flush()
    first.send("n2", Note(7))
    pump([first.system, second.system], lambda: 7 in second.recorder.numbers())
    assert first.recorder.numbers() == [-5] and not second.counters["peer_malformed_frame"]


def test_a_local_message_that_cannot_be_read_raises_at_the_sender(world):
    actor = Recorder("actor")
    system = make_system(world, actor)
    system.start()
    actor.send_local("actor", Inward({1: 2}))
    with pytest.raises(ValueError, match="Inward"):
        actor.flush()
    system.turn()
    assert actor.messages() == []
    system.close()
