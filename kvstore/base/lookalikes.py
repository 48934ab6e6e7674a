"""Finds characters that only look like plain ones, and files that only look like settings.

Web pages and word processors put such characters in. No format takes a no-break space for a space, or “ for a
quote: they would become part of a name or value. Text in plain quotes may have them. Pure.
"""

import re

_SPACE = "[\x1c-\x1f\x85\xa0\u1680\u2000-\u200f\u2028-\u202f\u205f-\u206f\u3000\ufeff]"
_OUTER_SPACE = re.compile(f"^{_SPACE}|{_SPACE}$")
_ANYWHERE = re.compile(f"{_SPACE}|[“”„‘’‚]")
_IN_CURLY_QUOTES = re.compile("[“”„‘’‚].*[“”‘’]", re.DOTALL)


def problem_of(text: str) -> str | None:
    """Returns what is wrong with an unquoted name or value, or None."""
    ends = text[:1] + text[-2:]  # a search of the whole text would try each position
    if ends.isalnum():
        return None
    if found := _OUTER_SPACE.search(ends):
        return f"a name or value begins or ends with the character U+{ord(found[0]):04X}: remove it"
    if _IN_CURLY_QUOTES.fullmatch(text):
        return f"are {text[0]} and {text[-1]} meant as quotes? Then write plain ones"
    return None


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


# Some formats would take these for names and values.
_NO_SETTINGS = (
    (re.compile(r"\s*<[!?a-zA-Z]"), "it is a web page or XML, such as the error message of a server"),
    (re.compile(r"\s*\{\\rtf"), "it is rich text: save it as plain text"),
    (re.compile(r"\s*(?:```|~~~)"), "it begins with a code fence: remove the first and the last line"),
)


def why_no_settings(text: str) -> str:
    """Returns why a text is not a settings file, judging by its beginning. Empty if it may be one."""
    return next((problem for beginning, problem in _NO_SETTINGS if beginning.match(text)), "")
