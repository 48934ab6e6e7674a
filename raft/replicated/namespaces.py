"""The names of a module, among which a replicated class finds the types that it stores.

Under PYTHON_LAZY_IMPORTS=all, a module has placeholders for what it imports. Replicas must know the same
types with and without that variable. So those imports are resolved that lack the word `lazy`, and no others,
which may be of optional packages.
"""

import sys
from contextlib import suppress
from types import ModuleType
from typing import Any
lazy import ast
lazy import inspect


def names_of(module: ModuleType | None) -> list[tuple[str, Any]]:
    if module is None:
        return []
    if sys.get_lazy_imports() == "all":
        with suppress(OSError, TypeError):  # it has no source
            for node in ast.walk(ast.parse(inspect.getsource(module))):
                for name in node.names if isinstance(node, ast.ImportFrom) and not node.is_lazy else ():
                    with suppress(ImportError):  # the program will meet it where it uses the name
                        getattr(module, name.asname or name.name, None)
    return list(vars(module).items())
