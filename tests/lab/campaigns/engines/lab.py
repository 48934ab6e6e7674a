"""The lab: a Debian machine in namespaces, with a Docker engine of its own and no route out."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.lab.campaigns.engines import roots
from tests.lab.campaigns.engines.first_process import ENGINE_LOG, VARIABLES
from tests.lab.campaigns.engines.shell import COMMAND_SECONDS, Shell
from tests.unit.project.tree import ROOT

# A git repository with the files as they are now, in the lab and on its machines.
REPOSITORY = "/repository"
# The options of nsenter, and the names of their namespaces in /proc.
NAMESPACES = {"mount": "mnt", "net": "net", "pid": "pid", "ipc": "ipc", "uts": "uts", "cgroup": "cgroup"}
ENDING_SECONDS = 900  # the keeper deletes gigabytes of small files


class Lab:
    def __init__(self, cache: Path, namespaces: dict[str, str]) -> None:
        self._cache = cache
        variables = [f"{name}={value}" for name, value in VARIABLES.items()]
        entering = [f"--{option}={path}" for option, path in namespaces.items()]
        # The words that run a program of the lab, and those that run one of this machine in its network.
        self.entering = ["nsenter", *entering, "/usr/bin/env", "-i", *variables]
        self.entering_network = ["nsenter", f"--net={namespaces['net']}"]
        self._own = self.shell()

    def shell(self) -> Shell:
        return Shell("the lab", self.entering)

    def image(self, root: roots.Root) -> str:
        """Gives the engine that system as an image, and returns the image's name."""
        if self._own.attempt(f"docker image inspect {root.name}").returncode:
            packing = [
                "tar",
                "--numeric-owner",
                "--directory",
                roots.system(root, self._cache),
                "--create",
                ".",
            ]
            self.pipe(packing, f"docker import - {root.name}")
        return root.name

    def pipe(self, command: list, line: str) -> None:
        """Runs a command in the repository on this machine, and gives its output to a line in the lab."""
        with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE) as source:
            words = [*self.entering, "sh", "-ec", line]
            subprocess.run(
                words, stdin=source.stdout, stdout=subprocess.DEVNULL, check=True, timeout=COMMAND_SECONDS
            )
        assert source.returncode == 0, command

    def clear(self) -> None:
        """Removes all containers, with their volumes and networks. The images stay."""
        self._own.run("""docker ps --all --quiet | xargs --no-run-if-empty docker rm --force
            docker volume prune --all --force && docker network prune --force""")

    def logs(self) -> str:
        """Returns the last lines of the engine and of each container, or of its journal."""
        return self._own.attempt(f"""exec 2>&1; tail --lines 5 {ENGINE_LOG}; docker ps --all
            for name in $(docker ps --all --format '{{{{.Names}}}}'); do
              echo "--- $name"
              docker exec $name journalctl --lines 30 --no-pager 2>/dev/null | grep -v ^OCI ||
                docker logs --tail 30 $name
            done""").stdout

    def prepare(self) -> None:
        self._own.wait_until("docker info")
        listing = "git ls-files -z --cached --others --exclude-standard"
        self.pipe(
            ["sh", "-c", f"{listing} | tar --create --null --files-from - --ignore-failed-read"],
            f"""mkdir {REPOSITORY} && cd {REPOSITORY} && tar --extract --no-same-owner
            git init --quiet --initial-branch main && git add --all --force
            git -c user.name=lab -c user.email=lab@localhost commit --quiet --message Now""",
        )


@contextmanager
def started(cache: Path) -> Iterator[Lab]:
    """Nothing of the lab outlasts the block, or this process."""
    folders = [roots.system(roots.ENGINE, cache), roots.wheels(cache)]
    with ExitStack() as at_end:
        # In a session of its own, the keeper gets no Ctrl-C that would interrupt its clearing up.
        keeper = subprocess.Popen(
            [sys.executable, "-m", "tests.lab.campaigns.engines.keeper", *folders],
            cwd=ROOT,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            start_new_session=True,
        )
        at_end.callback(_end, keeper)
        pid = keeper.stdout.readline().decode().strip()
        assert pid, "the lab has not started, and the lines above say why"
        # A process id could come to mean a process of the machine. An open namespace stays the lab's.
        namespaces = {}
        for option, name in NAMESPACES.items():
            opened = at_end.enter_context(open(f"/proc/{pid}/ns/{name}"))
            namespaces[option] = f"/proc/{os.getpid()}/fd/{opened.fileno()}"
        lab = Lab(cache, namespaces)
        lab.prepare()
        yield lab


def _end(keeper: subprocess.Popen) -> None:
    keeper.communicate(timeout=ENDING_SECONDS)
    assert keeper.returncode == 0, "the keeper of the lab has failed, and the lines above say why"
