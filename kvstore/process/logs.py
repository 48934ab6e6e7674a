"""Formats the log lines of a node: as text with key=value pairs, or as JSON.

Knows the logging module and the journal, and nothing else of the system. Callers write messages as key=value
pairs; the JSON format splits them into fields again.
"""

from __future__ import annotations

import json
import logging
import os
import re
import select
import sys
import time
from typing import TextIO

from kvstore.process import journal

_PAIR = re.compile(r"(\w+)=(\"[^\"]*\"|\S+)")


class KeyValueFormatter(logging.Formatter):
    """`2026-01-31T12:00:00.123Z INFO n1 replication role=leader term=3`; times are UTC."""

    def __init__(self, node: str) -> None:
        super().__init__()
        self._node = node

    def format(self, record: logging.LogRecord) -> str:
        name = record.name.removeprefix("assent.")
        line = f"{_timestamp(record)} {record.levelname} {self._node} {name} {record.getMessage()}"
        if record.exc_info:
            line = f"{line}\n{self.formatException(record.exc_info)}"
        return line


class JsonFormatter(logging.Formatter):
    """One JSON object a line. Each key=value pair of the message is a field."""

    def __init__(self, node: str) -> None:
        super().__init__()
        self._node = node

    def format(self, record: logging.LogRecord) -> str:
        message = record.getMessage()
        fields: dict[str, str] = {key: value.strip('"') for key, value in _PAIR.findall(message)}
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
    except (OSError, ValueError, TypeError):  # it is closed, or is not a real file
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
    seconds = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(record.created))
    return f"{seconds}.{int(record.msecs):03d}Z"
