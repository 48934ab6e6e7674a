"""The text of the Dockerfile, and the settings that it gives a node."""

import re

from tests.unit.project.tree import ROOT

TEXT = (ROOT / "deploy/container/Dockerfile").read_text(encoding="utf-8").replace("\\\n", "")
ENVIRONMENT = dict(re.findall(r"(ASSENT_\w+)=(\S+)", TEXT))
