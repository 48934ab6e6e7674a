"""The frames of channels: what is encoded is decoded, and anything else is only malformed."""

from contextlib import suppress
from random import Random

import pytest

from kvstore import protocol
from kvstore.protocol import MalformedFrame, channels

SEEDS = range(10)


def some_bytes(chance: Random) -> bytes:
    return chance.randbytes(chance.choice((0, 1, 9, 300, 70_000)))


def some_messages(chance: Random) -> list[list[bytes]]:
    return [[some_bytes(chance) for _ in range(chance.randint(1, 3))] for _ in range(chance.randrange(4))]


@pytest.mark.parametrize("seed", SEEDS)
def test_what_is_encoded_is_decoded(seed):
    chance = Random(seed)
    for _ in range(50):
        channel, frame = chance.getrandbits(chance.choice((1, 64))), some_bytes(chance)
        node = "".join(chance.choices("az09.-_", k=chance.choice((0, 1, 200))))
        assert channels.split_request(channels.request_head(channel, node) + frame) == (channel, node, frame)
        assert channels.split_reply(channels.reply_head(channel) + frame) == (channel, frame)
        messages = some_messages(chance)
        assert channels.decode_messages(b"".join(map(channels.encode_message, messages))) == messages


@pytest.mark.parametrize("seed", SEEDS)
def test_damaged_frames_raise_nothing_but_malformed(seed):
    chance = Random(seed)
    for _ in range(300):
        messages = b"".join(map(channels.encode_message, some_messages(chance)))
        whole = chance.choice((channels.request_head(7, "n2") + b"frame", messages, chance.randbytes(30)))
        place = chance.randrange(min(len(whole), 20) + 1)
        damaged = (
            whole[:place] + chance.randbytes(chance.randrange(3)) + whole[place + 1 :] * chance.randrange(2)
        )
        for decode in (channels.split_request, channels.split_reply):
            with suppress(MalformedFrame):
                decode(damaged)
        with suppress(MalformedFrame):
            assert all(type(part) is bytes for parts in channels.decode_messages(damaged) for part in parts)


def test_a_message_that_is_cut_off_is_malformed():
    whole = channels.encode_message([b"topic", b"header"])
    for length in range(1, len(whole)):
        with pytest.raises(MalformedFrame):
            channels.decode_messages(whole + whole[:length])


def test_no_frame_of_a_channel_passes_for_a_request_or_a_reply():
    with pytest.raises(MalformedFrame):
        protocol.decode_request(
            channels.request_head(1, "") + protocol.encode_request(protocol.STATUS, 1, 1, [])
        )
    with pytest.raises(MalformedFrame):
        protocol.decode_reply(channels.reply_head(1) + protocol.encode_results(1, 1, b"\x91\x00"))
