"""Chooses among the documents of one file, as YAML and Spring's properties have them. Pure."""

from kvstore.cli.formats.tree import WHOLE_FILE
from kvstore.errors import TreeError

_MAX_LINES_NAMED = 10


def chosen[Content](by_line: list[tuple[int, Content]], document: int | str | None) -> list[Content]:
    """Takes each document with its first line, and the option --document. Raises TreeError."""
    count = len(by_line)
    if isinstance(document, int):
        if document > count:
            raise TreeError(WHOLE_FILE, f"it has no document {document}: the last one is {count}")
        return [by_line[document - 1][1]]
    if document is None and count > 1:
        lines = ", ".join(str(line) for line, _ in by_line[:_MAX_LINES_NAMED])
        more = ", …" if count > _MAX_LINES_NAMED else ""
        raise TreeError(
            WHOLE_FILE,
            f"it has {count} documents, which begin in lines {lines}{more}. Choose one with "
            f"--document 1 to {count}, or store them as a list with --document all",
        )
    return [content for _, content in by_line]
