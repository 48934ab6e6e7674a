"""The name server of a benchmark: what it answers, byte by byte."""

from bench.silent_dns import answer

HEADER = bytes.fromhex("abcd 0100 0001 0000 0000 0000")
NAME = b"\2n1\4test\0"


def test_every_host_has_the_address_of_this_machine() -> None:
    question = NAME + bytes.fromhex("0001 0001")  # its IPv4 address
    found = answer(HEADER + question)
    assert found[:12] == bytes.fromhex("abcd 8180 0001 0001 0000 0000") and found[12:].startswith(question)
    assert found.endswith(bytes([0, 4, 127, 0, 0, 1]))


def test_no_host_has_an_ipv6_address() -> None:
    question = NAME + bytes.fromhex("001c 0001")
    assert answer(HEADER + question) == bytes.fromhex("abcd 8180 0001 0000 0000 0000") + question
