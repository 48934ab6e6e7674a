"""Turns the bytes of a file into text, and refuses what only looks like plain text. Pure."""

import json

from kvstore.base.lookalikes import problem_of, why_no_settings
from kvstore.errors import TreeError

_END_OF_DOS_FILE = "\x1a"


def decode(data: bytes, file: str) -> str:
    """Decodes a file in UTF-8, UTF-16 or UTF-32. Turns all line endings into newlines.

    Raises TreeError.
    """
    try:
        text = data.decode(json.detect_encoding(data))
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        where = f"at byte {error.start}, in line {line}"
        raise TreeError(file, f"not {error.encoding.upper()} {where}: save it as UTF-8") from None
    if "\0" in text:
        raise TreeError(file, "it has zero bytes, so it is no text, or damaged: save it as UTF-8")
    text = text.replace("\r\n", "\n").replace("\r", "\n").lstrip("\ufeff").removesuffix(_END_OF_DOS_FILE)
    if "\n\ufeff" in text:
        line = text.count("\n", 0, text.index("\n\ufeff")) + 2
        raise TreeError(
            file, f"line {line} begins with a byte order mark, as after joining two files: remove it"
        )
    if problem := why_no_settings(text):
        raise TreeError(file, problem)
    return text


def check_plain(text: str, where: str) -> None:
    """Raises TreeError if the text has such characters at its ends."""
    if problem := problem_of(text):
        raise TreeError(where, problem)
