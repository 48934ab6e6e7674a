"""Runs `assent` as processes, as an operator does."""

import json
import os
import subprocess
import sys
from dataclasses import replace

from kvstore.system.key_files import write_client_keys
from tests.harness.process_cluster import ROOT

WAIT_SECONDS = 120


class Commands:
    """They are root's, and reach `cluster`. Leaving the `with` ends those that still run."""

    def __init__(self, cluster, variables=()):
        self.cluster, self.running = cluster, []
        self.log = cluster.directory / "archiver.log"
        reach = {"ASSENT_ENDPOINTS": ",".join(cluster.endpoints)}
        if keys := cluster.client_keys():
            key_file = cluster.directory / "root.key"
            write_client_keys(key_file, replace(keys, endpoints=tuple(cluster.endpoints)), overwrite=True)
            reach = {"ASSENT_KEYS": str(key_file)}
        usual = {
            name: value for name, value in os.environ.items() if not name.startswith(("ASSENT_", "AWS_"))
        }
        self.environment = usual | reach | {"PYTHONPATH": str(ROOT)} | dict(variables)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()

    def run(self, *words, expect=0, **variables):
        done = subprocess.run(
            self._command(words),
            env=self.environment | variables,
            capture_output=True,
            text=True,
            timeout=WAIT_SECONDS,
        )
        assert expect in (None, done.returncode), f"{words}: {done.returncode}: {done.stdout}{done.stderr}"
        return done

    def json(self, *words):
        return json.loads(self.run(*words, "-w", "json").stdout)

    def start(self, *words):
        with self.log.open("ab") as log:
            process = subprocess.Popen(self._command(words), env=self.environment, stdout=log, stderr=log)
        self.running.append(process)
        return process

    def kill(self):
        while self.running:
            process = self.running.pop()
            process.kill()
            process.wait()

    def _command(self, words):
        return [sys.executable, "-m", "kvstore.cli", "--timeout", "30", *map(str, words)]
