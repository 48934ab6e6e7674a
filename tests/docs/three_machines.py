"""docs/three-machines.md, typed from top to bottom on the four hosts of a lab, after the installation.

It needs openssl, curl and etcdctl, so the suite leaves it out. After a change of the page, run

    .venv/bin/python -m pytest tests/docs/three_machines.py

The word after the language of a block says where it is typed: `workstation`, `nodes` or `n1`.
"""

from __future__ import annotations

import os
import re
import sys
import time
from pathlib import Path

from tests.docs.markdown import ROOT, blocks
from tests.lab.hosts import Lab

NODES = ("n1", "n2", "n3")
PATH = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
DEADLINE_SECONDS = 120.0
# The hosts share one file system, in which each has a folder beside the others.
SCP = 'scp() { target=${*: -1}; target=${target%:*}; cp "${@:1:$#-1}" "../n${target##*.}/"; }'


class Reader:
    """Has a shell on each host, which keeps what was exported."""

    def __init__(self, lab: Lab, directory: Path) -> None:
        self.lab, self.directory = lab, directory
        self.network = lab.hosts["n1"].address.removesuffix("1")
        self.programs = {}
        for name in lab.hosts:
            (directory / name).mkdir()
            (directory / name / "exported").touch()

    def start(self, name: str, script: str):
        log = self.directory / f"{name}-{time.monotonic_ns()}.log"
        script = f"cd {self.directory / name}\n. ./exported\n{SCP}\n{script.replace('10.0.0.', self.network)}"
        environment = {"PATH": PATH, "PYTHONPATH": str(ROOT)}
        return self.lab.hosts[name].start(["bash", "-ec", script], log, environment=environment), log

    def type(self, name: str, text: str) -> str:
        """A program for the background becomes a process of the lab, which ends it."""
        text, _, background = text.partition("nohup ")
        shell, log = self.start(name, f"{text}\nexport -p > exported")
        assert shell.wait(DEADLINE_SECONDS) == 0, f"{text}\n{log.read_text()}"
        if background:
            if name in self.programs:
                self.programs[name].wait(DEADLINE_SECONDS)
            self.programs[name], _ = self.start(name, f"exec {background.removesuffix('&')}")
        return log.read_text()

    def wait_for_nodes(self) -> None:
        for number in (1, 2, 3):
            for question in (f"https://10.0.0.{number}:7301/readyz", f"https://10.0.0.{number}:2379/livez"):
                # Without a client certificate, curl fails at an etcd proxy, but not with 7: "could not
                # connect".
                is_up = "[ $? != 7 ]" if ":2379" in question else "false"
                self.type(
                    "workstation", f"until curl -fs --cacert ca.pem {question} || {is_up}; do sleep 0.2; done"
                )


def test_a_reader_can_follow_it(tmp_path):
    shown = ""
    with Lab(tmp_path / "lab", (*NODES, "workstation")) as lab:
        reader = Reader(lab, tmp_path)
        for block in blocks(ROOT / "docs" / "three-machines.md"):
            place = block.info.removeprefix("sh ")
            if place == "nodes":
                for name in NODES:
                    reader.type(name, block.text.replace("i=1", f"i={name[1]}", 1))
                reader.wait_for_nodes()
            elif place in lab.hosts:
                shown += reader.type(place, block.text)
        reader.wait_for_nodes()
    for line in ("/app/greeting\nhello", "assent_raft_has_leader 1.0", "saved 1 key .*", "still here"):
        assert re.search(f"^{line}$", shown, re.MULTILINE), shown
