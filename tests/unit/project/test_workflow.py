"""The Makefile, the pins and the workflows for GitHub, against each other."""

import configparser
import re
import subprocess
from pathlib import Path

import pytest
import yaml
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.unit.project.tree import ROOT, python_files, source, text_files

MAKEFILE = source(Path("Makefile")) + source(Path("tests/lab/campaigns/rules.mk"))
TARGETS = set(re.findall(r"^([a-z][\w-]*):", MAKEFILE, re.MULTILINE))
WORKFLOWS = sorted(path.relative_to(ROOT) for path in ROOT.glob(".github/workflows/*.yml"))


def words_after(beginning: str) -> list[str]:
    [line] = re.findall(rf"^{beginning}(.*)", MAKEFILE.replace("\\\n", " "), re.MULTILINE)
    return line.split()


def requirements(text: str) -> list[Requirement]:
    return [Requirement(line) for line in map(str.strip, text.splitlines()) if line[:1].isalpha()]


def named_in_setup() -> list[Requirement]:
    setup = configparser.ConfigParser()
    setup.read_string(source(Path("setup.cfg")))
    lists = [setup["options"]["install_requires"], *setup["options.extras_require"].values()]
    return [each for each in requirements("\n".join(lists)) if each.name != "assentd"]


def test_each_library_has_a_lowest_version() -> None:
    assert [each.name for each in named_in_setup() if not re.search("[>=]=", str(each.specifier))] == []


def test_each_library_and_tool_is_pinned_to_a_version_that_is_allowed() -> None:
    pins = requirements(source(Path("constraints.txt")))
    needed = named_in_setup() + requirements(source(Path("docs/requirements.txt")))
    for each in needed + [Requirement(name) for name in words_after("TOOLS +:=")]:
        versions = [
            one.version for pin in pins if pin.name == canonicalize_name(each.name) for one in pin.specifier
        ]
        assert versions and all(one in each.specifier for one in versions), f"{each}: run `make constraints`"


def test_the_pins_name_no_index_and_no_folder() -> None:
    for line in source(Path("constraints.txt")).splitlines():
        assert re.fullmatch(r"#[^/]*|[\w.-]+==[\w.]+(?: ; [^/]*)?", line), line


def test_each_command_of_make_that_a_page_or_workflow_shows_exists() -> None:
    """The changelog also has those of earlier releases."""
    for path in set(text_files()) - {Path("CHANGELOG.md"), Path("tests/unit/project/test_workflow.py")}:
        shown = re.findall(r"(?:`|- |command: |^    )make ([a-z][\w-]*)(?: NAME=(\w+))?", source(path), re.M)
        assert {f"{target}-{name}" if name else target for target, name in shown} <= TARGETS, path


@pytest.mark.parametrize(("name", "code"), [("", 0), ("nothing", 2)])
def test_without_a_known_name_all_campaigns_are_listed(name: str, code: int) -> None:
    done = subprocess.run(["make", "campaign", f"NAME={name}"], cwd=ROOT, capture_output=True, text=True)
    listed = re.findall(r"^  (\w+) +\S", done.stdout, re.MULTILINE)
    assert done.returncode == code
    assert {f"campaign-{each}" for each in listed} == {each for each in TARGETS if "campaign-" in each}


def test_only_jobs_that_publish_may_write_and_they_run_no_code_of_the_repository() -> None:
    writers = []
    for path in WORKFLOWS:
        workflow = yaml.safe_load(source(path))
        assert workflow["permissions"] == {"contents": "read"}, path
        writers += [job for job in workflow["jobs"].values() if "permissions" in job]
    assert len(writers) == 2
    for job in writers:
        assert job["environment"] == "release"
        assert not any("checkout" in step.get("uses", "") for step in job["steps"])


def test_the_workflows_and_the_image_have_the_python_that_the_package_names() -> None:
    [named] = re.findall(r"Python :: (3\.\d+)", source(Path("setup.cfg")))
    files = *WORKFLOWS, Path(".github/actions/prepare/action.yml"), Path("deploy/container/Dockerfile")
    used = re.findall(r'(?:python-version: "|FROM python:)([\d.]+)', "".join(map(source, files)))
    assert set(used) == {named}


def test_every_example_of_the_manual_runs_for_each_change() -> None:
    assert [path for path in python_files("tests/promises/docs") if "mark.nightly" in source(path)] == []


def test_the_tests_that_changes_leave_out_run_each_night_and_before_a_release() -> None:
    night = yaml.safe_load(source(Path(".github/workflows/nightly.yml")))["jobs"]["long"]
    assert "make full" in [each["command"] for each in night["strategy"]["matrix"]["include"]]
    release = yaml.safe_load(source(Path(".github/workflows/release.yml")))["jobs"]
    assert {"run": "make full"} in release["full"]["steps"] and "full" in release["image-and-chart"]["needs"]


@pytest.mark.parametrize(("failing", "code"), [("simulator", 2), ("lab", 2), ("nothing", 0)])
def test_the_campaign_service_runs_all_parts_and_fails_with_any(
    tmp_path: Path, failing: str, code: int
) -> None:
    (tmp_path / "python").write_text(f'#!/bin/sh\necho "$2"\ncase "$2" in *{failing}*) exit 1;; esac\n')
    (tmp_path / "python").chmod(0o755)
    words = ["make", "-s", "-o", ".venv/.test", "campaign-service", "VENV=.venv", f"BIN={tmp_path}"]
    done = subprocess.run(words, cwd=ROOT, capture_output=True, text=True)
    assert "tests.lab.service" in done.stdout and done.returncode == code


def test_each_night_has_new_seeds_for_the_campaigns_that_draw_none_themselves() -> None:
    job = yaml.safe_load(source(Path(".github/workflows/nightly.yml")))["jobs"]["long"]
    commands = job["strategy"]["matrix"]["command"]
    with_seeds = re.findall(r"^## .*FIRST=1.*\n(?:##.*\n)*campaign-(\w+):", MAKEFILE, re.MULTILINE)
    for name in set(with_seeds) - {"service"}:  # that one needs an idle machine
        [command] = [each for each in commands if f"NAME={name} " in f"{each} "]
        assert "FIRST=" in command and "GITHUB_RUN_NUMBER" in command
