"""The formats of files that import reads and export writes, and how a file's format and encoding are found.

Each format has a module that turns text into a tree and a tree into text. They are imported when they are
needed. Ambiguous or invalid input raises a TreeError that names the place and the cause.
"""

from __future__ import annotations

import codecs
import re
from pathlib import Path
from types import ModuleType

from kvstore.cli.tree_to_keys import Tree
from kvstore.errors import TreeError

FORMATS = ("json", "toml", "yaml", "env", "properties", "ini")
TYPED_FORMATS = ("json", "toml", "yaml")  # in the others, every value is a text
# The options of `import` that say how to read a file, and the format that each is for.
FORMAT_OF_OPTION = {"document": "yaml", "expand": "env", "multiline": "ini"}
_SUFFIXES = {f".{name}": name for name in FORMATS} | {".yml": "yaml", ".jsonc": "json", ".json5": "json"}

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


def parse(text: str, format_name: str, **options: object) -> Tree:
    """The tree in a file's text. `options` are those of FORMAT_OF_OPTION. Raises TreeError."""
    tree: Tree = _module_of(format_name).parse(text, format_name, **options)
    return tree


def dump(tree: Tree, format_name: str) -> bytes:
    """The tree as a file. Raises TreeError for what the format cannot express."""
    data: bytes = _module_of(format_name).dump(tree, format_name)
    if _why_no_settings(data.decode()):
        return b"# settings\n" + data  # the first name looks like something else
    return data


def _module_of(format_name: str) -> ModuleType:
    if format_name in ("json", "toml"):
        from kvstore.cli import json_toml_files

        return json_toml_files
    if format_name == "yaml":
        from kvstore.cli import yaml_files

        return yaml_files
    from kvstore.cli import env_and_ini_files

    return env_and_ini_files


def format_of(file: str) -> str | None:
    """The format that a file's name implies, as in `a.yml`, `.env` and `.env.production`."""
    name = Path(file).name.lower()
    if name == ".env" or name.startswith(".env."):
        return "env"
    return _SUFFIXES.get(Path(name).suffix)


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
    if problem := _why_no_settings(text):
        raise TreeError(file, problem)
    return text


def _why_no_settings(text: str) -> str:
    """Returns why a text is not a settings file, judging by its beginning. Empty if it may be one."""
    return next((problem for beginning, problem in _NO_SETTINGS if beginning.match(text)), "")
