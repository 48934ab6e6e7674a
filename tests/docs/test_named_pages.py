"""What programs and alert rules name outside the links of the manual is there."""

from __future__ import annotations

import re
import zipfile

from tests.docs.markdown import ROOT, anchors

FOLDERS = ("actors", "raft", "kvstore", "assentd", "deploy", "bench", "examples")
ENDINGS = {".py", ".yml", ".yaml", ".tpl", ".txt", ".service", ".env", ".js"}
# Released programs and alert rules send operators to these sections of docs/operations.md, and to those of
# the alarms. They run on after an upgrade, so a section stays even when nothing in this tree names it.
RELEASED = {
    "a-job-is-overdue",
    "a-lost-majority",
    "a-node-keeps-crashing",
    "backups-by-schedule",
    "clients-that-are-turned-away",
    "frequent-changes-of-the-leader",
    "one-program-floods-the-cluster",
    "slow-disks-networks-and-requests",
    "the-archive-is-behind",
    "writes-that-fail",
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
    assert RELEASED - anchors(ROOT / "docs" / "operations.md") == set()


def test_the_pages_and_headings_that_released_programs_name_stay() -> None:
    named = set()
    for release in (ROOT / "tests" / "golden").glob("program-*.zip"):
        with zipfile.ZipFile(release) as program:
            text = "\n".join(
                program.read(name).decode() for name in program.namelist() if name.endswith(".py")
            )
        named.update(re.findall(r'(?:"([\w ]+)" in )?(docs/[\w/-]+\.md)', text))
    assert len(named) > 10
    for heading, page in sorted(named):
        path = ROOT / page.replace("seeds.md", "members.md")  # the changelog of 0.5 leads there
        assert path.is_file(), page
        assert not heading or heading.lower().replace(" ", "-") in anchors(path), f"{heading} in {page}"
