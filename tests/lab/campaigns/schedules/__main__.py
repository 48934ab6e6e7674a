"""`make campaign NAME=schedules`: five workers share jobs of each second, while workers and leaders fail.

One worker's clock is a minute ahead, and another's a minute behind. A watch records each claim that the
cluster has stored, and the workers write down what they really begin and end, by the true clock.
"""

import json
import random
import sys
import time
from collections import Counter, defaultdict
from functools import partial

from kvstore.client import Client
from tests.lab.campaigns.schedules import judge
from tests.lab.campaigns.schedules.worker import JOBS
from tests.lab.command import Command
from tests.lab.notes import of_kind, read_notes
from tests.lab.world import PYTHON, World, open_lab

APPS = "apps"
CLOCK_ERRORS = (60, -60, 0, 0, 0)


class Campaign(World):
    patience_seconds = 120  # for the jobs to catch up

    def __init__(self, lab, directory, seed):
        super().__init__(lab, directory, flags=())
        self.chance = random.Random(seed)
        self.claims = defaultdict(dict)  # by job and lease: (due second, attempt)
        self.states = {}
        self.faults = Counter()
        self.workers = []

    def on_batch(self, batch):
        for event in batch.events:
            if event.key.endswith(b"/schedule"):
                name = event.key.decode().split("/")[2]
                self.states[name] = state = json.loads(event.value)
                for run in state["running"]:
                    self.claims[name][run["lease"]] = run["due_ms"] // 1000, run["attempt"]

    def notes(self):
        return read_notes(self.directory / "workers.log", APPS)

    def harm(self):
        """One fault. It mostly hits the worker that began a run last."""
        fault = self.chance.choice(["killed workers", "paused workers"] * 2 + ["killed leaders"])
        self.faults[fault] += 1
        busy = [each["process"] for each in of_kind("begin", self.notes()[-3:])]
        numbers = [number for number, worker in enumerate(self.workers) if worker.process.pid in busy]
        number = self.chance.choice(numbers or range(5))
        worker = self.workers[number]
        assert worker.exit_code() is None, worker.last_words()
        if fault == "killed leaders":
            (leader := self.nodes.by_name[self.leader()]).kill()
            time.sleep(self.chance.uniform(0, 2))
            leader.start()
        elif fault == "killed workers":
            worker.restart()
        else:
            worker.pause()
            time.sleep(self.chance.uniform(0.5, 6))
            worker.resume()

    def strike(self, seconds):
        """Returns the last due second that is judged."""
        words = *PYTHON, "tests.lab.campaigns.schedules.worker", self.endpoints
        self.workers = [self.start(APPS, "workers", *words, error) for error in CLOCK_ERRORS]
        until = time.time() + seconds
        while time.time() < until:
            time.sleep(self.chance.uniform(2, 5))
            self.harm()
        self.until(
            lambda: all(self.is_past(name, until) for name in JOBS), lambda: f"the jobs: {self.states}"
        )
        for worker in self.workers:
            worker.kill()
        return int(until)

    def is_past(self, name, until):
        state = self.states[name]
        return min([state["claimed_ms"], *(run["due_ms"] for run in state["running"])]) > until * 1000

    def judge(self, name, last):
        """Prints the figures of a job, and returns what is wrong."""
        claims = {lease: claim for lease, claim in self.claims[name].items() if claim[0] <= last}
        notes = [each for each in self.notes() if each["job"] == f"/jobs/{name}" and each["due"] <= last]
        print(f"{name}: {judge.figures(claims, notes)}")
        return [f"{name}: {each}" for each in judge.complaints(name, claims, notes, last)]


def play(seed, directory, seconds):
    with open_lab(directory, APPS, isolated=False) as lab:
        campaign = Campaign(lab, directory, seed)
        campaign.begin()
        with (
            Client(campaign.endpoints.split(",")) as client,
            client.watch("/jobs/", prefix=True, deletes=False, on_batch=campaign.on_batch),
        ):
            last = campaign.strike(seconds)
        print(", ".join(f"{count} {fault}" for fault, count in sorted(campaign.faults.items())))
        problems = [problem for name in JOBS for problem in campaign.judge(name, last)]
        return problems + campaign.complaints_of_processes()


def main():
    command = Command("tests.lab.campaigns.schedules", __doc__, minutes=5)
    options = command.parse_args()
    return command.play(partial(play, seconds=60 * options.minutes), options.seed)


if __name__ == "__main__":
    sys.exit(main())
