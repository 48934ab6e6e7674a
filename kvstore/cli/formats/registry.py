"""The formats of files that import reads and export writes, and how a file's format is found.

Each format has a module that turns text into a tree and a tree into text. They are imported when they are
needed. Ambiguous or invalid input raises a TreeError that names the place and the cause.
"""

from pathlib import Path
from types import ModuleType

from kvstore.base.lookalikes import why_no_settings
from kvstore.cli.formats.tree import Tree
lazy from kvstore.cli.formats import flat, json_toml, yaml

FORMATS = ("json", "toml", "yaml", "env", "properties", "ini")
TYPED_FORMATS = ("json", "toml", "yaml")  # in the others, every value is a text
# The options of `import` that say how to read a file, and the formats that each is for.
FORMATS_OF_OPTION = {
    "document": ("yaml", "properties"),
    "expand": ("env",),
    "multiline": ("ini",),
    "quotes": ("ini",),
    "comments": ("env", "ini"),
}
_SUFFIXES = {f".{name}": name for name in FORMATS} | {".yml": "yaml", ".jsonc": "json", ".json5": "json"}


def parse(text: str, format_name: str, **options: object) -> Tree:
    """The tree in a file's text. `options` are those of FORMATS_OF_OPTION. Raises TreeError."""
    tree: Tree = _module_of(format_name).parse(text, format_name, **options)
    return tree


def dump(tree: Tree, format_name: str, **options: str) -> bytes:
    """The tree as a file. INI takes `quotes`. Raises TreeError for what the format cannot express."""
    data: bytes = _module_of(format_name).dump(tree, format_name, **options)
    if why_no_settings(data.decode()):
        return b"# settings\n" + data  # the first name looks like something else
    return data


def _module_of(format_name: str) -> ModuleType:
    if format_name in ("json", "toml"):
        return json_toml
    if format_name == "yaml":
        return yaml

    return flat


def format_of(file: str) -> str | None:
    """The format that a file's name implies, as in `a.yml`, `.env` and `.env.production`."""
    name = Path(file).name.lower()
    if name == ".env" or name.startswith(".env."):
        return "env"
    return _SUFFIXES.get(Path(name).suffix)
