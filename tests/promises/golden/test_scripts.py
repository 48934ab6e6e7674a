"""Users' scripts pass, twice in a row."""

import sys
from pathlib import Path

import pytest

from tests.promises.golden.run_scripts import SCRIPTS, Machine

needs_etcd = pytest.mark.skipif(
    not Path(sys.executable).with_name("etcd").exists(), reason="pip has etcd only for Linux on x86-64"
)
CASES = [pytest.param(each, marks=[needs_etcd] if "$ETCD" in each.read_text() else []) for each in SCRIPTS]


@pytest.mark.nightly(but_first=True)
@pytest.mark.parametrize("script", CASES, ids=lambda path: path.name)
def test_a_script_passes_twice(script, tmp_path):
    with Machine(tmp_path, is_patient=True) as machine:
        failure = machine.failure_of(script)
    assert not failure, failure


def test_a_script_that_fails_only_the_second_time_is_noticed(tmp_path):
    (script := tmp_path / "once.sh").write_text("mkdir once\ntrue\n")
    with Machine(tmp_path, is_patient=True) as machine:
        assert machine.failure_of(script).endswith("Run 2 ended with 1.")
