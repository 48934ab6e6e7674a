"""What setup.cfg, Procfile, Makefile and the changelog promise, against what is in the tree."""

import configparser
import os
import re
import shlex

import pytest

from kvstore.base.default_endpoints import LOCAL_CLUSTER
from kvstore.node.config.settings import SETTING_NAMES, NodeSettings, load_settings
from kvstore.version import VERSION
from tests.unit.project.tree import PACKAGES, ROOT, python_files, source

setup = configparser.ConfigParser()
setup.read(ROOT / "setup.cfg", encoding="utf-8")


def _list(section: str, option: str) -> list[str]:
    return setup.get(section, option).split()


def test_every_package_is_listed_by_name() -> None:
    there = [
        str(path.parent).replace(os.sep, ".")
        for path in python_files(*PACKAGES)
        if path.name == "__init__.py"
    ]
    assert sorted(_list("options", "packages")) == sorted(there)


def test_every_package_says_that_it_is_typed() -> None:
    """A marker counts for all that is below it (PEP 561)."""
    for package in PACKAGES:
        assert (ROOT / package.replace(".", "/") / "py.typed").is_file(), package
        assert setup.get("options.package_data", package) == "py.typed"


def test_the_source_has_the_version() -> None:
    assert setup.get("metadata", "version") == VERSION


def test_the_changelog_has_the_version() -> None:
    version = setup.get("metadata", "version")
    assert re.search(rf"^## {re.escape(version)}\b", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)


def test_every_dependency_is_imported_and_the_other_way_round() -> None:
    distributions = {"pyzmq": "zmq", "msgpack": "msgpack", "click": "click", "psutil": "psutil"}
    distributions |= {"sortedcontainers": "sortedcontainers", "pyyaml": "yaml", "python-dotenv": "dotenv"}
    distributions |= {"cronsim": "cronsim", "tomli-w": "tomli_w"}
    distributions |= {"javaproperties": "javaproperties", "json5": "json5", "hpack": "hpack", "h11": "h11"}
    distributions |= {"uvloop": "uvloop", "zlib-ng": "zlib_ng"}
    lines = setup.get("options", "install_requires").strip().splitlines()
    named = [re.split(r"[<>=!~]", line)[0] for line in lines]
    assert sorted(named) == sorted([*distributions, "tzdata"])  # which zoneinfo loads on Windows
    code = "\n".join(map(source, python_files(*PACKAGES, "tests", "bench")))
    for module in distributions.values():
        assert re.search(rf"^\s*(?:lazy )?(?:import|from) {module}\b", code, re.MULTILINE), module


@pytest.mark.parametrize("name", ["bin/assent", "bin/restart-if-killed", "bin/run-module", ".ci/run"])
def test_what_is_meant_to_be_run_can_be_run(name: str) -> None:
    assert os.access(ROOT / name, os.X_OK)


def test_the_build_machine_runs_the_tests() -> None:
    script = (ROOT / ".ci/run").read_text()
    assert {"test", "docs"} <= set(re.findall(r"^(?:\w+=\w+ )?make (\w+)", script, re.MULTILINE))


def _procfile() -> list[NodeSettings]:
    nodes = []
    *lines, ready = (ROOT / "Procfile").read_text().splitlines()
    for line in lines:
        name, _, command = line.partition(":")
        *words, last = shlex.split(command)
        assert last == "--http-edit"
        # Without exec a signal and an exit code would be the shell's.
        assert words[:4] == ["exec", "bin/restart-if-killed", "bin/assent", "node"]
        flags = {
            flag[2:].replace("-", "_"): value for flag, value in zip(words[4::2], words[5::2], strict=True)
        }
        assert set(flags) <= set(SETTING_NAMES)
        settings = load_settings(flags, {})
        assert settings.name == name
        nodes.append(settings)
    assert ready.split()[-2:] == [LOCAL_CLUSTER, ",".join(node.http for node in nodes)]
    return nodes


def test_the_procfile_is_one_cluster_of_three_that_the_command_line_finds() -> None:
    nodes = _procfile()
    assert [node.name for node in nodes] == ["n1", "n2", "n3"]
    assert {node.seeds for node in nodes} == {tuple(node.peer for node in nodes)}
    assert ",".join(node.client for node in nodes) == LOCAL_CLUSTER
    assert [node.peer for node in nodes] == [f"tcp://127.0.0.1:710{number}" for number in (1, 2, 3)]
    assert [node.watch for node in nodes] == [f"tcp://127.0.0.1:720{number}" for number in (1, 2, 3)]
    assert len({node.data_dir for node in nodes}) == 3
