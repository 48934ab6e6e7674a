"""make dist: builds the packages and the chart of the last commit, and tries them as a user would.

Prints a line for each step that passed. The results go to dist/ only if all have. Nothing is published.
"""

import argparse
import shutil
import sys
import tempfile
from pathlib import Path

from tests.promises.release import packages
from tests.promises.release.installation import install, take_tour
from tests.system.node import guide
from tests.system.node import package as node_package
from tests.unit.project.tree import ROOT

DIST = ROOT / "dist"


def build_and_try(scratch: Path, helm: str, tag: str | None, image: str | None) -> Path:
    """Returns the folder with the results."""
    clone, results = scratch / "clone", scratch / "dist"
    commit = packages.clone_last_commit(ROOT, clone)
    version = packages.version_of(clone, tag)
    say(f"version {version}, commit {commit}")
    if packages.run("git", "status", "--porcelain", cwd=ROOT):
        say("your uncommitted changes are left out")
    for package in packages.build_python(clone, results / "python"):
        say(f"{package.name} is built, and has the files that it should")
        home = Path(tempfile.mkdtemp(dir=scratch))
        take_tour(install(package, home / "venv"), home, version)
        say(f"{package.name} is installed, and shows the README's tour")
    packed = node_package.pack(node_package.build(scratch / "node", clone), results / "npm")
    guide.install(packed, scratch / "app", clone)
    for has_keys in (False, True):
        guide.run_examples(scratch / "app", has_keys=has_keys)
    say(f"{packed.name} is installed, and runs its guide from JavaScript and TypeScript")
    chart = packages.build_chart(clone, results / "chart", helm, image)
    say(f"{chart.name} is built, and renders")
    return results


def say(line: str) -> None:
    print(line, flush=True)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.promises.release", description=__doc__)
    parser.add_argument("--helm", default="helm", help="the program Helm")
    parser.add_argument("--tag", help="demand that the commit is fit to be released with this tag")
    parser.add_argument("--image", help="the chart's default image")
    arguments = parser.parse_args()
    helm = shutil.which(arguments.helm)
    if helm is None:
        parser.error(f"there is no program {arguments.helm}: install Helm, or run `make dist` without HELM")
    if shutil.which("npm") is None:
        parser.error("there is no program npm: install Node.js 26 or later")
    # What an earlier run has left must not pass for the result of this one.
    shutil.rmtree(DIST, ignore_errors=True)
    with tempfile.TemporaryDirectory(prefix="assent-dist-") as scratch:
        try:
            results = build_and_try(Path(scratch), str(Path(helm).absolute()), arguments.tag, arguments.image)
        except packages.Unfit as error:
            print(f"make dist: {error}", file=sys.stderr)
            return 1
        shutil.move(results, DIST)
    say(f"all is in {DIST}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
