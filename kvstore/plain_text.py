"""Turns the bytes of a file into text, and refuses characters that only look like plain ones.

Web pages and word processors put those in. No format takes a no-break space for a space, or “ for a quote:
they would become part of a name or value. Text in plain quotes may have them. Pure.
"""

from __future__ import annotations

import codecs
import re

from kvstore.errors import TreeError

_SPACE = "[\x1c-\x1f\x85\xa0\u1680\u2000-\u200f\u2028-\u202f\u205f-\u206f\u3000\ufeff]"
_OUTER_SPACE = re.compile(f"^{_SPACE}|{_SPACE}$")
_ANYWHERE = re.compile(f"{_SPACE}|[“”„‘’‚]")
_IN_CURLY_QUOTES = re.compile("[“”„‘’‚].*[“”‘’]", re.DOTALL)


def problem_of(text: str) -> str | None:
    """Returns what is wrong with an unquoted name or value, or None."""
    if found := _OUTER_SPACE.search(text):
        return f"a name or value begins or ends with the character U+{ord(found[0]):04X}: remove it"
    if _IN_CURLY_QUOTES.fullmatch(text):
        return f"are {text[0]} and {text[-1]} meant as quotes? Then write plain ones"
    return None


def check_plain(text: str, where: str) -> None:
    """Raises TreeError if the text has such characters at its ends."""
    if problem := problem_of(text):
        raise TreeError(where, problem)


def hint(text: str, error: Exception) -> str:
    """Returns a hint to add to a parser's message, if the line that it names has such a character."""
    numbers = [int(number) for number in re.findall(r"line (\d+)", str(error))]
    line = "".join(text.split("\n")[numbers[-1] - 1 : numbers[-1]]) if numbers else ""
    return question(line)


def question(text: str, where: str = "") -> str:
    """Returns a sentence to add to a message, if the text has such a character."""
    if found := _ANYWHERE.search(text):
        return f". Is the character U+{ord(found[0]):04X}{where} meant as a plain space or quote?"
    return ""


# The longer marks come first: UTF-32 begins like UTF-16.
_MARKS = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32-le"),
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
_END_OF_DOS_FILE = "\x1a"
# Some formats would take these for names and values.
_NO_SETTINGS = (
    (re.compile(r"\s*<[!?a-zA-Z]"), "it is a web page or XML, such as the error message of a server"),
    (re.compile(r"\s*\{\\rtf"), "it is rich text: save it as plain text"),
    (re.compile(r"\s*(?:```|~~~)"), "it begins with a code fence: remove the first and the last line"),
)


def decode(data: bytes, file: str) -> str:
    """Decodes a file by its byte order mark, or else as UTF-8. Turns all line endings into newlines.

    Raises TreeError.
    """
    mark, encoding = next((each for each in _MARKS if data.startswith(each[0])), (b"", "utf-8"))
    try:
        text = data[len(mark) :].decode(encoding)
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, len(mark) + error.start) + 1
        where = f"at byte {error.start}, in line {line}"
        raise TreeError(file, f"not {encoding.upper()} {where}: save it as UTF-8") from None
    if "\0" in text:
        raise TreeError(file, "it has zero bytes, as UTF-16 without a byte order mark does: save it as UTF-8")
    text = text.replace("\r\n", "\n").replace("\r", "\n").lstrip("\ufeff").removesuffix(_END_OF_DOS_FILE)
    if "\n\ufeff" in text:
        line = text.count("\n", 0, text.index("\n\ufeff")) + 2
        raise TreeError(
            file, f"line {line} begins with a byte order mark, as after joining two files: remove it"
        )
    if problem := why_no_settings(text):
        raise TreeError(file, problem)
    return text


def why_no_settings(text: str) -> str:
    """Returns why a text is not a settings file, judging by its beginning. Empty if it may be one."""
    return next((problem for beginning, problem in _NO_SETTINGS if beginning.match(text)), "")
