"""Draws bodies of the reads TURN and PLACE, right ones and ones with one mistake, and frames of them."""

from random import Random

import msgpack

from kvstore import protocol
from kvstore.base.codes import MAX_WAITS_PER_FRAME, PLACE, TURN, WAIT

NO_NAMES = [None, True, 7, "/7", [], {}, 1.5]
NO_NUMBERS = [None, True, -1, 1.5, "7", b"7", [], {}, 2**63, 2**64 - 1]


def right_turn(rng: Random) -> list:
    lease, token = (rng.choice([0, 1, 7, 2**63 - 1]) for _ in range(2))
    name = rng.choice([b"/7", b"/7/read", b"\0", b"\xff" * 4096])
    operation = rng.choice([TURN, PLACE])
    folder_or_size = rng.choice([0, 1, 2] + [2**63 - 1] * (operation == PLACE))
    return [operation, name, folder_or_size, lease, token, rng.choice([0, 50, 2**63 - 1])]


def wrong_turn(rng: Random) -> bytes:
    """Returns a body that is a bad request in any frame."""
    read, at = right_turn(rng), rng.randrange(1, 6)
    whole = msgpack.packb(read)
    odd = rng.choice(NO_NAMES if at == 1 else NO_NUMBERS + [3, 255] * (at == 2 and read[0] == TURN))
    spoilt = msgpack.packb([*read[:at], odd, *read[at + 1 :]])
    cut, longer = whole[: rng.randrange(len(whole))], whole + b"\0"
    return rng.choice([*[spoilt] * 4, cut, longer, msgpack.packb(read[:at]), msgpack.packb([*read, 0])])


def odd_turns(rng: Random) -> bytes:
    """Returns a frame, which may have too few or too many bodies."""
    count = rng.choice([0, 1, 1, 3, 3, MAX_WAITS_PER_FRAME + 1])
    bodies = [rng.choice([wrong_turn(rng), msgpack.packb(right_turn(rng))]) for _ in range(min(count, 3))]
    kind = rng.choice([WAIT, WAIT, protocol.READ, protocol.STALE_READ])
    return protocol.encode_request(kind, 7, 1000, (bodies * count)[:count])
