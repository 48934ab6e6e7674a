"""The reader of the pages about Docker, whose machine is the lab."""

import re

from tests.lab.campaigns.engines import roots
from tests.lab.campaigns.engines.lab import REPOSITORY, Lab
from tests.lab.campaigns.engines.shell import Shell, block
from tests.unit.project.tree import ROOT

TOUR, PAGE = "docs/tour.md", "docs/containers.md"
DOCKERFILE = ROOT / "deploy/container/Dockerfile"
# The base image offers this release of a library, too. A build that ignores constraints.txt takes it.
NEWER_LIBRARY = """mkdir json5-999.dist-info && cd json5-999.dist-info
    printf 'Metadata-Version: 2.1\\nName: json5\\nVersion: 999\\n' > METADATA
    printf 'Wheel-Version: 1.0\\nRoot-Is-Purelib: true\\nTag: py3-none-any\\n' > WHEEL
    touch RECORD && cd ..
    python3.15 -m zipfile --create wheels/json5-999-py3-none-any.whl json5-999.dist-info"""


def reader(lab: Lab) -> Shell:
    """Returns a shell in a clone, with `assent` installed as the tour says, and with the base image."""
    shell = lab.shell()
    if shell.attempt("test -d assent").returncode:
        _make_base_image(lab)
        *installing, _ = block(TOUR, "pip install").splitlines()  # the last line would run nodes
        shell.run(f"git clone {REPOSITORY} assent")
        shell.run("\n".join(installing))
    shell.run(". venv/bin/activate && cd assent")
    return shell


def reader_with_image(lab: Lab) -> Shell:
    shell = reader(lab)
    shell.run(block(PAGE, "docker build"))
    return shell


def _make_base_image(lab: Lab) -> None:
    [name] = set(re.findall(r"^FROM (\S+)", DOCKERFILE.read_text(), re.MULTILINE))
    lab.shell().run(f"""mkdir base && cd base && cp --recursive /wheels . && {NEWER_LIBRARY}
        printf 'FROM {lab.image(roots.BASE)}\\nCOPY wheels /wheels\\nENV LANG=C.UTF-8\\n' > Dockerfile
        docker build --tag {name} .""")
