"""A reader's shell on some machine, and the lines of a page that the reader types into it."""

import itertools
import re
import shlex
import subprocess
import tempfile

from tests.harness.waiting import wait_for
from tests.promises.docs.excerpts import type_and_compare
from tests.promises.docs.markdown import blocks, section
from tests.unit.project.tree import ROOT

COMMAND_SECONDS = 600
WAIT_SECONDS = 180

_numbers = itertools.count()


def block(page: str, words: str) -> str:
    """Returns the first block of a page, such as "docs/containers.md", that has these words."""
    found = [each.text for each in blocks(ROOT / page) if words in each.text]
    assert found, f"{page} has no block with {words!r}"
    return found[0]


def unit_block(words: str) -> str:
    """Returns the first block with these words in the manual's section about systemd."""
    text = section(ROOT / "docs/deployment.md", "systemd")
    found = [each for each in re.findall(r"(?ms)^```[^\n]*\n(.*?)\n```$", text) if words in each]
    assert found, f"the section about systemd has no block with {words!r}"
    return found[0]


class Shell:
    """A bash of root. Its folder and its exported variables last from one call to the next."""

    def __init__(self, name: str, entering: list[str]) -> None:
        """`entering` are the words that run a command on that machine."""
        self.name, self._entering = name, entering
        self._state = f"~/.shell-{next(_numbers)}"

    def attempt(self, lines: str, *, given: bytes = b"") -> subprocess.CompletedProcess[str]:
        """Runs the lines up to the first that fails, with `given` as their input."""
        # A program that goes on in the background would keep a pipe open, so the output goes to files.
        with tempfile.TemporaryFile() as stdout, tempfile.TemporaryFile() as stderr:
            command = self._command(lines)
            done = subprocess.run(command, input=given, stdout=stdout, stderr=stderr, timeout=COMMAND_SECONDS)
            return subprocess.CompletedProcess(lines, done.returncode, _text(stdout), _text(stderr))

    def run(self, lines: str, *, given: bytes = b"") -> str:
        """Returns what the lines print. All must succeed."""
        done = self.attempt(lines, given=given)
        assert done.returncode == 0, self._describe(done)
        return done.stdout

    def wait_until(self, lines: str, *, seconds: float = WAIT_SECONDS) -> str:
        """Repeats the lines until they succeed, and returns what they then print."""
        attempts = []

        def has_succeeded() -> bool:
            attempts[:] = [self.attempt(lines)]
            return attempts[0].returncode == 0

        wait_for(has_succeeded, lambda: self._describe(attempts[0]), seconds=seconds)
        return attempts[0].stdout

    def sees(self, page: str, words: str) -> None:
        """Types the page's command that has these words, and checks the output that the page shows."""
        type_and_compare(ROOT / page, words, self.run)

    def write(self, path: str, text: str) -> None:
        self.run(f"cat > {shlex.quote(path)}", given=text.encode())

    def _command(self, lines: str) -> list[str]:
        script = f"""cd; [ ! -e {self._state} ] || . {self._state}
            trap '{{ export -p; printf "cd %q\\n" "$PWD"; }} > {self._state}' EXIT
            set -e\n{lines}"""
        return [*self._entering, "bash", "-c", script]

    def _describe(self, done: subprocess.CompletedProcess[str]) -> str:
        return f"on {self.name}:\n{done.args}\nended with {done.returncode}:\n{done.stdout}{done.stderr}"


def _text(file) -> str:
    file.seek(0)
    return file.read().decode(errors="replace")
