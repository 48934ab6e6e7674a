"""Three workers run the bank's task, while they and the leader are killed. `task_judge.py` has the rules.

Each round kills a busy worker together with the leader. Then a task pauses its worker until another has
finished it. In the end, one task kills each worker that runs it.
"""

import json
import random
import signal
import subprocess
import sys
import time
from collections import Counter, defaultdict
from contextlib import suppress

import django
from django.tasks.exceptions import TaskResultDoesNotExist

from assentd import AssentError, Queue
from tests.harness.waiting import wait_for
from tests.lab.campaigns.web_servers.postgres import is_paused
from tests.lab.campaigns.web_servers.task_judge import FINAL, Run, View, complaint
lazy from tests.lab.campaigns.web_servers.traced_task import traced

WAIT_SECONDS = 180.0
PATH = "/django/default"
WORKER = [sys.executable, "-m", "examples.django_bank.manage", "assent_worker", "--concurrency=4"]
ACCOUNT, NO_ACCOUNT = 1, 2
BACKLOG = 30


def process_ids(worker_ids):
    return tuple(int(each.split("-")[-2]) for each in worker_ids)


class Story:
    def __init__(self, database, log):
        self.database, self.log = database, log
        self.workers, self.disturbed = [], set()
        self.stored, self.read = defaultdict(list), {}  # the views of each task
        self.open = set()

    def start_worker(self):
        return subprocess.Popen(WORKER, stdout=self.log, stderr=self.log)

    def note_writes(self, batch):
        for event in batch.events:
            record = json.loads(event.value)
            errors = tuple(each["traceback"] for each in record["errors"])
            view = View(record["status"], record["return_value"], errors, process_ids(record["worker_ids"]))
            self.stored[record["id"]].append(view)

    def enqueue(self, number, fault=""):
        task = traced.enqueue(number, fault).id
        self.open.add(task)
        return task

    def look(self, task):
        try:
            result = traced.get_result(task)
        except TaskResultDoesNotExist:
            view = View("MISSING")
        else:
            value = result.return_value if result.status == "SUCCESSFUL" else None
            errors = tuple(each.traceback for each in result.errors)
            view = View(result.status, value, errors, process_ids(result.worker_ids))
        self.read.setdefault(task, []).append(view)
        if view.status in FINAL:
            self.open.discard(task)

    def until(self, condition, *, adds=True):
        """Plays the site and the workers' supervisor. Returns the condition's last result."""
        deadline = time.monotonic() + WAIT_SECONDS
        while not (found := condition()) and time.monotonic() < deadline:
            for at, worker in enumerate(self.workers):
                if worker.poll() is not None:
                    assert worker.returncode == -signal.SIGKILL, f"a worker ended with {worker.returncode}"
                    self.disturbed.add(worker.pid)
                    self.workers[at] = self.start_worker()
            with suppress(AssentError):  # an election can outlast a call
                while adds and len(self.open) < BACKLOG:
                    self.enqueue(NO_ACCOUNT if random.random() < 0.2 else ACCOUNT)
                for task in [*self.open]:
                    self.look(task)
            time.sleep(0.1)
        return found

    def runs(self, task):
        rows = self.database.execute("SELECT attempt, process, outcome FROM runs WHERE task = %s", [task])
        return [Run(*row) for row in rows]

    def busy_workers(self):
        busy = {row[0] for row in self.database.execute("SELECT process FROM runs WHERE outcome = ''")}
        return [each for each in self.workers if each.pid in busy]

    def kill_a_worker_and_the_leader(self, cluster):
        leader = cluster.wait_for_leader()
        random.choice(self.until(self.busy_workers)).kill()
        cluster.kill(leader)
        enough = len(self.read) + BACKLOG
        assert self.until(lambda: len(self.read) >= enough), "no task ends"
        cluster.start(leader)
        cluster.wait_until_caught_up(leader)

    def pause_a_worker(self):
        task = self.enqueue(ACCOUNT, "pauses")
        [worker] = self.until(lambda: [each for each in self.workers if is_paused(each.pid)])
        self.disturbed.add(worker.pid)
        assert self.until(lambda: task not in self.open), "nobody takes over from a paused worker"
        worker.send_signal(signal.SIGCONT)
        assert self.until(lambda: all(run.outcome for run in self.runs(task))), "a paused run does not end"

    def play(self, cluster, queue, rounds):
        for _ in range(rounds):
            self.kill_a_worker_and_the_leader(cluster)
            self.pause_a_worker()
        crashing = self.enqueue(ACCOUNT, "crashes")
        self.until(lambda: crashing not in self.open)
        self.until(lambda: not (self.open or queue.length()), adds=False)

    def complaints(self):
        """Also judges the tasks whose enqueue() has raised, if they ran."""
        ran = [row[0] for row in self.database.execute("SELECT task FROM runs")]
        [balance] = self.database.execute("SELECT balance FROM django_bank_account").fetchone()
        statement = {"balance": balance, "deposits": balance}
        for task in sorted({*self.open, *self.read, *self.stored, *ran}):
            self.look(task)
            facts = self.stored[task], self.read[task], self.runs(task)
            if text := complaint(*facts, self.disturbed, statement):
                yield f"{task}: {text}\n  stored {facts[0]}\n  read {facts[1][-1]}\n  ran {facts[2]}"


def run(cluster, client, database, log, rounds):
    """The environment must name the cluster and Django's settings. Account 1 has deposits of 1."""
    django.setup()
    database.execute("CREATE TABLE runs (task text, attempt int, process int, outcome text)")
    story, queue = Story(database, log), Queue(client, f"{PATH}/queues/default")
    with client.watch(f"{PATH}/results/", prefix=True, on_batch=story.note_writes):
        try:
            story.workers += [story.start_worker() for _ in range(3)]
            story.play(cluster, queue, rounds)
        finally:
            for each in story.workers:
                each.kill()
                each.wait()
        written = sum(item.version for item in client.prefix(f"{PATH}/results/"))
        wait_for(lambda: sum(map(len, [*story.stored.values()])) >= written, "all writes of results")
    complaints = [*story.complaints()]
    assert not complaints, "\n".join(complaints)
    assert not (queue.length() or queue.counts().dead or client.prefix(f"{PATH}/queues/default/once/").count)
    results = [views[-1] for views in story.stored.values()]
    counts, repeated = (
        Counter(each.status for each in results),
        sum(len(each.workers) > 1 for each in results),
    )
    return (
        f"{rounds} leaders killed, and {len(story.disturbed)} workers killed or paused; each of "
        f"{len(results)} tasks has one true result: {counts['SUCCESSFUL']} successful, "
        f"{counts['FAILED']} failed, {repeated} after several attempts"
    )
