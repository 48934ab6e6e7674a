"""The nodes, the programs and the jobs of a workday."""

import json
import resource
import shutil
import sys
import time
from collections import Counter
from contextlib import ExitStack, contextmanager
from pathlib import Path

from kvstore.client import Client
from kvstore.recipes import Queue
from kvstore.system.key_files import write_client_keys
from tests.harness.deployed_program import Program
from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.process_cluster import ROOT
from tests.harness.waiting import WAIT_SECONDS, wait_for
from tests.promises.release.packages import plain_variables, run
from tests.system.node import package

HERE = Path(__file__).parent
MEMORY_BYTES = 512 << 20
MAILS, FILMS = "/app/mails", "/app/films"
ROUND_JOBS = 1000
LARGE_BYTES = 1_000_000


class Nodes(KeyedCluster):
    """They have a cap on memory, and log the processor time of their long turns."""

    def module_of(self, name):
        return "bench.timed_node"

    def start(self, name):
        super().start(name)
        resource.prlimit(self.pid(name), resource.RLIMIT_DATA, (MEMORY_BYTES, MEMORY_BYTES))

    def add_user(self):
        """Returns the key file of a user that may write only below a path with a quota."""
        write_client_keys(self.directory / "root.key", self.client_keys())
        assent = sys.executable, "-m", "assentd", "--endpoints", ",".join(self.endpoints), "--timeout", "60"
        for line in "user add web --write /app", "quota set /app --keys 1000000 --bytes 200MiB":
            run(*assent, "--keys", "root.key", *line.split(), cwd=self.directory)
        return self.directory / "web.key"


class Day:
    """Its shifts are alike, so that their costs can be compared."""

    def __init__(self, nodes, client, programs):
        self.nodes, self.programs = nodes, programs
        self._mails, self._films = Queue(client, MAILS), Queue(client, FILMS)
        self.jobs = self.shifts = 0
        self._planned_attempts, self._planned_results, self.results = Counter(), Counter(), []

    def play_shift(self, rounds):
        """Puts jobs at full speed, replaces a worker beside their backlog, and waits until all are done."""
        encoder, *mailers = self.programs
        encoder.stop()  # so that it meets a backlog, and takes large jobs without any wait between them
        for _ in range(rounds):
            self._put_round()
        encoder.start()
        mailers[self.shifts % len(mailers)].redeploy()
        self.shifts += 1
        # Counting a queue reads the name of each job, so polling it would add to the cost of a slow shift.
        while (begun := self._begun()) < self._planned_attempts.total():
            time.sleep(0.5)
            self.nodes.wait_for(f"more than {begun} attempts", lambda: self._begun() > begun)
        self.nodes.wait_for("empty queues", lambda: self._mails.length() + self._films.length() == 0)

    def end(self):
        for program in self.programs:
            program.stop()
        attempts = Counter(line for program in self.programs for line in program.lines())
        compare("attempts", self._planned_attempts, attempts)
        wait_for(lambda: len(self.results) >= len(self._planned_results), "the results")
        compare("results", self._planned_results, Counter(self.results))

    def _put_round(self):
        first = self.jobs
        for queue in self._films, self._films, self._mails:
            queue.put(self._job(LARGE_BYTES))
        for _ in range(17):
            job, mark = self._job(), f"order-{self.jobs}"
            assert self._mails.put(job, once=mark) == self._mails.put(job, once=mark), f"{mark} came twice"
        self._mails.put(*(self._job() for _ in range(80)), delay_seconds=2)
        self._mails.put(*(self._job() for _ in range(100)), priority=5)
        while self.jobs < first + ROUND_JOBS:
            self._mails.put(*(self._job() for _ in range(100)))

    def _job(self, padding_bytes=100):
        """The divisors are primes, so that each kind of put gets each kind of job."""
        number, self.jobs = self.jobs, self.jobs + 1
        failures = (number % 47 == 0) + (number % (47 * 7) == 0)
        ttl = 86400 if number % 3 == 0 else 10 if number % 13 == 0 else 0
        self._planned_attempts.update(f"{number} {attempt + 1}" for attempt in range(failures + 1))
        if ttl:
            self._planned_results[f"/app/results/{number}"] += 1
        needs = {"isLimited": number % 11 == 0, "needsSlot": number % 53 == 0}
        return json.dumps({"number": number, "failures": failures, "ttl": ttl, **needs}) + " " * padding_bytes

    def note_results(self, batch):
        self.results += [event.key.decode() for event in batch.events if event.value == b"sent"]

    def _begun(self):
        return sum(len(program.lines()) for program in self.programs)


def compare(what, planned, seen):
    lost, extra = [*(planned - seen)], [*(seen - planned)]
    assert not lost, f"{len(lost)} {what} are missing, such as {lost[:5]}"
    assert not extra, f"{len(extra)} {what} are doubled or unplanned, such as {extra[:5]}"


@contextmanager
def workday(directory, *, is_short=False):
    """A short day has no Node.js, and timeouts that a busy machine keeps."""
    python = sys.executable, HERE / "worker.py"
    commands = {"encoder": [*python, "take", FILMS]}
    commands |= {kind: [*python, kind, MAILS] for kind in ("threads", "asyncio", "take")}
    if not is_short:
        packed = package.pack(package.build(directory / "built"), directory / "packed")
        package.install(directory / "app", packed)
        commands["node"] = [
            "node",
            "--no-warnings",
            shutil.copy(HERE / "worker.mjs", directory / "app"),
            MAILS,
        ]
    with ExitStack() as stack:
        nodes = stack.enter_context(Nodes(directory, arguments=["--election-timeout-ms", "1333"] * is_short))
        keys = nodes.add_user()
        variables = plain_variables() | {"ASSENT_KEYS": str(keys), "PYTHONPATH": str(ROOT)}
        variables["ASSENT_ENDPOINTS"] = ",".join(nodes.endpoints)
        variables["PATIENCE_SECONDS"] = str(WAIT_SECONDS * is_short)
        timeout = {"timeout_seconds": WAIT_SECONDS} if is_short else {}
        client = stack.enter_context(Client(nodes.endpoints, keys=keys, **timeout))
        day = Day(
            nodes, client, [Program(directory / name, each, variables) for name, each in commands.items()]
        )
        start = client.prefix("/app/results/").revision + 1
        stack.enter_context(
            client.watch("/app/results/", prefix=True, start_revision=start, on_batch=day.note_results)
        )
        for program in day.programs:
            stack.enter_context(program)
        for program in day.programs:
            program.wait_until_ready()
        yield day
        day.end()
