"""One campaign: it sets the deployment up, lets time pass, types an operator's commands, and asks the judges.

The clients are judged and the processes supervised at each look of a wait.
"""

import json
import secrets
import shutil
from collections import Counter
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, Final

from tests.harness.waiting import WaitedInVain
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
from tests.lab.campaigns.endurance.judges import (
    TOLERATED,
    Calls,
    Doctor,
    Jobs,
    Truth,
    untruths,
    wrongly_restored,
)
from tests.lab.campaigns.endurance.outsiders import PASSWORD_FILE, USER
from tests.lab.campaigns.endurance.times import Times
from tests.lab.growth import Growth
from tests.lab.hosts import Lab
from tests.lab.processes import CLIENT_PORT, PEER_PORT
from tests.lab.world import NODES

RESTART_SECONDS: Final = 5.0  # after which the archiver is started again, as by the unit in deploy/
MAX_COMPLAINTS: Final = 50
WELL: Final = Truth()


class Campaign(Deployment):
    patience_seconds = 180.0

    def __init__(
        self, lab: Lab, directory: Path, times: Times, say: Callable[[str], None], *, is_planted: bool
    ) -> None:
        super().__init__(lab, directory, times, is_planted=is_planted)
        self.say = say
        self.calls, self.jobs, self.doctor = Calls(self.clock), Jobs(), Doctor()
        self.growth = Growth(**TOLERATED)
        self.complaints: list[str] = []
        self.counts: Counter[str] = Counter()
        self.is_archive_full = False
        self._journal = Reader(JOURNAL)
        self._measure_at = float("inf")  # nothing is measured before all has started
        self._restart_at = float("inf")

    def begin(self) -> None:
        make_authority()
        issue_certificate(USER)
        self.assent("keys", "new", "--endpoints", self.endpoints)
        self.environment.append("ASSENT_KEYS=root.key")  # of the operator and the witness
        for name, node in self.nodes.by_name.items():
            issue_certificate(name, node.host.address)
            node.start()
        self.balancer.start()
        self.witness("status")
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
        for process in (self.archiver, *self.clients):
            process.start()
        self.see_archive_restore()
        self.see_all_well()
        self._measure_at = self.clock.now

    # -- time ------------------------------------------------------------------------------------------

    def complain(self, complaints: Iterable[str]) -> None:
        for complaint in complaints:
            self.complaints.append(complaint)
            self.say(f"COMPLAINT: {complaint}")

    def supervise(self) -> None:
        records = self._journal.news()
        self.complain(self.calls.look(records))
        self.complain(self.jobs.look(records))
        if self.calls.has_hung or len(self.complaints) >= MAX_COMPLAINTS:
            raise WaitedInVain("the campaign ends early, because its clients cannot go on")
        self._note_ends()
        if self.clock.now >= self._measure_at:
            self._measure_at = self.clock.now + self.times.seconds(0.25, least=2)
            for name, life, amounts in self.measure():
                # While the archiver cannot write, it and the nodes are right to keep the changes.
                if not self.is_archive_full or name not in (*NODES, "archiver"):
                    self.growth.add(name, life, amounts)

    def _note_ends(self) -> None:
        archiver = self.archiver
        for process in self.processes:
            if (code := process.exit_code()) is None:
                continue
            if process is not archiver:
                raise WaitedInVain(process.last_words())
            ended = f"the archiver ended with {code}: {process.log_tail().splitlines()[-1:]}"
            if not self.is_archive_full or code == 0:
                self.complain([ended])
            elif not self.counts["ends of the archiver"]:
                self.say(ended)
            self.counts["ends of the archiver"] += 1
            archiver.kill()
            self._restart_at = self.clock.now + RESTART_SECONDS
        if self.clock.now >= self._restart_at:
            self._restart_at = float("inf")
            archiver.start()

    def wait(self, lacking: Callable[[], object], **how: float) -> None:
        """Waits until nothing is lacking. If that does not come, the campaign ends with what lacks."""
        last: list[object] = [""]

        def is_complete() -> bool:
            last[0] = lacking()
            return not last[0]

        self.until(is_complete, lambda: f"a change: {last[0]}", **how)

    def assent(self, *words: str, host: str = "desk", **how: str) -> str:
        """Returns the output of a command that has to succeed."""
        return self.output_of(host, *ASSENT, "--timeout", "60", *words, **how)

    # -- what has to be seen ---------------------------------------------------------------------------

    def _findings(self) -> list[dict[str, str]]:
        ended = self.run("desk", *ASSENT, "--timeout", "10", "-w", "json", "doctor")
        return list(json.loads(ended.output)["findings"]) if ended.output else []

    def _with_rebuilds(self, truth: Truth) -> Truth:
        """`doctor` has to warn for a day once two nodes have been rebuilt."""
        is_due = len(self.lost_disks) > 1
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
        until = self.clock.now + seconds
        while (left_seconds := until - self.clock.now) > 0:
            self.pass_time(min(left_seconds, self.times.seconds(0.25, least=3)))
            self.complain(self.doctor.look(self._findings(), self._with_rebuilds(truth)))

    def see_all_well(self) -> None:
        """Waits until `doctor` says ok, each busy client has worked again, and the queue has lost no job."""
        self.see_doctor_say(WELL)
        busy = [who for plan in self.plans if not plan.is_idle for who in plan.callers]
        before, runs, owed = self.calls.succeeded.copy(), self.jobs.counts["run"], set(self.jobs.owed)

        def lacking() -> str:
            missing = [who for who in busy if self.calls.succeeded[who] == before[who]]
            missing += ["the schedule"] * (self.jobs.counts["run"] == runs) + sorted(owed & self.jobs.owed)
            return ", ".join(missing) and f"nothing is heard of {', '.join(missing)}"

        self.wait(lacking)

    def see_idle_clients_woken(self, before: Counter[str]) -> None:
        """Waits until each idle client has made more calls than `before`."""
        idle = [who for plan in self.plans if plan.is_idle for who in plan.callers]

        def lacking() -> str:
            asleep = ", ".join(who for who in idle if self.calls.succeeded[who] == before[who])
            return asleep and f"no call has succeeded of {asleep}"

        self.wait(lacking)

    def see_archive_restore(self) -> None:
        """Verifies the archive, restores the store's present revision from it, and compares all keys."""
        archive = str(self.archive)
        revision = 0

        def lacking() -> str:
            listed = self.run("backup", *ASSENT, "-w", "json", "snapshot", "list", archive, *ENCRYPTED)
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
        node = self.start("desk", "drill", *ASSENT, "node", "--keys", "cluster.key", *member)
        restored = self._all_keys("--rev", str(revision), "--endpoints", f"tcp://127.0.0.1:{CLIENT_PORT}")
        node.kill()
        shutil.rmtree("drill")
        self.complain(wrongly_restored(store["items"], restored["items"]))
        self.assent("--keys", "backup.key", "snapshot", "verify", archive, *ENCRYPTED, host="backup")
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
