"""`from assentd import …` has all that programs use, and loads only what is asked for."""

import os
import subprocess
import sys

import pytest

import assentd
from kvstore import client, recipes
from kvstore.recipes import settings
from kvstore.testing import cluster
from tests.unit.project.tree import ROOT
lazy import kvstore.client


def printed(code: str) -> str:
    ended = subprocess.run([sys.executable, "-c", code], cwd=ROOT, capture_output=True, text=True, timeout=60)
    assert ended.stderr == ""
    return ended.stdout.strip()


@pytest.mark.parametrize("module", [client, recipes, settings])
def test_it_has_the_same_classes_as_the_old_imports(module):
    for name in module.__all__:
        assert getattr(assentd, name) is getattr(module, name), name


def test_it_has_the_cluster_for_tests_and_short_names():
    assert assentd.ClusterForTests is cluster.ClusterForTests
    assert assentd.Watch is client.BlockingWatch
    assert recipes.Settings is settings.Settings
    assert {"Client", "Queue", "ClusterFailed"} <= set(dir(assentd))


def test_it_has_the_version_of_the_package():
    assert f"\nversion = {assentd.__version__}\n" in (ROOT / "setup.cfg").read_text()


def test_a_name_that_it_lacks_is_an_error():
    with pytest.raises(ImportError, match="cannot import name 'Clinet' from 'assentd'"):
        from assentd import Clinet  # noqa: F401, PLC0415


def test_each_name_loads_only_what_it_needs():
    code = "import sys; before = set(sys.modules); import assentd; print(set(sys.modules) - before)"
    code += "; assentd.Client; print({'asyncio', 'kvstore.recipes', 'raft'} & set(sys.modules))"
    assert printed(code) == "{'assentd'}\nset()"


def test_only_settings_need_pydantic():
    code = "import sys; sys.modules['pydantic'] = None\nfrom assentd import *\n"
    code += "try: from assentd import Settings\nexcept ImportError as error: print(error)"
    assert "assentd[settings]" in printed(code)


def test_a_client_that_gets_and_puts_loads_nothing_for_lists_or_operators():
    code = """
import sys, zmq
of_zmq = set(sys.modules)
import kvstore.client
print(sorted(name for name in sys.modules if name.startswith("kvstore.client.")))
with kvstore.client.Client("ipc:///nowhere/x", timeout_seconds=0.01) as client:
    for ask in (lambda: client.get("/a"), lambda: client.put("/a", "1")):
        try:
            ask()
        except kvstore.client.Unreachable:
            pass
print(*sys.modules.keys() - of_zmq)
"""
    at_first, in_the_end = printed(code).splitlines()
    assert at_first == "['kvstore.client.errors', 'kvstore.client.results']"
    unneeded = {"dataclasses", "inspect", "kvstore.client.ops.cluster", "kvstore.protocol.admin"}
    assert not unneeded & set(in_the_end.split())


def test_each_name_of_the_client_can_be_imported_and_is_listed():

    assert all(getattr(kvstore.client, name) for name in kvstore.client.__all__)
    assert set(kvstore.client.__all__) <= set(dir(kvstore.client))


def test_the_pytest_plugin_loads_nothing_that_a_project_may_have_a_namesake_of(tmp_path):
    """pytest looks at each name of a plugin, and at the annotations of its fixtures."""
    check = "assert not {'actors', 'kvstore', 'raft', 'zmq'} & set(sys.modules)"
    (tmp_path / "test_it.py").write_text(f"import sys\ndef test_it(): {check}")
    command = [sys.executable, "-m", "pytest", "-p", "assentd.pytest_plugin"]
    variables = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    ended = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, timeout=60)
    assert ended.returncode == 0, ended.stdout
