"""A local message keeps its enumerations and tuples, however Python 3.15 lets their types be written."""

import enum
from dataclasses import dataclass
from typing import TYPE_CHECKING  # noqa: TID251

import pytest

from actors import Codec

if TYPE_CHECKING:
    from collections.abc import Sequence


class Colour(enum.IntEnum):
    RED = 1


type Paint = Colour
type Pair[T] = tuple[T, T]
type Point = Pair[int]


@dataclass
class Message:
    colour: Paint
    at: Point
    rows: tuple[Sequence[int], ...]
    more: Sequence[int]


def test_each_field_is_resolved_alone():
    codec, sent = Codec(), Message(Colour.RED, (1, 2), ([3],), [4])
    codec.register(1, Message)
    [got] = codec.decode_local(codec.encode_local(sent))
    assert got == sent and got.colour is Colour.RED


def test_a_remote_message_needs_all_its_types():
    with pytest.raises(NameError, match="Sequence"):
        Codec().register(1, Message, remote=True)
