"""The guides: the tour's service, the tables for users of other stores, and the actors. Their code runs."""

import functools
import os
import re
import signal
import subprocess
import sys
from contextlib import ExitStack

import pytest
import yaml

from kvstore.testing.ports import free_ports
from tests.harness.process_cluster import ProcessCluster
from tests.harness.waiting import wait_for
from tests.promises.docs.markdown import ROOT, blocks, blocks_below
from tests.promises.docs.tour import COMMAND_SECONDS, environment, shape
from tests.unit.kvstore.recipes.timed_cluster import TimedCluster

DOCS = ROOT / "docs"


def code_of(page):
    """The Python blocks of a page, and what stands as code in the last column of its tables, in order."""
    lines = [""] * len(page.read_text(encoding="utf-8").splitlines())  # so that an error has the page's line
    for block in blocks(page):
        code = block.text.splitlines() if block.info == "python" else []
        lines[block.line : block.line + len(code)] = code
    for number, line in enumerate(page.read_text(encoding="utf-8").splitlines()):
        if line.startswith("| "):
            lines[number] = "\n".join(re.findall(r"`([^`]+)`", line.split(" | ")[-1]))
    return "\n".join(lines)


def test_two_processes_of_actors_talk():
    [code] = [block.text for block in blocks_below(DOCS / "reference" / "raft.md", "Actors")]
    ports = iter(free_ports(2))
    command = [sys.executable, "-c", re.sub(r":780[12]", lambda _: f":{next(ports)}", code)]
    with subprocess.Popen([*command, "n1", "n2"], cwd=ROOT) as greeter:
        try:
            done = subprocess.run(
                [*command, "n2", "n1"], cwd=ROOT, capture_output=True, text=True, timeout=COMMAND_SECONDS
            )
        finally:
            greeter.kill()
    assert (done.returncode, done.stdout) == (0, "Hello, Ada!\n"), done.stderr


def test_the_code_for_users_of_other_systems_runs():
    with TimedCluster() as cluster:
        done = subprocess.run(
            [sys.executable, "-c", code_of(DOCS / "coming-from.md")],
            capture_output=True,
            text=True,
            env=os.environ | {"ASSENT_ENDPOINTS": ",".join(cluster.endpoints), "PYTHONPATH": str(ROOT)},
            timeout=COMMAND_SECONDS,
        )
    assert (done.returncode, done.stderr) == (0, "")


class Reader:
    """Follows the tour, in a folder with its programs."""

    def __init__(self, folder, cluster):
        self.folder = folder
        self.environment = environment(cluster)
        self.environment["PATH"] = f"{ROOT / 'bin'}{os.pathsep}{self.environment['PATH']}"

    def start(self, program, output):
        with (self.folder / output).open("w") as file:
            return subprocess.Popen(
                [sys.executable, program], cwd=self.folder, env=self.environment, stdout=file
            )

    def type(self, command, expected):
        """Repeats a command until it shows what is expected: programs learn of a change a moment later."""
        run = functools.partial(
            subprocess.run, command, shell=True, cwd=self.folder, env=self.environment, text=True
        )
        wait_for(lambda: shape(run(stdout=subprocess.PIPE).stdout) == shape(expected), command)

    def wait_for_chores(self, output):
        wait_for(lambda: "chores" in (self.folder / output).read_text(), f"chores in {output}")


def test_the_first_service_shows_what_the_tour_says(tmp_path):
    page = DOCS / "tour.md"
    service, caller = (block.text for block in blocks(page) if block.info == "python")
    (tmp_path / "greeter.py").write_text(service, encoding="utf-8")
    (tmp_path / "caller.py").write_text(caller, encoding="utf-8")
    shown = "\n".join(block.text for block in blocks(page) if block.info == "console service")
    parts = [part.partition("\n") for part in re.split(r"^\$ ", shown, flags=re.MULTILINE)[1:]]
    (configure, revision), *others = [(command, expected) for command, _, expected in parts]
    assert len(others) == 3
    with ProcessCluster(tmp_path / "cluster") as cluster, ExitStack() as at_end:
        reader = Reader(tmp_path, cluster)
        reader.type(configure, revision)
        first = at_end.enter_context(reader.start("greeter.py", "first"))
        at_end.callback(first.kill)
        reader.wait_for_chores("first")
        second = at_end.enter_context(reader.start("greeter.py", "second"))
        at_end.callback(second.kill)
        for command, expected in others:
            reader.type(command, expected)
        first.kill()
        reader.wait_for_chores("second")
        reader.type(*others[-1])
        second.send_signal(signal.SIGINT)
        assert second.wait(COMMAND_SECONDS) == 0


def leaves(navigation):
    if isinstance(navigation, str):
        return [navigation]
    parts = navigation.values() if isinstance(navigation, dict) else navigation
    return [page for part in parts for page in leaves(part)]


SITE = leaves(yaml.safe_load((ROOT / "mkdocs.yml").read_text(encoding="utf-8"))["nav"])


@pytest.mark.parametrize("page", SITE)
def test_links_lead_to_files(page):
    """A forge also shows folders; the site has none."""
    text = re.sub(r"^```.*?^```|`[^`\n]*`", "", (ROOT / page).read_text(encoding="utf-8"), flags=re.M | re.S)
    links = re.findall(r"\]\((?!https?:|#)([^)#]+)", text)
    assert [link for link in links if not (ROOT / page).parent.joinpath(link).is_file()] == []
