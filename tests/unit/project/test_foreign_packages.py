"""What `assent` says where another distribution's packages are in the place of its own."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from assentd.collisions import PACKAGES
from tests.unit.kvstore.cli.up_ports import free_port_for
from tests.unit.project.tree import ROOT


@pytest.fixture
def site(tmp_path: Path) -> Path:
    """A folder in which Assent is installed, but for the contents of its packages."""
    shutil.copytree(ROOT / "assentd", tmp_path / "assentd")
    lines = []
    for package in PACKAGES:
        (tmp_path / package).mkdir()
        (tmp_path / package / "__init__.py").write_text("# Assent's\n")
        lines.append(f"{package}/__init__.py,,11")
    record(tmp_path, "assentd", lines)
    return tmp_path


def record(site: Path, distribution: str, lines: list[str]) -> None:
    about = site / f"{distribution}-1.0.dist-info"
    about.mkdir()
    (about / "METADATA").write_text(f"Metadata-Version: 2.1\nName: {distribution}\nVersion: 1.0\n")
    (about / "RECORD").write_text("\n".join([*lines, f"{about.name}/RECORD,,", ""]))


def said_by(site: Path, *before: Path) -> str:
    """On standard error. In these folders the command line is missing, so that it cannot be imported."""
    path = ":".join(map(str, [*before, site]))
    command = [sys.executable, "-S", "-P", "-m", "assentd"]
    ended = subprocess.run(command, env={"PYTHONPATH": path}, capture_output=True, text=True, timeout=60)
    assert ended.returncode == 1
    return ended.stderr


def test_a_package_that_was_replaced_is_named_with_its_distribution(site: Path) -> None:
    (site / "raft/__init__.py").write_text("# of somebody else\n")
    record(site, "other-raft", ["raft/__init__.py,,19"])
    said = said_by(site)
    assert said.startswith("assent: the distribution other-raft has replaced Assent's package `raft`. ")
    assert "install Assent again: `pip install --force-reinstall` with the URL" in said


def test_a_package_that_was_removed_with_another_distribution_is_named(site: Path) -> None:
    (site / "actors/__init__.py").unlink()
    assert "has replaced or removed Assent's package `actors`" in said_by(site)


def test_a_module_that_hides_a_package_is_named(site: Path, tmp_path_factory: pytest.TempPathFactory) -> None:
    other = tmp_path_factory.mktemp("other")
    (other / "kvstore.py").write_text("")
    assert f"{other / 'kvstore.py'} hides Assent's package `kvstore`" in said_by(site, other)


def test_assent_up_names_it_though_only_its_nodes_need_the_package(site: Path) -> None:
    shutil.rmtree(site / "kvstore")
    (site / "kvstore").symlink_to(ROOT / "kvstore")
    (site / "actors/__init__.py").write_text("# of somebody else\n")
    record(site, "other-actors", ["actors/__init__.py,,19"])
    command = [sys.executable, "-P", "-m", "assentd", "up", "--nodes", "1", "--port", str(free_port_for(1))]
    ended = subprocess.run(
        command, cwd=site, env={"PYTHONPATH": str(site)}, capture_output=True, text=True, timeout=60
    )
    assert ended.returncode == 1
    assert "the distribution other-actors has replaced Assent's package `actors`" in ended.stderr


def test_any_other_error_is_shown_as_it_is(site: Path) -> None:
    said = said_by(site)
    assert "No module named 'kvstore.cli'" in said and "Traceback" in said
