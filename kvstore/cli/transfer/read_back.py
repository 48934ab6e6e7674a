"""Reads an export as `import` would, and names what would not come back. Knows the formats, and no store."""

from collections.abc import Iterator

from kvstore.cli.formats import registry
from kvstore.cli.formats.dumps import DUMPS, items_of_dump
from kvstore.cli.formats.own import own_dump
from kvstore.cli.formats.text import decode
from kvstore.cli.formats.tree import Item, flatten
from kvstore.errors import TreeError
from kvstore.system.this_system import text_of
lazy from kvstore.cli.formats.flat import ini_options


def notes_on_export(
    data: bytes, format_name: str, prefix: str, stored: list[Item], quotes: str
) -> Iterator[str]:
    """Yields a line for each stored key that an import of `data` would not give back byte for byte.

    The lines show no values, which may be secrets.
    """
    try:
        back, with_types = _read(
            data, "json" if format_name in DUMPS else format_name, prefix, stored, quotes
        )
    except TreeError as error:
        yield f"`assent import` would refuse this file: {error}"
        return
    for key, value in stored:
        if key not in back:
            yield f"{text_of(key)}: an import of this file would not give back a key of this name"
        elif back[key] != value:
            remedy = ", unless it has --keep-types" if with_types.get(key) == value else ""
            yield f"{text_of(key)}: an import of this file would change the value{remedy}"


def _read(
    data: bytes, format_name: str, prefix: str, stored: list[Item], quotes: str
) -> tuple[dict[bytes, bytes], dict[bytes, bytes]]:
    """Returns the keys of an import, and, where it matters, those of an import with --keep-types."""
    options = ini_options(quotes) if format_name == "ini" else {}
    tree = registry.parse(decode(data, "the file"), format_name, **options)
    if tree == {} and format_name == "toml":
        return {}, {}
    if format_name in ("json", "yaml"):  # a tree may look like a dump by chance, too
        if (own := own_dump(tree, prefix)) is not None:
            return dict(own.items), {}
        if (dump := items_of_dump(tree, prefix)) is not None:
            return dict(dump[1]), {}
    has_quotes = any(value.startswith(b'"') for _key, value in stored)
    return dict(flatten(tree, prefix)), dict(flatten(tree, prefix, keep_types=True) if has_quotes else ())
