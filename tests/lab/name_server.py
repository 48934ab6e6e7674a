"""The name server of a lab: answers from a table that changes while it runs, refuses, or says nothing.

`NameTable` answers in the process of `tests.lab.network`. With `NameServer` the lab changes it from outside.
"""

import socket
import struct
from collections.abc import Callable, Sequence
from typing import Any

A, AAAA = 1, 28
UNKNOWN_NAME, REFUSED = 3, 5
IS_ANSWER, FROM_THE_OWNER, WISHES_RECURSION, CAN_RECURSE = 0x8000, 0x0400, 0x0100, 0x0080


class NameServer:
    """The lab's hold on its name server, which all hosts ask. A change holds when the call returns."""

    def __init__(self, ask: Callable[..., Any]) -> None:
        self._ask = ask

    def tell(self, name: str, *addresses: str) -> None:
        """From now on, a name has these addresses. Without any it is unknown."""
        self._ask("name", name=name, addresses=addresses)

    def fall_silent(self) -> None:
        """Answer nobody."""
        self._ask("names", mood="silent")

    def refuse(self) -> None:
        """Refuse every question."""
        self._ask("names", mood="refusing")

    def speak(self) -> None:
        """Answer again."""
        self._ask("names", mood="")


class NameTable:
    """What the server knows, and how it is disposed."""

    def __init__(self) -> None:
        self.addresses: dict[str, Sequence[str]] = {}
        self.mood = ""  # "silent" or "refusing"

    def answer(self, question: bytes) -> bytes | None:
        """The answer to one question, or None for silence."""
        if self.mood == "silent" or len(question) < 12:
            return None
        number, flags, questions = struct.unpack_from("!HHH", question)
        name, end = _read_name(question)
        if flags & IS_ANSWER or questions != 1 or len(question) < end + 4:
            return None
        (kind,) = struct.unpack_from("!H", question, end)
        known = self.addresses.get(name)
        code = REFUSED if self.mood else UNKNOWN_NAME if not known else 0
        found = [] if code else [packed for each in known or () if (packed := _packed(kind, each))]
        flags = IS_ANSWER | FROM_THE_OWNER | CAN_RECURSE | flags & WISHES_RECURSION | code
        records = [  # 0xC00C repeats the name of the question; nobody may keep the answer
            struct.pack("!HHHIH", 0xC00C, kind, 1, 0, len(each)) + each for each in found
        ]
        head = struct.pack("!HHHHHH", number, flags, 1, len(records), 0, 0)
        return head + question[12 : end + 4] + b"".join(records)


def _packed(kind: int, address: str) -> bytes | None:
    """The address as a record of this kind holds it, or None if it is of another kind."""
    if kind != (AAAA if ":" in address else A):
        return None
    return socket.inet_pton(socket.AF_INET6 if kind == AAAA else socket.AF_INET, address)


def _read_name(question: bytes) -> tuple[str, int]:
    """The name asked for, and where it ends."""
    labels, at = [], 12
    while at < len(question) and (length := question[at]):
        labels.append(question[at + 1 : at + 1 + length].decode("latin-1").lower())
        at += 1 + length
    return ".".join(labels), at + 1
