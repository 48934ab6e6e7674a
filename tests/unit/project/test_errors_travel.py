"""Every public error survives pickle and copy, as one that leaves a worker of `multiprocessing` must."""

import copy
import inspect
import pickle
import re
from annotationlib import Format
from importlib import import_module
from pathlib import Path

import click

from kvstore.client import KeyValue
from kvstore.etcd.http2.frames import ErrorCode
from raft.storage import CorruptSnapshot, StorageFailed
from tests.unit.project.tree import PACKAGES, python_files, source

# For an argument of a constructor, by the beginning of its annotation. All others get a text.
SAMPLES = {
    "int|Index|Term|NodeId": 7,
    "float": 1.5,
    "bool": True,
    "bytes": b"/a key",
    "list|Sequence|tuple|Iterable|Collection": ["n1", "n2"],
    "Exception|BaseException|OSError": OSError(5, "broken"),
    "Path": Path("/data/file"),
    "CorruptSnapshot": CorruptSnapshot(Path("/data/file"), "too short"),
    "ErrorCode": ErrorCode(1),
    "KeyValue": KeyValue(b"/a", b"holder", 2, 2, 1, 7),
}


def error_classes():
    for path in python_files(*PACKAGES):
        if path.parent.name == "windows":  # only Windows can import these
            continue
        if path.stem != "__main__" and re.search(r"^class \w+\(", source(path), re.MULTILINE):
            module = import_module(".".join(path.with_suffix("").parts).removesuffix(".__init__"))
            for name, each in vars(module).items():
                is_error = issubclass(type(each), type) and issubclass(each, BaseException)  # wakes no proxy
                is_error = is_error and not issubclass(each, click.UsageError)  # it holds a running command
                if is_error and each.__module__ == module.__name__ and not name.startswith("_"):
                    yield each


def sample(parameter):
    fitting = (value for kind, value in SAMPLES.items() if re.match(rf"({kind})\b", parameter.annotation))
    return next(fitting, f"the {parameter.name}")


def instance_of(kind):
    if not inspect.isfunction(kind.__init__):
        return kind("the message")
    _, *parameters = inspect.signature(kind.__init__, annotation_format=Format.STRING).parameters.values()
    return kind(
        *(sample(each) for each in parameters if each.kind is each.POSITIONAL_OR_KEYWORD),
        **{each.name: sample(each) for each in parameters if each.kind is each.KEYWORD_ONLY},
    )


def facts(error):
    slots = [name for kind in type(error).__mro__ for name in vars(kind).get("__slots__", ())]
    fields = {name: getattr(error, name, "unset") for name in slots} | vars(error)
    return type(error), str(error), repr(error.args), repr(sorted(fields.items()))


def copies(error):
    return pickle.loads(pickle.dumps(error)), copy.copy(error), copy.deepcopy(error)  # noqa: S301


def test_every_error_keeps_its_fields_and_message():
    kinds, broken = list(error_classes()), {}
    for kind in kinds:
        try:
            error = instance_of(kind)
            error.add_note("a note")
            assert [*map(facts, copies(error))] == [facts(error)] * 3
        except Exception as fault:
            broken[f"{kind.__module__}.{kind.__name__}"] = repr(fault)[:100]
    assert {kind.__module__.partition(".")[0] for kind in kinds} >= {"actors", "raft", "kvstore"}
    assert not broken, "\n".join(map(str, broken.items()))


def test_a_refused_permission_keeps_its_remedy():
    error = StorageFailed("open", "/data", "denied")
    error.__cause__ = PermissionError(13, "denied")
    assert {*map(str, copies(error))} == {str(error)}
