"""The lines of the guides for operators, typed on the three hosts of a lab.

All hosts see one directory, which stands for the copies of key files and backups.
"""

import os
import re
import subprocess
import sys
import time
from pathlib import Path

from tests.lab.hosts import Lab
from tests.promises.docs.markdown import ROOT, blocks

NAMES = ("n1", "n2", "n3")
DEADLINE_SECONDS = 90.0


def commands_of(page: str) -> list[str]:
    """The lines of the blocks that show no output."""
    found = [block.text for block in blocks(ROOT / "docs" / page) if block.info == "sh"]
    return "\n".join(found).splitlines()


class Operator:
    def __init__(self, lab: Lab, directory: Path) -> None:
        self.lab, self.directory = lab, directory
        path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
        self.environment = {"PATH": path, "PYTHONPATH": str(ROOT)}

    def start(self, name: str, command: str) -> tuple[subprocess.Popen[bytes], Path]:
        """Returns the process, and the file with what it writes."""
        for number, each in enumerate(NAMES, 1):
            command = re.sub(rf"\b10\.0\.0\.{number}\b", self.lab.hosts[each].address, command)
        log = self.directory / f"{name}-{time.monotonic_ns()}.log"
        shell = ["bash", "-c", f"cd {self.directory} && exec {command}"]
        return self.lab.hosts[name].start(shell, log, environment=self.environment), log

    def start_node(self, name: str, command: str) -> subprocess.Popen[bytes]:
        """Hosts that share the loopback interface also share their name, and all their addresses."""
        own = re.sub(r"--data-dir \S+", f"--data-dir data-{name}", command)
        if not self.lab.is_isolated:
            own += f" --name {name} --peer tcp://{self.lab.hosts[name].address}:7101"
        return self.start(name, own)[0]

    def run(self, name: str, command: str) -> tuple[int, str]:
        """Returns the exit code, and the output with the addresses of the guides."""
        process, log = self.start(name, command)
        code, output = process.wait(DEADLINE_SECONDS), log.read_text()
        for number, each in enumerate(NAMES, 1):
            output = output.replace(self.lab.hosts[each].address, f"10.0.0.{number}")
        return code, output

    def set_up(self) -> list[subprocess.Popen[bytes]]:
        """Follows the shortest setup of docs/security.md, and returns the nodes."""
        make_keys, start_node, *others = commands_of("security.md")
        assert self.run("n1", make_keys)[0] == 0
        nodes = [self.start_node(name, start_node) for name in NAMES]
        for command in others:
            if "cluster init" in command and not self.lab.is_isolated:
                continue  # nodes on loopback need none
            code, output = self.run("n2", command)
            assert code == 0, f"{command}: {output}"
        return nodes
