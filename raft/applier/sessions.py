"""Deduplicates forwarded commands, and keeps them in their sender's order (dissertation 6.3).

Pure. A session is one run of one replica. The session table is derived from the log alone, and is stored at
the start of each snapshot.
"""

import struct
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

import msgpack

from raft.core.entries import Index
from raft.core.errors import Outdated
from raft.envelope import BARE, FORMAT, HEAD, MARK
from raft.state_machine import Restorer

MAX_SESSIONS: Final = 128  # part of the format: it decides which commands are applied
# The most bytes of answers that a session keeps. They are needed only by a sender that installs a snapshot
# instead of applying its own commands, and so cannot compute their answers.
MAX_ANSWER_BYTES: Final = 1 << 20
ANSWER_OVERHEAD_BYTES: Final = 64
_SNAPSHOT_HEAD: Final = struct.Struct(">8sBI")  # mark, format, size of the sessions


@dataclass(slots=True)
class Session:
    name: bytes
    used_index: Index
    last: int = 0
    answers: deque[tuple[int, bytes]] = field(default_factory=deque)
    answer_bytes: int = 0

    def keep(self, number: int, answer: bytes, oldest: int) -> None:
        """Stores an answer, and drops those numbered below `oldest`, which the sender no longer awaits."""
        answers = self.answers
        answers.append((number, answer))
        self.answer_bytes += len(answer) + ANSWER_OVERHEAD_BYTES
        while answers:
            first, kept = answers[0]
            if first >= oldest and self.answer_bytes <= MAX_ANSWER_BYTES:
                break
            answers.popleft()
            self.answer_bytes -= len(kept) + ANSWER_OVERHEAD_BYTES


class Sessions:
    """The table of sessions. Owned by one applier, whose machine has the command version `version`."""

    def __init__(self, version: int) -> None:
        self.version = version
        self.by_id: dict[Index, Session] = {}
        # By log index, the commands that unwrap() has accepted and that are not applied yet: their session,
        # their number, and the oldest number whose answer the sender still awaits.
        self.senders: dict[Index, tuple[Session, int, int]] = {}
        self._seen_version = 0

    def id_of(self, name: bytes) -> Index:
        return next((index for index, each in self.by_id.items() if each.name == name), 0)

    def unwrap(self, index: Index, body: bytes | None) -> bytes | None:
        """Strips the session header from an entry, and returns the command for the machine.

        Returns None if there is nothing to apply, as for a duplicate. Raises Outdated.
        """
        if body is None or not body.startswith(MARK) or len(body) < HEAD.size:
            return body
        _, form, version, session_id, number, before, oldest = HEAD.unpack_from(body)
        if form != FORMAT or version > self._seen_version:
            self._check(form, version)
            self._seen_version = version
        if not session_id:
            if number == BARE:
                return body[HEAD.size :]
            self._open(index, body[HEAD.size :])
            return None
        session = self.by_id.get(session_id)
        if session is None or not before <= session.last < number:
            return None  # an unknown session, a duplicate, or too early (the sender will repeat it)
        session.last, session.used_index = number, index
        self.senders[index] = session, number, oldest
        return body[HEAD.size :]

    def _open(self, index: Index, name: bytes) -> None:
        if not self.id_of(name):
            self.by_id[index] = Session(name, index)
            if len(self.by_id) > MAX_SESSIONS:
                del self.by_id[min(self.by_id, key=lambda each: self.by_id[each].used_index)]

    def _check(self, form: int, version: int = 0) -> None:
        if form != FORMAT:
            raise Outdated(f"the format {form} of a later release of Assent")
        if version > self.version:
            raise Outdated(f"command_version {version}, since its machine has {self.version}")

    def encode(self) -> bytes:
        """Returns the session table for the start of a snapshot, or b"" if no command has had a header."""
        if not (self.by_id or self._seen_version):
            return b""
        rows = [(key, it.name, it.used_index, it.last, list(it.answers)) for key, it in self.by_id.items()]
        content: bytes = msgpack.packb((self._seen_version, rows))
        return _SNAPSHOT_HEAD.pack(MARK, FORMAT, len(content)) + content

    def decode(self, form: int, content: bytes) -> None:
        self._check(form)
        self._seen_version, rows = msgpack.unpackb(content)
        self._check(form, self._seen_version)
        for key, name, used_index, last, answers in rows:
            session = self.by_id[key] = Session(name, used_index, last)
            for number, answer in answers:
                session.keep(number, answer, 0)


class SessionRestorer:
    """Reads the session table at the start of a snapshot, and feeds the rest to the machine's restorer."""

    def __init__(self, machine: Restorer | None, version: int, on_end: Callable[[Sessions], None]) -> None:
        self._machine = machine
        self._sessions = Sessions(version)
        self._on_end = on_end
        self._head: bytearray | None = bytearray()  # buffers the session table; None once past it

    def feed(self, data: bytes) -> None:
        if (head := self._head) is not None:
            head += data
            end = 0
            if MARK.startswith(head[: len(MARK)]):
                if len(head) < _SNAPSHOT_HEAD.size:
                    return
                _, form, size = _SNAPSHOT_HEAD.unpack_from(head)
                if len(head) < (end := _SNAPSHOT_HEAD.size + size):
                    return
                self._sessions.decode(form, bytes(head[_SNAPSHOT_HEAD.size : end]))
            data, self._head = bytes(head[end:]), None
        if data and self._machine is not None:
            self._machine.feed(data)

    def finish(self) -> None:
        if self._machine is not None:
            if self._head:  # a very short snapshot that only looked like the start of a session table
                self._machine.feed(bytes(self._head))
            self._machine.finish()
        self._on_end(self._sessions)
