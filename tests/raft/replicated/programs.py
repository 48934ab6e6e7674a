"""Makes machines from the source of a program, with this release of the library or an earlier one."""

import sys
from types import ModuleType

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


class Program:
    """Has the class `App` if the source defines one, and otherwise `Base`."""

    def __init__(self, source=""):
        module = sys.modules["a_program"] = ModuleType("a_program")
        self.names = vars(module)
        try:
            exec(HEAD + source, self.names)
            self.machine = ObjectMachine(self.names.get("App", module.Base)())
        finally:
            del sys.modules["a_program"]

    def value(self, expression):
        return eval(expression, self.names)  # noqa: S307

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
