"""What programs and alert rules name outside the links of the manual is there."""

import re
import zipfile

from tests.promises.docs.markdown import ROOT, anchors
from tests.promises.golden.releases import PROGRAM

FOLDERS = ("actors", "raft", "kvstore", "assentd", "deploy", "bench", "examples")
ENDINGS = {".py", ".yml", ".yaml", ".tpl", ".txt", ".service", ".env", ".js"}
# The links in the programs, chart, units and alert rules of the last release. These run on after an upgrade,
# so a page or section stays even when nothing in this tree names it. The sections of the alarms stay, too.
RELEASED = {
    "backup.md": "",
    "configuration.md": "",
    "containers.md": "",
    "deployment.md": "",
    "disk.md": "",
    "django.md": "",
    "fastapi.md": "",
    "library.md": "",
    "members.md": "",
    "node.md": "",
    "operations.md": """
        a-job-is-overdue a-node-keeps-crashing backups-by-schedule clients-that-are-turned-away
        frequent-changes-of-the-leader limit_near member_behind member_silent no_leader
        one-program-floods-the-cluster puts-are-refused quorum_at_risk quota_exceeded
        slow-disks-networks-and-requests space_low the-archive-is-behind the-etcd-proxy-does-not-run
        writes-that-fail
    """,
    "protocol.md": "",
    "recipes.md": "",
    "recipes/keys.md": "",
    "reference/chart.md": "single-backups",
    "reference/exit-codes.md": "",
    "reference/json.md": "the-example-client",
    "reference/raft.md": "",
    "restore.md": "",
    "upgrade.md": "revisions-with-16-digits",
    "zeromq.md": "",
}


def test_the_pages_that_the_source_names_are_there() -> None:
    files = [path for folder in FOLDERS for path in (ROOT / folder).rglob("*") if path.suffix in ENDINGS]
    text = "\n".join(path.read_text(encoding="utf-8") for path in files)
    named = set(re.findall(r"\b(docs/[\w/-]+\.md)(?:#([\w-]+))?", text))
    assert len(named) > 10
    for page, heading in sorted(named):
        assert (ROOT / page).is_file(), page
        assert not heading or heading in anchors(ROOT / page), f"{page}#{heading}"


def test_the_sections_that_releases_name_stay() -> None:
    for page, sections in RELEASED.items():
        assert set(sections.split()) - anchors(ROOT / "docs" / page) == set(), page


def test_the_pages_and_headings_that_released_programs_name_stay() -> None:
    with zipfile.ZipFile(PROGRAM) as program:
        text = "\n".join(program.read(name).decode() for name in program.namelist() if name.endswith(".py"))
    named = set(re.findall(r'(?:"([\w ]+)" in )?(docs/[\w/-]+\.md)', text))
    assert len(named) > 10
    for heading, page in sorted(named):
        path = ROOT / page
        assert path.is_file(), page
        assert not heading or heading.lower().replace(" ", "-") in anchors(path), f"{heading} in {page}"
