"""Builds the packages of a clone, and checks their versions and contents."""

import configparser
import json
import os
import re
import shlex
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

import yaml

from tests.unit.project.tree import PACKAGES

COMMAND_SECONDS = 900
CHART = "deploy/helm"
NODE = "clients/node"
# What setuptools adds to the files of the repository.
_METADATA = re.compile(r"PKG-INFO|[^/]+\.(?:egg|dist)-info/.*")


class Unfit(Exception):
    """The commit cannot be released as it is."""


def plain_variables() -> dict[str, str]:
    """The environment, without what leads Python to the developer's source or Assent to their cluster."""
    return {key: value for key, value in os.environ.items() if not key.startswith(("PYTHON", "ASSENT_"))}


def run(*words: str | Path, cwd: Path) -> str:
    """Returns the output of a command that succeeds."""
    done = subprocess.run(
        words, cwd=cwd, env=plain_variables(), capture_output=True, text=True, timeout=COMMAND_SECONDS
    )
    if done.returncode != 0:
        raise Unfit(f"`{shlex.join(map(str, words))}` has failed:\n{done.stdout}{done.stderr}")
    return done.stdout


def clone_last_commit(repository: Path, clone: Path) -> str:
    commit = run("git", "rev-parse", "--short", "HEAD", cwd=repository).strip()
    run("git", "clone", "--no-checkout", repository, clone, cwd=repository)
    run("git", "checkout", "--detach", commit, cwd=clone)
    return commit


def version_of(clone: Path, tag: str | None) -> str:
    """Returns the version, if all places agree on it. With a tag, it must be that of a release."""
    setup = configparser.ConfigParser()
    setup.read(clone / "setup.cfg", encoding="utf-8")
    version = setup["metadata"]["version"]
    chart = yaml.safe_load((clone / CHART / "Chart.yaml").read_text(encoding="utf-8"))
    # Helm and npm demand a semantic version: 1.0.0.dev0 is 1.0.0-dev.0, and 1.0.0rc1 is 1.0.0-rc.1.
    semantic = re.sub(r"\.?([a-z]+)(\d+)$", r"-\1.\2", version)
    if (chart["version"], chart["appVersion"]) != (semantic, version):
        raise Unfit(f"{CHART}/Chart.yaml must have version {semantic} and appVersion {version}")
    for name in (f"{NODE}/package.json", f"{NODE}/package-lock.json"):
        if json.loads((clone / name).read_text(encoding="utf-8"))["version"] != semantic:
            raise Unfit(f"{name} must have version {semantic}")
    if tag is not None:
        if tag != f"v{version}":
            raise Unfit(f"setup.cfg has the version {version}, so the tag must be v{version}, and not {tag}")
        headings = re.findall(r"^## (.*)", (clone / "CHANGELOG.md").read_text(encoding="utf-8"), re.MULTILINE)
        if headings[:1] != [version]:
            raise Unfit(f"the first version in CHANGELOG.md must have the heading `## {version}`")
    return version


def build_python(clone: Path, folder: Path) -> tuple[Path, Path]:
    """Returns the source archive, and the wheel that is built from it."""
    committed = set(run("git", "ls-files", "-z", cwd=clone).split("\0")[:-1])
    run(sys.executable, "-m", "build", "--outdir", folder, clone, cwd=clone.parent)
    [archive], [wheel] = folder.glob("*.tar.gz"), folder.glob("*.whl")
    run(sys.executable, "-m", "twine", "check", "--strict", archive, wheel, cwd=folder)
    with tarfile.open(archive) as opened:
        names = {member.name.partition("/")[2] for member in opened if member.isfile()}
    check_files(archive.name, names, committed, "MANIFEST.in")
    program = {name for name in committed if name.partition("/")[0] in PACKAGES}
    with zipfile.ZipFile(wheel) as opened:
        check_files(wheel.name, set(opened.namelist()), program, "setup.cfg")
    return archive, wheel


def check_files(package: str, found: set[str], expected: set[str], listed_in: str) -> None:
    surplus = {name for name in found - expected if not _METADATA.fullmatch(name)}
    for verb, names in (("lacks", expected - found), ("should not have", surplus)):
        if names:
            raise Unfit(f"{package} {verb} {', '.join(sorted(names))}. Correct {listed_in}.")


def build_chart(clone: Path, folder: Path, helm: str, image: str | None) -> Path:
    if image is not None:
        # The line is replaced as text, because the comments of the file are its documentation.
        values = clone / CHART / "values.yaml"
        text = re.sub(r"(?m)^image: .*", f"image: {json.dumps(image)}", values.read_text(encoding="utf-8"))
        values.write_text(text, encoding="utf-8")
    run(helm, "package", CHART, "--destination", folder, cwd=clone)
    [chart] = folder.iterdir()
    run(helm, "lint", "--strict", chart, cwd=folder)
    rendered = run(helm, "template", "assent", chart, cwd=folder)
    if image is not None and f'image: "{image}"' not in rendered:
        raise Unfit(f"{chart.name} does not run the image {image}")
    return chart
