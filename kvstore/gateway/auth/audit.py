"""The audit log: who was refused, and what was done with the rights to operate and to administer.

Writes to the logger `assent.audit`. Knows names of keys, commands and encoded results; the time is passed in.
A client can cause refusals at no cost, so only some of them are written, and the others are counted.
"""

import logging
import re
from typing import Any, Final

import msgpack

from kvstore.base.codes import CHANGE_USER, OK, PERMISSION_DENIED
from kvstore.gateway.auth.allowed_public_keys import KnownKeys
from kvstore.gateway.clients.callers import Caller
from kvstore.protocol import CODE_NAMES, split_results
from kvstore.protocol.operations import WRITES
from kvstore.protocol.rights_in_words import change_fields

log = logging.getLogger("assent.audit")

MAX_LINES: Final = 10  # about refusals, in each period
PERIOD_SECONDS: Final = 10.0
ROOT: Final = "root"

# How the result of a refused request begins: a msgpack array of code and text.
_DENIED: Final = bytes((0x92, PERMISSION_DENIED))
_ADDRESS: Final = re.compile(r"[\w.:/%\[\]-]+")
_TINY_BYTES: Final = 64  # results of this size are searched faster than they are stepped over


def address_suffix(address: str) -> str:
    """Returns the end of a line about a client at this address, if that is known."""
    if not address:
        return ""
    return f" address={address if _ADDRESS.fullmatch(address) else repr(address)}"  # a proxy may claim any


class RefusalLog:
    """Writes refusals, but not all of them if there are many. Owned by one gateway or guard."""

    def __init__(self) -> None:
        self._period_began_at = float("-inf")
        self._lines = 0  # in this period
        self._omitted = 0  # since the last line

    def write(self, now: float, text: str, *arguments: object) -> None:
        if now - self._period_began_at >= PERIOD_SECONDS:
            self._period_began_at, self._lines = now, 0
        if self._lines >= MAX_LINES:
            self._omitted += 1
            return
        self._lines += 1
        omitted, self._omitted = self._omitted, 0
        log.warning(f"{text} omitted=%d" if omitted else text, *arguments, *([omitted] if omitted else ()))


class Audit:
    """Owned by a gateway, or by the applier, of a node whose clients have keys."""

    def __init__(self) -> None:
        self._names: dict[int, str] = {}  # of users and their keys, by number
        self._refusals = RefusalLog()
        self._begun: dict[int, tuple[str, object, str]] = {}  # by ticket: who asked for what, from where
        self.denied_count = 0  # requests of clients whose user lacks a right

    def follow(self, known: KnownKeys) -> None:
        self._names = known.names()

    def name_of(self, number: int) -> str:
        """Returns the name for the number of a key, or of a user in whose place root acts."""
        return self._names.get(number, f"number {number}") if number else ROOT

    def begin(self, ticket: int, number: int, request: object, address: str) -> None:
        """Notes that an operator's request begins. It is logged later, together with its outcome."""
        self._begun[ticket] = self.name_of(number), request, address

    def end(self, ticket: int, result: bytes | None) -> None:
        """Logs the request with its outcome. `result` is None if the outcome is unknown."""
        begun = self._begun.pop(ticket, None)
        if begun is not None:
            outcome = "unknown" if result is None else CODE_NAMES[split_results(result, 1)[0][0]]
            log.info(
                "event=operated who=%r request=%r outcome=%s%s", *begun[:2], outcome, address_suffix(begun[2])
            )

    def note(self, index: int, number: int, command: list[Any], result: bytes, address: str = "") -> None:
        """Logs the command of an operator or administrator in the entry at `index`: [op, argument, …].

        A command that changed nothing is not logged. Only the node that took it knows its `address`.
        """
        code, *about = split_results(result, 1)[0]
        operation, *arguments = command
        who = self.name_of(number)
        if code != OK:
            return
        if operation != CHANGE_USER:
            request = f"{WRITES[operation].name}({', '.join(map(repr, arguments))})"
            log.info(
                "event=operated who=%r index=%d request=%s outcome=ok%s",
                who,
                index,
                request,
                address_suffix(address),
            )
        elif about[-1]:
            what = " ".join(f"{name}={value!r}" for name, value in change_fields(arguments).items())
            log.info("event=user_changed who=%r index=%d %s%s", who, index, what, address_suffix(address))

    def note_refusals(self, results: bytes, count: int, caller: Caller, now: float) -> None:
        """Writes the first refusal among the results of a client. Its text names the user."""
        if texts := _refusals(results, count):
            self.denied_count += len(texts)
            who = caller.user if caller.is_acting else self.name_of(caller.key_number)
            line = "event=refused count=%d reason=%r who=%r%s"
            self._refusals.write(now, line, len(texts), texts[0], who, address_suffix(caller.address))


def _refusals(results: bytes, count: int) -> list[str]:
    """Returns the texts of the refusals. Looks only where results begin, and never through their values."""
    if count == 1:
        return [msgpack.unpackb(results)[1]] if results.startswith(_DENIED) else []
    if len(results) < count * _TINY_BYTES and _DENIED not in results:
        return []
    unpacker = msgpack.Unpacker(max_buffer_size=len(results))
    unpacker.feed(results)
    texts = []
    for _ in range(count):
        if results.startswith(_DENIED, unpacker.tell()):
            texts.append(unpacker.unpack()[1])
        else:
            unpacker.skip()
    return texts
