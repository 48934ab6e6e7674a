"""The tour's commands that install Assent from a clone, with the pip that comes with this Python."""

import os
import subprocess
import sys
from pathlib import Path

from tests.promises.docs.markdown import ROOT, blocks

# Tests use no package index. So the clone builds itself, and has only the metadata of Assent.
PROJECT = '[build-system]\nrequires = []\nbuild-backend = "backend"\nbackend-path = ["."]\n'
BACKEND = """
import zipfile

def build_wheel(folder, *_, **__):
    name, about = "assentd-1-py3-none-any.whl", "assentd-1.dist-info/"
    with zipfile.ZipFile(f"{folder}/{name}", "w") as wheel:
        wheel.writestr(about + "METADATA", "Metadata-Version: 2.1\\nName: assentd\\nVersion: 1\\n")
        wheel.writestr(about + "WHEEL", "Wheel-Version: 1.0\\nRoot-Is-Purelib: true\\nTag: py3-none-any\\n")
        wheel.writestr(about + "RECORD", "")
    return name
"""


def test_the_install_line_works_as_written(tmp_path: Path) -> None:
    clone = tmp_path / "assent"
    clone.mkdir()
    (clone / "pyproject.toml").write_text(PROJECT)
    (clone / "backend.py").write_text(BACKEND)
    environment = {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "PIP_NO_INDEX": "1"}
    [commands] = [block.text for block in blocks(ROOT / "docs" / "tour.md") if "pip install" in block.text]
    script = commands.partition("assent up")[0]
    ended = subprocess.run(
        ["sh", "-ec", script], cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=300
    )
    assert "Successfully installed assentd" in ended.stdout, ended.stderr
