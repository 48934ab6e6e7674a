"""`make campaign NAME=mutation`: draw some of Cosmic Ray's mutants, and run the nearest tests on each.

Only a copy of the tree is changed. A survivor is no error, since it may do just what the source does. Ends
with a code other than 0 if the tests fail on the tree as it is.

`nearest.py` names the files to mutate, and the quick tests for each. `WITHOUT=150:1` leaves out an earlier
draw of 150 mutants with the seed 1. A mutant is caught if the tests fail, or hang for ten minutes. Many are
easy to catch, because they raise a `TypeError`.
"""

import argparse
import ast
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import NamedTuple

from cosmic_ray.ast import ast_nodes, get_ast
from cosmic_ray.mutating import mutate_code
from cosmic_ray.plugins import get_operator, operator_names

from tests.lab.campaigns.mutation.nearest import NEAREST
from tests.promises.mutants.registry import ROOT
from tests.promises.mutants.run import PASSED, copy_tree, judge, run_module

HANG_SECONDS = 600.0  # for a group of tests, which needs a minute at most


class Mutant(NamedTuple):
    file: str
    line: int
    column: int
    operator: str
    occurrence: int  # among the places in the file that this operator can change


def mutants_of(tree: Path, file: str) -> Iterator[Mutant]:
    """All that Cosmic Ray offers, except in type annotations and at the star before keyword arguments."""
    text = (tree / file).read_text(encoding="utf-8")
    annotations = [
        ((found.lineno, found.col_offset), (found.end_lineno, found.end_col_offset))
        for node in ast.walk(ast.parse(text))
        if (found := getattr(node, "annotation", None) or getattr(node, "returns", None))
    ]
    nodes, lines = list(ast_nodes(get_ast(text))), text.splitlines()
    for name in operator_names():
        if not get_operator(name).arguments():  # the others need a person's choice
            operator = get_operator(name)()
            places = [start for node in nodes for start, _ in operator.mutation_positions(node)]
            for occurrence, place in enumerate(places):
                is_star = lines[place[0] - 1].startswith("*,", place[1])
                if not is_star and not any(start <= place < end for start, end in annotations):
                    yield Mutant(file, *place, name, occurrence)


def draw(mutants: list[Mutant], draws: list[tuple[int, int]]) -> list[Mutant]:
    """The last of these draws, each a count and a seed. No mutant is drawn twice."""
    left = set(mutants)
    for count, seed in draws:
        drawn = Random(seed).sample(sorted(left), count)
        left -= set(drawn)
    return sorted(drawn)


def run_tests(tree: Path, tests: str) -> tuple[int, str]:
    options = ["-x", "--nightly=skip", "-p", "no:cacheprovider", "--tb=line", "-rfE"]
    return run_module(tree, ["pytest", *tests.split(), *options], HANG_SECONDS)


def put(path: Path, text: str) -> None:
    path.write_text(text, encoding="utf-8")
    for stale in path.parent.glob(f"__pycache__/{path.stem}.*.pyc"):
        stale.unlink()  # Python would miss a change within one second that keeps the size


def is_caught(tree: Path, number: int, mutant: Mutant) -> bool:
    path = tree / mutant.file
    original = path.read_text(encoding="utf-8")
    mutated = mutate_code(original, get_operator(mutant.operator)(), mutant.occurrence)
    put(path, mutated)
    results = (run_tests(tree, tests) for tests in NEAREST[mutant.file])
    failure = next((result for result in results if result[0] != PASSED), None)
    put(path, original)
    print(f"{number} {'caught' if failure else 'SURVIVED'} {mutant.file}:{mutant.line} {mutant.operator}")
    print(f"    {mutated.splitlines()[mutant.line - 1].strip()}", flush=True)
    if failure:
        print(f"    {' '.join(judge(*failure)).strip()[:200]}", flush=True)
    return failure is not None


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.lab.campaigns.mutation", description=__doc__)
    parser.add_argument("--count", type=int, default=50)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument(
        "--without",
        nargs="*",
        default=[],
        type=lambda text: tuple(map(int, text.split(":"))),
        metavar="COUNT:SEED",
        help="earlier draws from the same source, in their order",
    )
    parser.add_argument("--files", nargs="+", default=[""], help="draw only from these files and folders")
    parser.add_argument("--only", nargs="*", type=int, help="try only the mutants with these numbers")
    return parser.parse_args()


def main() -> int:
    arguments = _arguments()
    files = [file for file in NEAREST if file.startswith(tuple(arguments.files))]
    with tempfile.TemporaryDirectory(prefix="assent-mutation-") as folder:
        tree = Path(folder)
        copy_tree(ROOT, tree)
        for tests in sorted({tests for file in files for tests in NEAREST[file]}):
            code, output = run_tests(tree, tests)
            if code != PASSED:
                print(f"{output}\nThese tests do not pass on the tree as it is: {tests}")
                return 1
        mutants = [mutant for file in files for mutant in mutants_of(tree, file)]
        drawn = draw(mutants, [*arguments.without, (arguments.count, arguments.seed)])
        numbers = arguments.only or range(1, len(drawn) + 1)
        survivors = [number for number in numbers if not is_caught(tree, number, drawn[number - 1])]
    print(f"\n{len(numbers)} of {len(mutants)} mutants tried, {len(numbers) - len(survivors)} caught")
    print("survived:", *survivors or ["none"])
    return 0


if __name__ == "__main__":
    sys.exit(main())
