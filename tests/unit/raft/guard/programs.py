"""Draws a class, and edits it as people do. `Model` does the same without a class."""

import sys
from dataclasses import dataclass, replace
from importlib.util import module_from_spec, spec_from_file_location

SOURCE = """
from dataclasses import dataclass, field
from raft import Replicated, command, query
{blank_lines}
@dataclass(frozen={frozen})
class {item}:
    name: str
    count: int
    {field}

Item = {item}

class Shop(Replicated):
    def __init__(self):
        self.items, self.tags = {container}(), set()
        {attribute}

    @command
    def put(self, item{argument}):
        if item.count > {limit}:
            raise ValueError({message!r} + repr(object()))
        item = Item(item.name, item.count * {factor})
        {store}
        return {result}

    @command
    def tag(self, name):
        self.tags ^= {{name}}
        return self.tags

    @query
    def state(self):
        return sorted((item.name, item.count) for item in {each}), sorted(self.tags)
"""
CONTAINERS = {
    "dict": ("self.items[item.name] = item", "self.items.values()"),
    "list": ("self.items.append(item)", "self.items"),
}
HARMLESS = {
    "blank_lines": ("", "\n\n"),
    "frozen": (True, False),
    "field": ("", "note: str = 'none'", "notes: list = field(default_factory=list)"),
    "attribute": ("", "self.notes = {}", "self.level = 3"),
    "argument": ("", ", urgent=False"),
    "message": ("too many", "not so many"),
}
CHANGING = {"limit": (3, 5, 7), "factor": (1, 2, 3)}


@dataclass(frozen=True)
class Program:
    choices: dict

    @classmethod
    def drawn(cls, rng):
        choices = {key: rng.choice(each) for key, each in (HARMLESS | CHANGING).items()}
        choices |= {"container": rng.choice(list(CONTAINERS)), "item": "Item"}
        return cls(choices | {"result": rng.choice(["None", "item", "len(self.items)"])})

    def edited(self, rng, edits):
        key = rng.choice(list(edits))
        others = [each for each in edits[key] if each != self.choices[key]]
        return replace(self, choices=self.choices | {key: rng.choice(others)})

    def with_effects_of(self, other):
        return replace(self, choices=self.choices | {key: other.choices[key] for key in CHANGING})

    def with_an_addition(self, rng):
        """Without an attribute or field that the old program had, only the outcomes could be compared."""
        key = rng.choice(["field", "attribute", "argument"])
        return replace(self, choices=self.choices | {key: self.choices[key] or rng.choice(HARMLESS[key])})

    def load(self, folder):
        """Returns the module, which has its name until the next one is loaded."""
        store, each = CONTAINERS[self.choices["container"]]
        path = folder / f"shop{len(list(folder.iterdir()))}.py"
        path.write_text(SOURCE.format(store=store, each=each, **self.choices))
        spec = spec_from_file_location("drawn_shop", path)
        module = sys.modules["drawn_shop"] = module_from_spec(spec)
        spec.loader.exec_module(module)
        return module


class Model:
    def __init__(self):
        self.items, self.tags = [], set()

    def put(self, program, name, count):
        """Returns whether the call succeeds."""
        if count > program.choices["limit"]:
            return False
        if program.choices["container"] == "dict":
            self.items = [each for each in self.items if each[0] != name]
        self.items.append((name, count * program.choices["factor"]))
        return True

    def state(self):
        return sorted(self.items), sorted(self.tags)
