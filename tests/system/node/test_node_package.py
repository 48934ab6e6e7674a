"""The package for Node.js: its own tests, its guide, and what it declares."""

import json
import shutil
import subprocess
import sys

import pytest

from tests.promises.release.packages import NODE, plain_variables
from tests.system.node import guide, package
from tests.unit.project.tree import ROOT

needs_npm = pytest.mark.skipif(shutil.which("npm") is None, reason="npm is not installed")


@pytest.fixture(scope="session")
def built(tmp_path_factory):
    folder = tmp_path_factory.mktemp("node")
    yield package.build(folder / "package")
    shutil.rmtree(folder)


def case(name):
    return pytest.param(name, marks=[pytest.mark.nightly] * (name in ("cache.test.mjs", "calls.test.mjs")))


@needs_npm
@pytest.mark.parametrize(
    "name", [case(path.name) for path in sorted((ROOT / NODE / "test").glob("*.test.mjs"))]
)
def test_its_own_tests_pass_and_their_process_exits(built, name):
    variables = plain_variables() | {"TEST_PYTHON": sys.executable, "TEST_ROOT": str(ROOT)}
    subprocess.run(
        ["node", "--test-reporter=spec", built / "test" / name], env=variables, check=True, timeout=900
    )


@needs_npm
def test_the_packed_file_runs_the_guide_with_and_without_keys(built):
    guide.install(package.pack(built, built.parent / "packed"), folder := built.parent / "app")
    for has_keys in (False, True):
        guide.run_examples(folder, has_keys=has_keys)


def test_the_lock_file_names_no_registry_and_two_dependencies():
    locked = json.loads((ROOT / NODE / "package-lock.json").read_text())["packages"]
    assert [name for name, entry in locked.items() if "resolved" in entry] == []
    assert locked[""]["dependencies"].keys() == {"zeromq", "smol-toml"}
