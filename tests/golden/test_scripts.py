"""Users' scripts of earlier releases pass on this version, twice in a row."""

import sys
from pathlib import Path

import pytest

from tests.golden.run_scripts import SCRIPTS, Machine, must_pass
from tests.project.tree import ROOT

needs_etcd = pytest.mark.skipif(
    not Path(sys.executable).with_name("etcd").exists(), reason="pip has etcd only for Linux on x86-64"
)
CASES = [pytest.param(each, marks=[needs_etcd] if "$ETCD" in each.read_text() else []) for each in SCRIPTS]


@pytest.mark.full
@pytest.mark.parametrize("script", CASES, ids=lambda path: path.name)
def test_a_script_passes_twice(script, tmp_path):
    with Machine(tmp_path, ROOT, is_patient=True) as machine:
        failure = machine.failure_of(script)
    assert not failure, failure


@pytest.mark.full
def test_a_script_that_fails_only_the_second_time_is_noticed(tmp_path):
    (script := tmp_path / "once.sh").write_text("mkdir once\ntrue\n")
    with Machine(tmp_path, ROOT, is_patient=True) as machine:
        assert machine.failure_of(script).endswith("Run 2 ended with 1.")


def test_a_script_must_pass_on_the_releases_that_it_names_and_on_later_ones(tmp_path):
    (script := tmp_path / "any.sh").write_text("# Passes on: 0.6 0.8\n")
    releases = "0.5", "0.6", "0.7", "0.8", "0.10"
    assert [each for each in releases if must_pass(script, each)] == ["0.6", "0.8", "0.10"]
