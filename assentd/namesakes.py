"""Lets a project have its own `actors` or `raft`, although Assent installs packages of these names.

If the project has such a package (a namesake), the name refers to the project's package. Assent's two
packages are then loaded as `kvstore._actors` and `kvstore._raft`, and the import statements of Assent's own
files are redirected there. Without a namesake, nothing here has any effect. Each program loads this file, so
it imports little.
"""

import builtins
import os
import sys
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
lazy from collections.abc import Sequence
lazy from importlib.util import module_from_spec, spec_from_file_location
lazy from types import ModuleType
lazy from typing import Any

_SHARED_NAMES = ("actors", "raft")
_PRIVATE = "kvstore._"


def avoid_namesakes(kvstore_file: str) -> None:
    """Installs the import redirection if a namesake exists.

    `kvstore` calls this before loading its modules.
    """
    home = os.path.dirname(os.path.dirname(kvstore_file))
    # A frozen or zipped program has no such files, and its names were resolved when it was built.
    if os.path.isfile(os.path.join(home, "raft", "__init__.py")) and any(map(_is_taken, _SHARED_NAMES)):
        sys.meta_path.insert(0, _Finder(home))


def give_way(name: str) -> None:
    """Replaces Assent's package `name` in `sys.modules` by the project's package of that name, if any.

    `actors` and `raft` call this once they are loaded. Python finds Assent's packages first if the project's
    is a folder without `__init__.py`, or is installed as editable.
    """
    # A package that is frozen, zipped or copied into a project would take itself for a namesake.
    is_installed = name in _SHARED_NAMES and _is_assents(sys.modules[name].__spec__)
    spec = _namesake(name) if is_installed else None
    if spec is None:
        return

    for loaded in [each for each in list(sys.modules) if each.startswith(f"{name}.")]:
        del sys.modules[loaded]
    module = sys.modules[name] = module_from_spec(spec)
    if spec.loader is not None:
        spec.loader.exec_module(module)


def _is_taken(name: str) -> bool:
    if name in sys.modules:
        return not _is_assents(getattr(sys.modules[name], "__spec__", None))
    return _namesake(name) is not None


def _namesake(name: str) -> ModuleSpec | None:
    """What `import name` would find if Assent were not installed."""
    path = [folder for folder in sys.path if isinstance(folder, str) and not _has_assent(folder)]
    for finder in sys.meta_path:
        find = getattr(finder, "find_spec", None)
        spec: ModuleSpec | None = find and find(name, path if finder is PathFinder else None)
        if spec is not None and not _is_assents(spec) and _has_code(spec):
            return spec
    return None


def _is_assents(spec: ModuleSpec | None) -> bool:
    folders = spec.submodule_search_locations if spec is not None else None
    return any(_has_assent(os.path.dirname(folder)) for folder in folders or ())


def _has_assent(folder: str) -> bool:
    """Whether `folder` contains Assent, in any release: a clone may be on the path beside an installation."""
    return os.path.isdir(os.path.join(folder, "kvstore", "state_machine"))


def _has_code(spec: ModuleSpec) -> bool:
    """Whether the package has Python code. Python takes any folder for a package, even a Raft data folder."""
    if spec.origin is not None:
        return True
    walks = map(os.walk, spec.submodule_search_locations or ())
    return any(file.endswith(".py") for walk in walks for _, _, files in walk for file in files)


class _Finder:
    """Finds the modules below `kvstore`, with the two packages that lie beside it in `home`."""

    def __init__(self, home: str) -> None:
        self._home = home

    def find_spec(self, name: str, path: Sequence[str] | None, target: object = None) -> ModuleSpec | None:
        if not name.startswith("kvstore."):
            return None

        if (package := name.removeprefix(_PRIVATE)) in _SHARED_NAMES:
            spec = spec_from_file_location(name, os.path.join(self._home, package, "__init__.py"))
        else:
            spec = PathFinder.find_spec(name, path)
        if spec is not None and isinstance(spec.loader, SourceFileLoader):
            spec.loader = _Loader(name, spec.loader.path)
        return spec


class _Loader(SourceFileLoader):
    """Gives a module its own `__import__`, which also redirects the imports that its functions make later."""

    def exec_module(self, module: ModuleType) -> None:
        vars(module)["__builtins__"] = vars(builtins) | {"__import__": _import}
        super().exec_module(module)


def _import(name: str, globals: Any = None, locals: Any = None, fromlist: Any = (), level: int = 0) -> Any:
    package = name.partition(".")[0]
    if level or package not in _SHARED_NAMES:
        return builtins.__import__(name, globals, locals, fromlist, level)
    module = builtins.__import__(_PRIVATE + name, globals, locals, fromlist)
    return module if fromlist else sys.modules[_PRIVATE + package]
