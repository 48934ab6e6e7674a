"""Finds a task by its name. The name comes from the store, so it must not make a program run other code.

May know: Django's apps and settings, and imports.
"""

import sys
from collections.abc import Sequence
from dataclasses import fields
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from site import getsitepackages, getusersitepackages
from typing import NoReturn

from django.apps import apps
from django.conf import settings
from django.tasks import Task


def find_task(path: str, packages: Sequence[str]) -> Task:
    """Raises ImportError, or whatever the task's module raises."""
    module, _, name = path.rpartition(".")
    if module not in sys.modules and not _may_import(module, packages):
        remedy = "Add it to INSTALLED_APPS, or to the option `packages`"
        raise ImportError(f"{module!r} belongs neither to the project nor to an installed app. {remedy}")
    import_module(module)  # also if it is loaded: this waits for another thread that still imports it
    if (task := loaded_task(path)) is None:
        raise ImportError(f"the module {module!r} has no task {name!r}")
    return task


def loaded_task(path: str) -> Task | None:
    """Imports nothing, not even through a module's `__getattr__` or a lazy import."""
    module, _, name = path.rpartition(".")
    found = getattr(sys.modules.get(module), "__dict__", {}).get(name)
    return found if issubclass(type(found), Task) else None


def stand_in(path: str) -> Task:
    """Returns a task for the result of one that this program does not have."""

    def missing(*_: object, **__: object) -> NoReturn:
        raise ImportError(f"this program has no task {path!r}")

    missing.__module__, _, missing.__qualname__ = path.rpartition(".")
    missing.__name__ = missing.__qualname__
    task = object.__new__(Task)  # which would be validated otherwise
    for each in fields(Task):
        object.__setattr__(task, each.name, missing if each.name == "func" else each.default)
    return task


def _may_import(module: str, packages: Sequence[str]) -> bool:
    parts = module.split(".")
    if "__main__" in parts or not all(map(str.isidentifier, parts)):
        return False
    named = (*packages, *(app.name for app in apps.get_app_configs()))
    return any(f"{module}.".startswith(f"{each}.") for each in named) or _is_of_project(parts[0])


def _is_of_project(top: str) -> bool:
    """The project is the package of the settings, and the packages and `tasks.py` beside it."""
    own = (settings.SETTINGS_MODULE or "").partition(".")[0]
    if not own or top == own:
        return top == own
    if (spec := find_spec(top)) is None or not (spec.submodule_search_locations or top == "tasks"):
        return False  # a script, which may act when it is imported
    installed = map(Path, [*getsitepackages(), getusersitepackages()])
    return (root := _folder_above(own)) == _folder_above(top) and root not in installed


def _folder_above(top: str) -> Path:
    spec = find_spec(top)
    assert spec is not None, top
    return Path(next(iter(spec.submodule_search_locations or [spec.origin or ""]))).parent
