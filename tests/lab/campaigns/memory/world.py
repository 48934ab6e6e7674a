"""Real nodes with seeds under a hard limit of memory, and the runbook for a full one."""

import re
import shlex
import sys
from contextlib import suppress
from pathlib import Path

from kvstore.errors import SpaceExceeded
from tests.harness.waiting import WaitedInVain
from tests.lab.hosts import ROOT
from tests.lab.world import WITNESS, World


class LimitedWorld(World):
    """`source` is the directory with the packages of the nodes and of the command line."""

    patience_seconds = 180

    def __init__(self, lab, directory, limit_mib, source):
        self._python = "env", f"PYTHONPATH={source}", sys.executable, "-P"
        limited = "prlimit", f"--data={limit_mib << 20}", *self._python
        flags = "--election-timeout-ms", "1000"
        super().__init__(lab, directory, has_seeds=True, python=limited, flags=flags)

    def supervise(self):
        if complaints := self.complaints_of_processes():
            raise WaitedInVain("\n".join(complaints))

    def peak_mib(self, name):
        self.supervise()
        status = Path(f"/proc/{self.nodes.by_name[name].process.pid}/status").read_text()
        return int(re.search(r"VmHWM:\s*(\d+)", status)[1]) >> 10

    def settle(self):
        def have_caught_up():
            found = self.nodes.statuses().values()
            committed = found and all(found) and max(each["commit_index"] for each in found)
            return committed and all(
                each["is_counted"] and each["applied_index"] >= committed for each in found
            )

        self.heal()
        self.agree()
        self.until(have_caught_up, "a vote and the whole log for each node")

    def follow_runbook(self, client, path):
        """Types the commands under "Do" in the runbook `memory_low`, and waits until a put is accepted."""
        section = (ROOT / "docs/operations.md").read_text().split("### memory_low")[1].split("###")[0]
        lines = re.findall(r"`assent ((?:del|compact) [^`]*)`", section.split("**Do:**")[1])
        assert len(lines) == 2, lines
        assent = *self._python, "-m", "kvstore.cli", "--endpoints", self.endpoints, "--timeout", "20"
        for line in lines:
            typed = line.replace("PATH", path).replace("REV", str(client.prefix("/probe").revision))
            self.output_of(WITNESS, *assent, *shlex.split(typed))

        def takes_puts():
            with suppress(SpaceExceeded):
                return client.put("/probe", "")
            return None

        self.until(takes_puts, "an accepted put after the runbook", seconds=60)
