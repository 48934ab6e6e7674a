"""`python -m tests.lab.campaigns.chart.manifests HELM` makes the plain manifests from the chart.

It also copies the alert rules into the chart, which cannot read a file outside.
Each manifest has a digest of the chart. So a test sees without Helm whether the manifests are outdated.
"""

import hashlib
import re
import shutil
import subprocess
import sys

from tests.unit.project.tree import ROOT

CHART = ROOT / "deploy/helm"
PLAIN = ROOT / "deploy/kubernetes"
RULES = ROOT / "deploy/prometheus/alerts.yml"
# By file: its first lines, its templates, and the values.
FILES = {
    "assent.yaml": (
        "Three encrypted nodes of Assent, each with its own volume: docs/containers.md says how to use them.",
        ("services", "nodes", "jobs"),
        "archive.secret=assent-archive,backups.enabled=true",  # so the Jobs make the key of the other two
    ),
    "archive.yaml": (
        """The archive of the nodes of assent.yaml, to object storage. Make its secret first. With
ASSENT_RESTORE_FROM in it, nodes that have lost all volumes begin with the archive's newest state.
  kubectl create secret generic assent-archive --from-literal=ARCHIVE=s3://backups/assent \\
    --from-literal=ASSENT_RESTORE_FROM=s3://backups/assent --from-literal=ASSENT_ALLOW_EMPTY_SOURCE=true \\
    --from-literal=AWS_ACCESS_KEY_ID=… --from-literal=AWS_SECRET_ACCESS_KEY=…
Only the very first start may begin empty. After the first backup, forbid that, and restart the nodes:
  kubectl patch secret assent-archive --patch '{"data": {"ASSENT_ALLOW_EMPTY_SOURCE": null}}'
  kubectl rollout restart statefulset assent
To encrypt a new archive, make a key with `assent snapshot new-key encryption.key`, and keep a copy outside
of this cluster. Add --from-literal=ASSENT_ENCRYPTION_KEY=/encryption/encryption.key above, and run:
  kubectl create secret generic assent-encryption --from-file=encryption.key""",
        ("archive",),
        "archive.address=$(ARCHIVE),archive.secret=assent-archive",
    ),
    "backup.yaml": (
        "Regular backups of the nodes of assent.yaml, on a volume of their own.",
        ("backup",),
        "backups.enabled=true",
    ),
}


def origin():
    """The line that says from which chart a manifest was made."""
    sources = [CHART / "values.yaml", *sorted((CHART / "templates").iterdir())]
    digest = hashlib.sha256(b"".join(file.read_bytes() for file in sources)).hexdigest()[:12]
    return f"# `make manifests` has made this file from the chart in deploy/helm ({digest})."


def rendered(helm, file):
    about, templates, values = FILES[file]
    shown = [f"--show-only=templates/{name}.yaml" for name in templates]
    command = [helm, "template", "assent", CHART, "--set", values, *shown]
    text = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout
    # Without Helm, hooks are ordinary objects.
    text = re.sub(r"(?m)^(# Source: .*| +helm\.sh/hook.*|)\n", "", text)
    text = re.sub(r"(?m)^  annotations:.*\n(?!    )", "", text)
    text = re.sub(r"(?m)^  namespace: .*\n", "", text)  # the files fit every namespace
    return "".join(f"# {line}\n" for line in about.splitlines()) + f"#\n{origin()}\n{text}"


if __name__ == "__main__":
    shutil.copyfile(RULES, CHART / "files/alerts.yml")
    for name in FILES:
        (PLAIN / name).write_text(rendered(sys.argv[1], name), encoding="utf-8")
