"""Makes machines from the source of a program, with this release of the library or an earlier one."""

import sys
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from tempfile import TemporaryDirectory

from raft.replicated.machine import ObjectMachine
from raft.state_machine import restore_all

HEAD = """
from collections import *
from dataclasses import *
from datetime import *
from enum import *
from typing import NamedTuple
from raft.replicated import Replicated, command, query

class Base(Replicated):
    def __init__(self): self.items = []
    @command
    def put(self, value): self.items.append(value)
"""


def _imported(source, names):
    """Imports a file with this source, which sees the `names`. Meanwhile, it is the module `a_program`."""
    with TemporaryDirectory() as folder:
        (path := Path(folder, "a_program.py")).write_text(source, encoding="utf-8")
        spec = spec_from_file_location(path.stem, path)
        module = sys.modules[path.stem] = module_from_spec(spec)
        vars(module).update({name: each for name, each in names.items() if not name.startswith("__")})
        try:
            spec.loader.exec_module(module)
        finally:
            del sys.modules[path.stem]
    return module


class Program:
    """Has the class `App` if the source defines one, and otherwise `Base`."""

    def __init__(self, source=""):
        start = "\nMACHINE = ObjectMachine(globals().get('App', Base)())"
        self.module = _imported(HEAD + source + start, {"ObjectMachine": ObjectMachine})
        self.machine = self.module.MACHINE

    def value(self, expression):
        return _imported(f"VALUE = {expression}", vars(self.module)).VALUE

    def call(self, expression):
        return self.machine.calls.encode("put", (self.value(expression),), {})

    def apply(self, *bodies):
        for body in bodies:
            self.machine.calls.outcome(*self.machine.apply(1, [body]))
        return self

    def put(self, expression):
        return self.apply(self.call(expression))

    def snapshot(self):
        return b"".join(self.machine.snapshot())

    def restore(self, data, step=1 << 20):
        restore_all(self.machine, (data[start : start + step] for start in range(0, len(data), step)))
        return self

    def fingerprint(self, *others):
        *_, last = self.machine.scan(self.machine.places.intersection(*(it.machine.places for it in others)))
        return last

    @property
    def items(self):
        return self.machine.state.items
