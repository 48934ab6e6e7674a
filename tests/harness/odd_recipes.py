"""Draws the commands of recipes: right ones in any encoding, and ones with one mistake."""

from random import Random

import msgpack

from kvstore import protocol
from kvstore.base import codes
from kvstore.protocol.recipes import encode_ends
from kvstore.protocol.transaction_encoding import encode_list

MOST_MS = 10**12
LARGEST = 2**63 - 1
NO_ARGUMENTS = [None, True, -1, 1.5, [], {}, 2**63, 2**64 - 1]  # in any place
_UNSIGNED, _SIGNED = b"\xcc\xcd\xce\xcf", b"\xd0\xd1\xd2\xd3"


def right_recipe(rng: Random) -> list:
    """Returns an operation and its arguments, many of which are at their bounds."""
    one = rng.choice
    key, lease = one([b"/7", b"/7", b"/7", b"/7/dead", b"\0", b"\xff" * 4096]), one([7, 7, 7, 0, LARGEST])
    span, other_span = one([0, 0, 1, MOST_MS]), one([0, 1, MOST_MS])
    compares = one([b"", encode_list([(codes.COMPARE_VERSION, codes.EQUAL, key, b"", 0)])])
    limit, period = one([1, 1000, 1001, 10**9]), one([1, 1000, MOST_MS])
    values = [one([b"", bytes(300)])] * one([0, 1, 1, 1, 8, 128])
    error = one(["", "\U0001f600" * 500])
    job, token = one([b"", b"000-0-", b"/" * 4096]), one([0, 1, LARGEST])
    ends = [
        (job[:4000] + b"%d" % at, token, rng.randrange(5), span, error) for at in range(one([0, 0, 1, 64]))
    ]
    writes = [
        (codes.PUT_TTL, b"/t", b"", 9_000_000_000, 0),
        (codes.PUT, b"/p", b"", lease, 0),
        (codes.DELETE, key, b"", 0),
    ]
    return one(
        [
            [codes.WORK, key, lease, one([0, 1, 64]), one([0, 1]), encode_ends(ends)],
            [codes.DONE_WITH, key, lease, job, token, one([0, 1]), encode_list(writes[rng.randrange(4) :])],
            [codes.ADD, key, one([b"0", b"-1", b"9" * 600])],
            [codes.PUT_TTL, key, b"", one([0, 9_000_000_000]), one([0, 1, 2, 3]), compares],
            [codes.RATE, key, limit, period, span, one([0, 0, 1, LARGEST]), one([0, 1, 1])],
            [codes.ENQUEUE, key[:4005], one([0, 999]), span, one([b"", b"/" * 256]), other_span, *values],
            [codes.TAKE, key, lease, one([0, 1])],
            [codes.FINISH, key, lease, one([0, 0, LARGEST]), rng.randrange(5), span, error, one([0, 1])],
        ]
    )


def wrong_recipe(rng: Random) -> bytes:
    """Returns a body that is a bad request."""
    command = [0, 0, 0, *right_recipe(rng)]
    whole, at = msgpack.packb(command), rng.randrange(4, len(command))
    odd = rng.choice([*NO_ARGUMENTS, b"7" if type(command[at]) is str else "7"])
    spoilt = msgpack.packb([*command[:at], odd, *command[at + 1 :]])
    cut, shorter = whole[: rng.randrange(len(whole))], msgpack.packb(command[: min(at, 8)])
    return rng.choice([*[spoilt] * 4, cut, whole + b"\0", shorter, msgpack.packb([*command, 0])])


def any_encoding(items: list, rng: Random) -> bytes:
    """Other libraries than Python's may write a number or a length with more bytes than it needs."""
    heads = [b"\xdc" + len(items).to_bytes(2, "big"), b"\xdd" + len(items).to_bytes(4, "big")]
    parts = [rng.choice([*heads, msgpack.Packer().pack_array_header(len(items))])]
    for item in items:
        ways = [msgpack.packb(item)]
        for power in range(4) if type(item) is int else ():
            for marks, bits in (_UNSIGNED, 8 << power), (_SIGNED, (8 << power) - 1):
                if item < 1 << bits:
                    ways.append(marks[power : power + 1] + item.to_bytes(1 << power, "big"))
        parts.append(rng.choice([ways[0], rng.choice(ways)]))
    return b"".join(parts)


def odd_recipes(rng: Random) -> bytes:
    """Returns a frame of wrong commands, which may also be sent as reads."""
    bodies = [wrong_recipe(rng) for _ in range(rng.randint(1, 3))]
    return protocol.encode_request(
        rng.choice([protocol.WRITE, protocol.WRITE, protocol.READ]), 7, 1000, bodies
    )
