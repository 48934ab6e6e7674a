"""The page on Django: its code is that of the example, whose tests pass on a cluster of their own."""

import os
import subprocess
import sys

from tests.nobody import nobody
from tests.promises.docs.markdown import ROOT, blocks


def test_its_code_is_that_of_the_example():
    example = "".join(path.read_text(encoding="utf-8") for path in ROOT.glob("examples/django_bank/**/*.py"))
    shown = [block.text for block in blocks(ROOT / "docs" / "django.md") if block.info == "python example"]
    assert shown and [text for text in shown if text not in example] == []


def test_its_tests_pass_without_the_usual_cluster(tmp_path):
    with nobody() as usual:
        done = subprocess.run(
            [sys.executable, "-m", "examples.django_bank.manage", "test", "examples.django_bank.tests"],
            cwd=tmp_path,
            capture_output=True,
            text=True,
            env=os.environ | {"PYTHONPATH": str(ROOT), "ASSENT_ENDPOINTS": usual, "PGDATABASE": ""},
            timeout=180,
        )
    assert "Ran 5 tests" in done.stderr and done.returncode == 0, done.stderr
