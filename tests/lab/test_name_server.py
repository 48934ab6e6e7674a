"""What the name server of a lab answers."""

import socket
import struct
from random import Random

import pytest

from tests.lab.name_server import AAAA, REFUSED, UNKNOWN_NAME, A, NameTable


@pytest.fixture
def table():
    table = NameTable()
    table.addresses["n1.test"] = ["10.77.0.1", "fd77::1", "10.77.0.2"]
    return table


def question(name: str, kind: int = A) -> bytes:
    labels = b"".join(bytes([len(each)]) + each.encode() for each in name.split("."))
    return struct.pack("!HHHHHH", 7, 0x0100, 1, 0, 0, 0) + labels + struct.pack("!BHH", 0, kind, 1)


def answered(answer: bytes | None) -> tuple[int, list[str]]:
    """The code of an answer, and its addresses."""
    assert answer is not None
    number, flags, _, count, _, _ = struct.unpack_from("!HHHHHH", answer)
    assert (number, flags & 0x8000) == (7, 0x8000)
    found, at = [], len(question("n1.test"))
    for _ in range(count):
        kind, _, _, size = struct.unpack_from("!HHIH", answer, at + 2)
        family = socket.AF_INET6 if kind == AAAA else socket.AF_INET
        found.append(socket.inet_ntop(family, answer[at + 12 : at + 12 + size]))
        at += 12 + size
    return flags & 15, found


def test_a_name_has_the_addresses_that_the_server_was_told(table):
    assert answered(table.answer(question("N1.test"))) == (0, ["10.77.0.1", "10.77.0.2"])
    assert answered(table.answer(question("n1.test", AAAA))) == (0, ["fd77::1"])
    assert answered(table.answer(question("n1.test", 15))) == (0, [])
    assert answered(table.answer(question("n2.test"))) == (UNKNOWN_NAME, [])


def test_a_server_refuses_or_says_nothing(table):
    table.mood = "refusing"
    assert answered(table.answer(question("n1.test"))) == (REFUSED, [])
    table.mood = "silent"
    assert table.answer(question("n1.test")) is None


def test_a_malformed_question_does_not_end_the_server(table):
    rng = Random(1)
    for _ in range(2000):
        bad = bytearray(question("n1.test"))
        bad[rng.randrange(len(bad))] = rng.randrange(256)
        table.answer(bytes(bad[: rng.randint(0, len(bad))]))
    assert table.answer(b"") is None
    assert table.answer(question("n1.test")[:-1]) is None
