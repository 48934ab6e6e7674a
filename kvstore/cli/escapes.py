"""Makes what users have stored harmless to show: a terminal would obey its control characters. Pure.

Escapes are written as in Python: `\\n`, `\\x1b`, `\\u202e`. A byte that is not UTF-8 is written like `\\xff`.
"""

import re

# Besides the controls of ASCII: those of Latin-1, marks that turn text around, characters that show nothing,
# and surrogates, which stand for bytes. Joiners stay, since scripts and emoji need them.
_BEYOND_ASCII = r"\x7f-\x9f\u061c\u200b\u200e\u200f\u2028-\u202e\u2060-\u206f\ufeff"
_IN_A_LINE = rf"[\x00-\x1f{_BEYOND_ASCII}\ud800-\udfff]"
_IN_LINES = rf"(?![\t\n]|\r\n){_IN_A_LINE}"


def in_one_line(data: bytes | str) -> str:
    """For a name or value among others, where a newline or tab would forge a row or column."""
    text = _text(data)
    return text if text.isprintable() else re.sub(_IN_A_LINE, _escape, text)


def in_lines(data: bytes | str) -> str:
    """For a value or file that is shown alone. It keeps its tabs and ends of lines."""
    return re.sub(_IN_LINES, _escape, _text(data))


def in_json(document: str) -> str:
    """Uses the escapes of JSON, so that the document keeps its meaning."""
    return re.sub(f"[{_BEYOND_ASCII}]", lambda found: f"\\u{ord(found[0]):04x}", document)


def _text(data: bytes | str) -> str:
    return data if isinstance(data, str) else data.decode("utf-8", "surrogateescape")


def _escape(found: re.Match[str]) -> str:
    code = ord(found[0])
    if 0xDC80 <= code <= 0xDCFF:
        return f"\\x{code - 0xDC00:02x}"
    return f"\\u{code:04x}" if code >= 0x80 else ascii(found[0])[1:-1]
