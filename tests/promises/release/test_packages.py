"""What `make dist` refuses. No package is built here."""

from pathlib import Path

import pytest

from tests.promises.release.packages import CHART, NODE, Unfit, check_files, version_of
from tests.unit.project.tree import ROOT


def tree(folder: Path, version: str, chart: str, heading: str) -> Path:
    (folder / "setup.cfg").write_text(f"[metadata]\nversion = {version}\n")
    (folder / CHART).mkdir(parents=True)
    (folder / CHART / "Chart.yaml").write_text(f"version: {chart}\nappVersion: {version}\n")
    (folder / "CHANGELOG.md").write_text(f"# Changes\n\n## {heading}\n\n## 1.0.0\n")
    (folder / NODE).mkdir(parents=True)
    for name in ("package.json", "package-lock.json"):
        (folder / NODE / name).write_text(f'{{"version": "{chart}"}}')
    return folder


def test_the_versions_of_this_tree_agree() -> None:
    assert version_of(ROOT, None)


@pytest.mark.parametrize(("version", "chart"), [("1.2.3", "1.2.3"), ("1.2.3rc1", "1.2.3-rc.1")])
def test_a_release_may_have_the_tag_of_its_version(tmp_path: Path, version: str, chart: str) -> None:
    assert version_of(tree(tmp_path, version, chart, version), f"v{version}") == version


@pytest.mark.parametrize(
    ("chart", "heading", "tag", "said"),
    [
        ("1.2.3-dev.0", "1.2.3", None, "Chart.yaml must have version 1.2.3 "),
        ("1.2.3", "1.2.3", "v1.2.4", "the tag must be v1.2.3"),
        ("1.2.3", "1.2.3, not released yet", "v1.2.3", "CHANGELOG.md"),
    ],
)
def test_a_forgotten_place_is_named(tmp_path: Path, chart: str, heading: str, tag: str, said: str) -> None:
    with pytest.raises(Unfit, match=said):
        version_of(tree(tmp_path, "1.2.3", chart, heading), tag)


def test_the_package_for_node_has_the_same_version(tmp_path: Path) -> None:
    (tree(tmp_path, "1.2.3", "1.2.3", "1.2.3") / NODE / "package.json").write_text('{"version": "1.2.2"}')
    with pytest.raises(Unfit, match=r"package\.json must have version 1\.2\.3"):
        version_of(tmp_path, None)


def test_a_package_has_its_files_and_its_metadata_and_nothing_else() -> None:
    check_files("wheel", {"a.py", "PKG-INFO", "a-1.dist-info/RECORD"}, {"a.py"}, "setup.cfg")
    with pytest.raises(Unfit, match=r"wheel lacks page/page\.js\. Correct setup\.cfg"):
        check_files("wheel", {"a.py"}, {"a.py", "page/page.js"}, "setup.cfg")
    with pytest.raises(Unfit, match=r"should not have root\.key"):
        check_files("wheel", {"a.py", "root.key"}, {"a.py"}, "setup.cfg")
