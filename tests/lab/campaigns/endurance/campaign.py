"""One campaign: it sets the deployment up, lets time pass, types an operator's commands, and asks the judges.

All waiting goes through `_tick()`, so the clients are judged and the processes supervised at every moment.
Time is counted by the judge of calls, whose clock stands still when the machine does.
"""

import json
import secrets
import shutil
import time
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from tests.lab.campaigns.endurance import clients
from tests.lab.campaigns.endurance.deployment import (
    ARCHIVE_KEY,
    ASSENT,
    ENCRYPTED,
    JOURNAL,
    Deployment,
    issue_certificate,
    make_authority,
)
from tests.lab.campaigns.endurance.journal import Reader
from tests.lab.campaigns.endurance.judges import Calls, Doctor, Growth, Jobs, Truth, differences, untruths
from tests.lab.campaigns.endurance.outsiders import PASSWORD_FILE, USER
from tests.lab.campaigns.endurance.times import Times
from tests.lab.processes import CLIENT_PORT, PEER_PORT, Supervised
from tests.lab.run import NotRecovered

TICK_SECONDS: Final = 0.2
PATIENCE_SECONDS: Final = (
    180.0  # for anything that has to come; it only ends a campaign in which that never does
)
RESTART_SECONDS: Final = (
    5.0  # after which its supervisor starts the archiver again, as the unit in deploy/ does
)
MAX_COMPLAINTS: Final = 50
WELL: Final = Truth()


class Ended(NamedTuple):
    code: int
    output: str
    errors: str


class Campaign:
    def __init__(self, deployment: Deployment, times: Times, say: Callable[[str], None]) -> None:
        self.deployment, self.times, self.say = deployment, times, say
        self.calls, self.jobs, self.doctor, self.growth = Calls(), Jobs(), Doctor(), Growth()
        self.complaints: list[str] = []
        self.counts: Counter[str] = Counter()
        self.is_archive_full = False
        self._journal = Reader(JOURNAL)
        self._ticked_at = time.monotonic()
        self._measure_at = float("inf")  # nothing is measured before all has started
        self._restart_at = float("inf")

    def set_up(self) -> None:
        deployment = self.deployment
        make_authority()
        issue_certificate(USER)
        self.assent("keys", "new", "--endpoints", deployment.endpoints, keys="")
        for name, node in deployment.nodes.items():
            issue_certificate(name, node.host.address)
            node.start()
        deployment.balancer.start()
        self.assent("cluster", "init")
        self.assent("health")
        self.assent("user", "add", USER, "--write", "/app")
        self.assent("user", "add", "backup", "--read-prefix", "")
        Path(PASSWORD_FILE).write_text(secrets.token_hex(12))
        self.assent("user", "password", USER, typed=PASSWORD_FILE)
        self.assent("history", "keep", clients.KEPT_PATH, f"{round(self.times.seconds(10, least=60))}s")
        self.assent("quota", "set", clients.QUOTA_PATH, "--bytes", str(clients.QUOTA_BYTES))
        self.assent("snapshot", "new-key", ARCHIVE_KEY)
        self.assent("put", clients.BEAT, "")
        for process in (deployment.archiver, *deployment.clients.values()):
            process.start()
        self.see_archive_restore()
        self.see_all_well()
        self._measure_at = self.calls.now

    # -- time ------------------------------------------------------------------------------------------

    def complain(self, complaints: Iterable[str]) -> None:
        for complaint in complaints:
            self.complaints.append(complaint)
            self.say(f"COMPLAINT: {complaint}")

    def _tick(self) -> None:
        time.sleep(TICK_SECONDS)
        records, before, self._ticked_at = self._journal.news(), self._ticked_at, time.monotonic()
        self.complain(self.calls.look(records, self._ticked_at - before))
        self.complain(self.jobs.look(records))
        if self.calls.has_hung or len(self.complaints) >= MAX_COMPLAINTS:
            raise NotRecovered("the campaign ends early, because its clients cannot go on")
        self._supervise()
        if self.calls.now >= self._measure_at:
            self._measure_at = self.calls.now + self.times.seconds(0.25, least=2)
            for name, life, amounts in self.deployment.measure():
                # While the archiver cannot write, it and the nodes are right to keep the changes.
                if not self.is_archive_full or name not in (*self.deployment.nodes, "archiver"):
                    self.growth.add(name, life, **amounts)

    def _supervise(self) -> None:
        archiver = self.deployment.archiver
        for name, process in self.deployment.processes.items():
            if (code := process.exit_code()) is None:
                continue
            if process is not archiver:
                raise NotRecovered(f"{name} ended by itself with {code}:\n{process.log_tail()}")
            ended = f"the archiver ended with {code}: {process.log_tail().splitlines()[-1:]}"
            if not self.is_archive_full or code == 0:
                self.complain([ended])
            elif not self.counts["ends of the archiver"]:
                self.say(ended)
            self.counts["ends of the archiver"] += 1
            archiver.kill()
            self._restart_at = self.calls.now + RESTART_SECONDS
        if self.calls.now >= self._restart_at:
            self._restart_at = float("inf")
            archiver.start()

    def pause(self, seconds: float) -> None:
        until = self.calls.now + seconds
        while self.calls.now < until:
            self._tick()

    def wait(
        self, lacking: Callable[[], object], *, pause_seconds: float = 0.0, more_seconds: float = 0.0
    ) -> None:
        """Waits until nothing is lacking. If that does not come, the campaign ends with what lacks."""
        until = self.calls.now + PATIENCE_SECONDS + more_seconds
        while what := lacking():
            if self.calls.now > until:
                raise NotRecovered(f"after {PATIENCE_SECONDS + more_seconds:.0f} s, {what}")
            self.pause(max(pause_seconds, TICK_SECONDS))

    # -- commands --------------------------------------------------------------------------------------

    def run(self, command: Sequence[str], *, host: str = "desk", typed: str = "/dev/null") -> Ended:
        """Runs a command on a host, with the file `typed` as its input. `commands.log` gets what it said."""
        output, errors = Path("command.out"), Path("command.err")
        errors.unlink(missing_ok=True)
        shell = ["sh", "-c", f'exec "$@" <{typed} >{output}', "sh", *command]
        process = self.deployment.hosts[host].start(shell, errors)
        words = " ".join(command).removeprefix(" ".join(ASSENT))
        self.wait(lambda: process.poll() is None and f"this command has not ended: {words}")
        ended = Ended(
            process.returncode, output.read_text(errors="replace"), errors.read_text(errors="replace")
        )
        with Path("commands.log").open("a") as log:
            log.write(f"{time.strftime('%FT%TZ', time.gmtime())} {words}: {ended.code}\n")
            log.write(f"{ended.output[:4000]}{ended.errors}\n")
        return ended

    def try_assent(self, *words: str, keys: str = "root.key", **where: str) -> Ended:
        return self.run([*ASSENT, *(["--keys", keys] if keys else []), "--timeout", "60", *words], **where)

    def assent(self, *words: str, **how: str) -> str:
        """Returns the output of a command that has to succeed."""
        ended = self.try_assent(*words, **how)
        if ended.code:
            raise NotRecovered(f"`assent {' '.join(words)}` ended with {ended.code}: {ended.errors}")
        return ended.output

    def leader(self) -> str:
        return str(json.loads(self.assent("-w", "json", "member", "list"))["leader"])

    # -- what has to be seen ---------------------------------------------------------------------------

    def _findings(self) -> list[dict[str, str]]:
        ended = self.run([*ASSENT, "--keys", "root.key", "--timeout", "10", "-w", "json", "doctor"])
        return list(json.loads(ended.output)["findings"]) if ended.output else []

    def _with_rebuilds(self, truth: Truth) -> Truth:
        """`doctor` has to warn for a day once two nodes have been rebuilt."""
        is_due = len(self.deployment.lost_disks) > 1
        return truth._replace(wrong=(*truth.wrong, "rebuilds")) if is_due else truth

    def see_doctor_say(self, truth: Truth) -> None:
        """Waits until `doctor` has noticed a change."""
        findings: list[dict[str, str]] = []
        truth = self._with_rebuilds(truth)

        def lacking() -> str:
            findings[:] = self._findings()
            return (found := "; ".join(untruths(findings, truth))) and f"doctor is still wrong: {found}"

        self.wait(lacking, pause_seconds=self.times.seconds(0.1, least=2))
        for each in findings:
            if each["result"] != "ok":
                self.say(f"  doctor: {each['result']}, {each['check']}: {each['found']}")

    def hold(self, seconds: float, truth: Truth) -> None:
        """Lets time pass in which nothing changes, and so `doctor` has to stay with the truth."""
        until = self.calls.now + seconds
        while (left_seconds := until - self.calls.now) > 0:
            self.pause(min(left_seconds, self.times.seconds(0.25, least=3)))
            self.complain(self.doctor.look(self._findings(), self._with_rebuilds(truth)))

    def see_all_well(self) -> None:
        """Waits until `doctor` says ok, each busy client has worked again, and the queue has lost no job."""
        self.see_doctor_say(WELL)
        busy = [who for plan in self.deployment.plans if not plan.is_idle for who in plan.callers]
        before, runs, owed = self.calls.succeeded.copy(), self.jobs.counts["run"], set(self.jobs.owed)

        def lacking() -> str:
            missing = [who for who in busy if self.calls.succeeded[who] == before[who]]
            missing += ["the schedule"] * (self.jobs.counts["run"] == runs) + sorted(owed & self.jobs.owed)
            return ", ".join(missing) and f"nothing is heard of {', '.join(missing)}"

        self.wait(lacking)

    def see_idle_clients_woken(self, before: Counter[str]) -> None:
        """Waits until each idle client has made more calls than `before`."""
        idle = [who for plan in self.deployment.plans if plan.is_idle for who in plan.callers]

        def lacking() -> str:
            asleep = ", ".join(who for who in idle if self.calls.succeeded[who] == before[who])
            return asleep and f"no call has succeeded of {asleep}"

        self.wait(lacking)

    def see_archive_restore(self) -> None:
        """Verifies the archive, restores the store's present revision from it, and compares all keys."""
        archive = str(self.deployment.archive)
        revision = 0

        def lacking() -> str:
            listed = self.try_assent("-w", "json", "snapshot", "list", archive, *ENCRYPTED, host="backup")
            is_saved = not listed.code and json.loads(listed.output)["newest_revision"] >= revision
            return (
                "" if is_saved else f"the archive lacks revision {revision}: {listed.output}{listed.errors}"
            )

        self.wait(lacking, pause_seconds=2)  # for the first base backup
        store = self._all_keys()
        revision = store["revision"]
        self.wait(lacking, pause_seconds=2)
        member = ["--name", "drill", "--data-dir", "drill", "--cluster", f"drill=tcp://127.0.0.1:{PEER_PORT}"]
        moment = ["--rev", str(revision), "--keep-revisions"]
        self.assent("snapshot", "restore", archive, *ENCRYPTED, *moment, *member, host="backup")
        command = [*ASSENT, "node", "--keys", "cluster.key", *member]
        node = Supervised(self.deployment.hosts["desk"], command, Path("drill.log"))
        node.start()
        restored = self._all_keys("--rev", str(revision), "--endpoints", f"tcp://127.0.0.1:{CLIENT_PORT}")
        node.kill()
        shutil.rmtree("drill")
        self.complain(differences(store["items"], restored["items"]))
        self.assent("snapshot", "verify", archive, *ENCRYPTED, host="backup", keys="backup.key")
        self.counts["restores"] += 1

    def _all_keys(self, *words: str) -> Any:
        return json.loads(self.assent("-w", "json", "get", "--prefix", "", *words))

    def state(self) -> str:
        """One line for somebody who waits."""
        calls, done = self.calls.succeeded, self.jobs.counts
        idle = sum(count for who, count in calls.items() if who.startswith("idle-"))
        return (
            f"{calls.total()} calls ({idle} of idle clients), {done['job']} jobs, {done['run']} scheduled "
            f"runs, {done['turn']} turns under a lock, {self.counts['restores']} restores, "
            f"{len(self.complaints)} complaints"
        )
