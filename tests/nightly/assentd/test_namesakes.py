"""A project that has its own `actors`, `raft` or `kvstore`, with Assent in a folder as pip installs it."""

import os
import subprocess
import sys
import sysconfig
import zipfile
from pathlib import Path

import pytest

from tests.unit.project.tree import PACKAGES, ROOT, python_files

# `errors` and `storage` are also modules of Assent's packages.
FORMS = {
    "module": ("actors.py", "raft.py"),
    "package": ("actors/__init__.py", "actors/errors.py", "raft/__init__.py", "raft/storage.py"),
    "folder": ("actors/errors.py", "raft/storage.py"),
}
# What loads all that clients and recipes need of the two packages.
ASSENT = """
from assentd import AsyncClient, BackupRefused, Client, KeyFileUnusable, Queue
import kvstore.client.aio.private_link, kvstore.client.ops.snapshot
Client("tcp://localhost:1").close()
"""
TESTS = """
import asyncio
import actors.errors, raft.storage
from assentd import AsyncClient, Client, Counter

def test_it(assent_cluster, assent_client, tmp_path):
    assert actors.errors.OWNER == raft.storage.OWNER == "project"
    named = assent_cluster.endpoints[0].replace("127.0.0.1", "localhost")
    with Client(named) as client:
        Counter(client, "/n").add(1)
        client.cluster.save_snapshot(tmp_path / "blocking")

    async def use():
        async with AsyncClient(named) as client:
            await client.cluster.save_snapshot(tmp_path / "asyncio")

    asyncio.run(use())
"""


@pytest.fixture
def site(tmp_path: Path) -> Path:
    (tmp_path / "site").mkdir()
    for package in PACKAGES:
        (tmp_path / "site" / package).symlink_to(ROOT / package)
    return tmp_path / "site"


def project_with(tmp_path: Path, *files: str) -> Path:
    for file in files:
        (tmp_path / "project" / file).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "project" / file).write_text("OWNER = 'project'\n")
    return tmp_path / "project"


def python(folder: Path, path: list[Path], *words: str) -> subprocess.CompletedProcess[str]:
    """-S keeps the editable installation of the clone out."""
    libraries = {sysconfig.get_path("purelib"), sysconfig.get_path("platlib")}
    return subprocess.run(
        [sys.executable, "-S", *words],
        cwd=folder,
        env={"PYTHONPATH": os.pathsep.join(map(str, [*path, *libraries]))},
        capture_output=True,
        text=True,
        timeout=120,
    )


def own_imports(form: str) -> str:
    modules = [file.removesuffix(".py").removesuffix("/__init__").replace("/", ".") for file in FORMS[form]]
    return "".join(f"import {module}; assert {module}.OWNER == 'project'\n" for module in modules)


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("is_first", [True, False], ids=["before", "after"])
def test_the_project_and_assent_each_get_their_own(tmp_path, site, form, is_first):
    code = own_imports(form) + ASSENT if is_first else ASSENT + own_imports(form)
    assert python(project_with(tmp_path, *FORMS[form]), [site], "-c", code).stderr == ""


def test_so_does_a_project_that_is_behind_assent_on_the_path_as_an_editable_one_is(tmp_path, site):
    project = project_with(tmp_path, *FORMS["package"])
    assert python(tmp_path, [site, project], "-c", ASSENT + own_imports("package")).stderr == ""


def test_a_folder_of_data_is_no_namesake(tmp_path, site):
    code = "import raft, kvstore.client.ops.snapshot as it; assert it.crc32 is raft.core.crc.crc32"
    code += "; assert it.SnapshotMeta is raft.storage.SnapshotMeta"
    assert python(project_with(tmp_path, "raft/n1/log"), [site], "-c", code).stderr == ""


def test_the_fixtures_and_their_nodes_work_with_the_project_on_the_path(tmp_path, site):
    project = project_with(tmp_path, *FORMS["package"])
    (project / "test_it.py").write_text(TESTS)
    ended = python(project, [project, site], "-m", "pytest", "-o", "assent_nodes=1", "--basetemp=temporary")
    assert ended.returncode == 0, ended.stdout + ended.stderr


@pytest.mark.parametrize("file", ["kvstore.py", "kvstore/__init__.py"])
def test_with_its_own_kvstore_pytest_runs_and_assent_says_what_is_in_the_way(tmp_path, site, file):
    project = project_with(tmp_path, file)
    (project / "test_it.py").write_text(
        "import kvstore\ndef test_own(): assert kvstore.OWNER\ndef test_assent(assent_client): pass\n"
    )
    said = python(project, [site], "-m", "pytest", "--basetemp=temporary").stdout
    assert "1 passed, 1 error" in said
    assert f"from assentd: {project / file} hides Assent's package `kvstore`. Rename it" in said


def test_a_zipapp_has_the_client_and_the_library_and_passes_itself_on_to_its_children(tmp_path):
    child = """
import os, subprocess, raft.replica
from kvstore.process.child_python import python_command, python_environment
command = python_command("-S", "-c", "import kvstore; print(kvstore.__file__)")
subprocess.run(command, env=python_environment(os.environ))
"""
    with zipfile.ZipFile(tmp_path / "app.pyz", "w") as packed:
        for file in python_files(*PACKAGES):
            packed.write(ROOT / file, file)
        packed.writestr("__main__.py", ASSENT + child)
    ended = python(tmp_path, [], "app.pyz")
    assert (ended.stderr, ended.stdout) == ("", f"{tmp_path}/app.pyz/kvstore/__init__.py\n")


@pytest.mark.parametrize("is_installed", [False, True], ids=["alone", "beside Assent"])
def test_a_copy_of_the_library_works(tmp_path, site, is_installed):
    for package in ("actors", "raft"):
        (tmp_path / package).symlink_to(ROOT / package)
    assert python(tmp_path, [site] if is_installed else [], "-c", "import raft.replica").stderr == ""
