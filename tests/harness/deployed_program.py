"""A user's program that is deployed again and again, for tests of workers.

It prints `ready` once it handles SIGTERM. Whatever it writes to its standard error is a fault.
"""

import subprocess

from tests.harness.waiting import WAIT_SECONDS, wait_for


class Program:
    """Runs within its `with` block. All its deployments add to the same files beside `path`."""

    def __init__(self, path, command, variables, cwd=None):
        self.name, self._command, self._options = path.name, command, {"env": variables, "cwd": cwd}
        self._output, self._errors = path.with_suffix(".out"), path.with_suffix(".err")
        self._starts = 0

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self._process.kill()
        self._process.wait(WAIT_SECONDS)

    def start(self):
        with self._output.open("a") as output, self._errors.open("a") as errors:
            self._process = subprocess.Popen(self._command, stdout=output, stderr=errors, **self._options)
        self._starts += 1

    def wait_until_ready(self):
        wait_for(lambda: self._printed().count("ready") == self._starts, f"the start of {self.name}")

    def stop(self):
        """Sends SIGTERM, after which the program must end with 0."""
        self.wait_until_ready()
        assert self._process.poll() is None, f"{self.name} has ended by itself"
        self._process.terminate()
        self._process.wait(WAIT_SECONDS)
        self.check()

    def redeploy(self):
        self.stop()
        self.start()

    def check(self):
        code, errors = self._process.poll(), self._errors.read_text()
        assert not errors, f"{self.name} has seen an error:\n{errors[:4000]}"
        assert not code, f"{self.name} has ended with {code}"

    def lines(self):
        """Returns what it has printed, without `ready`. Fails if the program has."""
        return [line for line in self._printed() if line != "ready"]

    def _printed(self):
        self.check()
        return self._output.read_text().split("\n")[:-1]
