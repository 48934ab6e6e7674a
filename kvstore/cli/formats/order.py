"""Finds the tables of a file whose meaning may depend on their order, which keys do not have. Pure.

Many programs take the first rule that matches. If `/**` is sorted before `/reports/**`, it hides that rule.
"""

import fnmatch
import re
from typing import Any, Final

from kvstore.cli.formats.tree import Tree, segment_of
from kvstore.errors import TreeError

# In these tables of tsconfig.json and package.json, the longest match decides.
_UNORDERED: Final = (("compilerOptions", "paths"), ("exports",), ("imports",), ("typesVersions",))
# Of these, wherever they stand, all rules that match hold.
_CUMULATIVE: Final = re.compile(r"lint-staged|(?:extend-)?per-file-ignores|\w+\.(?:watcherE|e)xclude")
_OF_MYPY: Final = re.compile(r"mypy-[\w.]+\*")  # the longer name wins
_MAX_RULES: Final = 1000  # a larger table is data, which nobody has put in order


def check_order(tree: Tree) -> None:
    """Raises TreeError if sorting would swap two patterns of which one covers the other."""
    pending: list[tuple[tuple[str, ...], Any]] = [((), tree)]
    while pending:
        path, node = pending.pop()
        if (
            not isinstance(node, (dict, list))
            or path in _UNORDERED
            or (path and _CUMULATIVE.fullmatch(path[-1]))
        ):
            continue
        if isinstance(node, dict) and (pair := _swapped(node)):
            raise TreeError(
                "/".join(path) or "the top table",
                f"keys are sorted, so {pair[0]!r} would lose its order before {pair[1]!r}, and one covers "
                "the other. If the order does not matter, use --any-order. If it does, make the rules a "
                "list, or store the file whole with `assent put KEY - < FILE`",
            )
        children = node.items() if isinstance(node, dict) else enumerate(node)
        pending += (((*path, str(name)), each) for name, each in children if isinstance(each, (dict, list)))


def _swapped(table: dict[str, Any]) -> tuple[str, str] | None:
    """A plain name beside a pattern is usually looked up first, so it counts only if it is a URL's path."""
    globs = {name: _as_glob(name) for name in table if "*" in name or name.startswith(("/", "^"))}
    if not 1 < len(globs) <= _MAX_RULES:
        return None
    places = {name: place for place, name in enumerate(globs)}
    keys = {name: segment_of(name) for name in globs}
    for wide in (name for name in globs if "*" in name and not _OF_MYPY.fullmatch(name)):
        covers = re.compile(fnmatch.translate(re.sub(r"[\[?]", r"[\g<0>]", globs[wide]))).match
        for name, glob in globs.items():
            is_swapped = (places[name] < places[wide]) != (keys[name] < keys[wide])
            if is_swapped and covers(glob) and table[name] != table[wide]:
                return (name, wide) if places[name] < places[wide] else (wide, name)
    return None


def _as_glob(name: str) -> str:
    """Takes a regular expression's `.*` for the wildcard, too."""
    if not name.startswith(("^", "/", ".*")):
        return name
    return name.removeprefix("^").removesuffix("$").replace(".*", "*")
