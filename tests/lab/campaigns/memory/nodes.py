"""Real nodes with seeds under a hard limit of memory, and the runbook for a full one."""

import os
import re
import resource
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

from kvstore.errors import SpaceExceeded
from tests.harness.process_cluster import ROOT, ProcessCluster

WAIT_SECONDS = 180


class LimitedCluster(ProcessCluster):
    """`program` is the directory with the source of the nodes and of the command line."""

    def __init__(self, directory, limit_mib, size=3, program=ROOT):
        super().__init__(directory, size, arguments=["--election-timeout-ms", "1000"])
        self.limit_bytes, self.program = limit_mib << 20, program

    def program_of(self, name):
        return self.program

    def membership_flags(self):
        return {"--seeds": ",".join(each.removeprefix("tcp://") for each in self.peer_endpoints.values())}

    def start(self, name):
        super().start(name)
        resource.prlimit(self.pid(name), resource.RLIMIT_DATA, (self.limit_bytes, self.limit_bytes))

    def peak_mib(self, name):
        self._check_processes()
        return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{self.pid(name)}/status").read_text())[1]) >> 10

    def wipe(self, name):
        self.kill(name)
        shutil.rmtree(self.data_directory(name))

    def settle(self):
        self.wait_for_leader(WAIT_SECONDS)
        for name in self.names:
            self.wait_until_caught_up(name, WAIT_SECONDS)
        self.wait_for(
            "a vote for each node",
            lambda: all((self.status(name) or {}).get("is_counted") for name in self.names),
            WAIT_SECONDS,
        )

    def follow_runbook(self, client, path):
        """Types the commands under "Do" in the runbook `memory_low`, and waits until a put is accepted."""
        section = (ROOT / "docs/operations.md").read_text().split("### memory_low")[1].split("###")[0]
        lines = re.findall(r"`assent ((?:del|compact) [^`]*)`", section.split("**Do:**")[1])
        assert len(lines) == 2, lines
        for line in lines:
            self._type(line.replace("PATH", path).replace("REV", str(client.prefix("/probe").revision)))

        def takes_puts():
            try:
                return client.put("/probe", "")
            except SpaceExceeded:
                return None

        self.wait_for("an accepted put after the runbook", takes_puts, 60)

    def _type(self, line):
        command = [sys.executable, "-m", "kvstore.cli", "--endpoints", ",".join(self.endpoints)]
        done = subprocess.run(
            [*command, "--timeout", "20", *shlex.split(line)],
            cwd=self.program,
            env={key: value for key, value in os.environ.items() if not key.startswith("ASSENT_")},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=2 * WAIT_SECONDS,
        )
        assert done.returncode == 0, f"assent {line}: {done.stderr}"
