"""Formats the log lines of a node: as text with key=value pairs, or as JSON.

Knows the logging module and the journal, and nothing else of the system. Callers write messages as key=value
pairs; the JSON format splits them into fields again. Only a message's template makes fields: what stands for
`key=%s` or `key=%r` becomes one word or one quoted string, whatever it contains.
"""

import json
import logging
import os
import re
import select
import sys
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from typing import TextIO

from kvstore.process import journal

# The nodes of the Procfile have it, because honcho puts a time before each line. It is no setting.
UNTIMED_VARIABLE = "ASSENTD_UNTIMED_LOG"

_OUR_LOGGERS = ("assent", "actors", "raft", "kvstore")
_QUOTED = re.compile(r"""b?(?:'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*")""")  # as repr() writes it
_PAIR = re.compile(rf"(\w+)=({_QUOTED.pattern}(?!\S)|\S+)")
_CALL = re.compile(r"\w+\(.*\)")
_WORD = re.compile(r"""[^\s'"\\=]*""")
# Our own advice, which may be a command to copy. No text of a client may be put into these fields.
_ADVICE = (" remedy", " try")
_PLACEHOLDER = re.compile(r"%%|(?P<sign>=?)(?P<format>%[-+#0-9.]*[a-z])")


class KeyValueFormatter(logging.Formatter):
    """`2026-01-31T12:00:00.123Z INFO n1 replication role=leader term=3`; times are UTC."""

    def __init__(self, node: str) -> None:
        super().__init__()
        self._node = node
        self._has_time = UNTIMED_VARIABLE not in os.environ

    def format(self, record: logging.LogRecord) -> str:
        name = record.name.removeprefix("assent.")
        line = f"{record.levelname} {self._node} {name} {_message(record, _hidden)}"
        if self._has_time:
            line = f"{_timestamp(record)} {line}"
        if record.exc_info:  # indented, so that the text of an error cannot pass for a line of the log
            line = "\n  ".join([line, *self.formatException(record.exc_info).splitlines()])
        return line


class JsonFormatter(logging.Formatter):
    """One JSON object a line. Each key=value pair of the message is a field."""

    def __init__(self, node: str) -> None:
        super().__init__()
        self._node = node

    def format(self, record: logging.LogRecord) -> str:
        message = _message(record, str)
        pairs = _PAIR.findall(message) if _is_ours(record) else []
        fields: dict[str, str] = {key: _unquoted(value) for key, value in reversed(pairs)}
        fields.update(
            time=_timestamp(record),
            level=record.levelname,
            node=self._node,
            logger=record.name.removeprefix("assent."),
            message=message,
        )
        if record.exc_info:
            fields["exception"] = self.formatException(record.exc_info)
        return json.dumps(fields, sort_keys=True)


def _is_ours(record: logging.LogRecord) -> bool:
    return record.name.startswith(_OUR_LOGGERS) and not isinstance(record.args, Mapping)


def _message(record: logging.LogRecord, protect: Callable[[str], str]) -> str:
    """Returns the message in one line. `protect` is applied to each quoted string in an argument."""
    message = record.getMessage()  # raises if the arguments do not fit
    if not _is_ours(record):  # another library may have put a client's text anywhere
        return protect(repr(message)) if "=" in message or not message.isprintable() else message
    arguments = iter(record.args or ())

    def filled(place: re.Match[str]) -> str:
        if not place["format"]:
            return "%"
        argument = next(arguments)
        text = place["format"] % (argument,)
        if not place["sign"]:  # pairs that the caller has put together
            return _QUOTED.sub(lambda quoted: protect(quoted[0]), text)
        if protect is _hidden and _is_audited_call(record, place, text):
            return "=" + _QUOTED.sub(lambda quoted: protect(quoted[0]), text)
        if place.string.endswith(_ADVICE, 0, place.start()):
            return f"={str(argument)!r}"
        if _WORD.fullmatch(text) and text.isprintable():
            return f"={text}"
        is_repr = place["format"].endswith("r")
        if is_repr and not isinstance(argument, str | bytes):
            text = _QUOTED.sub(lambda quoted: protect(quoted[0]), text)
            return f"={text!r}" if " " in text else f"={text}"
        return f"={protect(text if is_repr and _QUOTED.fullmatch(text) else repr(text))}"

    if record.args:
        message = _PLACEHOLDER.sub(filled, str(record.msg))
    return "".join(each if each.isprintable() else repr(each)[1:-1] for each in message)


def _is_audited_call(record: logging.LogRecord, place: re.Match[str], text: str) -> bool:
    """The text format shows `request=name(…)` without quotes around it. repr() has quoted its arguments."""
    is_request = record.name == "assent.audit" and place.string.endswith(" request", 0, place.start())
    return is_request and _CALL.fullmatch(text) is not None


def _hidden(quoted: str) -> str:
    """grep and most readers of key=value would take an equals sign in a string for a field."""
    return quoted.replace("=", "\\x3d")


def _unquoted(value: str) -> str:
    if value.startswith("b") or not _QUOTED.fullmatch(value):
        return value
    try:
        return value[1:-1].encode("latin-1", "backslashreplace").decode("unicode_escape")
    except UnicodeDecodeError:
        return value


class NonBlockingHandler(logging.StreamHandler[TextIO]):
    """Writes to standard error, and drops lines while nobody reads them.

    A node has one thread. If it waited for a stalled reader, or for a terminal after Ctrl-S, it
    would serve nobody and be taken for dead.
    """

    def __init__(self) -> None:
        super().__init__()
        self._dropped = 0
        self._is_journal = journal.reads_standard_error()

    def format(self, record: logging.LogRecord) -> str:
        text = super().format(record)
        return journal.marked(text, _priority(record.levelno)) if self._is_journal else text

    def emit(self, record: logging.LogRecord) -> None:
        if not _has_room(self.stream):
            self._dropped += 1
            return
        dropped, self._dropped = self._dropped, 0
        if dropped:
            fields = {
                "name": "assent.log",
                "levelname": "WARNING",
                "levelno": logging.WARNING,
                "msg": f"event=lines_dropped count={dropped}",
            }
            super().emit(logging.makeLogRecord(fields))
        super().emit(record)


def give_up_unread_errors() -> None:
    """Closes standard error if nobody reads it, so that the last message cannot delay the exit."""
    if not _has_room(sys.stderr):
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stderr.fileno())


def _has_room(stream: TextIO) -> bool:
    """Tells whether at least one line can be written without blocking."""
    try:
        poll = select.poll()
        poll.register(stream, select.POLLOUT)
        return bool(poll.poll(0))
    except OSError, ValueError, TypeError:  # it is closed, or is not a real file
        return True


def configure(node: str, level: str, format_name: str) -> None:
    """Sends all log lines of this process to standard error. `format_name` is text or json."""
    handler = NonBlockingHandler()
    handler.setFormatter(JsonFormatter(node) if format_name == "json" else KeyValueFormatter(node))
    logging.basicConfig(level=level.upper(), handlers=[handler], force=True)


def _priority(level: int) -> int:
    if level >= logging.ERROR:
        return journal.ERROR
    if level >= logging.WARNING:
        return journal.WARNING
    return journal.INFO if level >= logging.INFO else journal.DEBUG


def _timestamp(record: logging.LogRecord) -> str:
    return datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds")[:-6] + "Z"
