"""Three nodes and the workers on hosts of the lab, and their faults. Each fault heals before the next one."""

import shutil
from functools import partial
from pathlib import Path

from tests.harness.waiting import WaitedInVain, wait_for
from tests.lab.campaigns.zeromq import judge
from tests.lab.campaigns.zeromq.worker import COMPACT_SECONDS, VALUE_BYTES
from tests.lab.notes import complaints_of_notes, read_notes
from tests.lab.processes import WATCH_PORT
from tests.lab.switch import Settings
from tests.lab.world import ASSENT, NODES, PYTHON, WITNESS, World
from tests.promises.docs.zeromq_programs import EXAMPLE, pointed_at
from tests.system.node import package

LANGUAGES = ("python", "js")  # each is also the name of a host
CLIENTS = (*LANGUAGES, "cli")
MAY_END = ("python-hold", "cli-hold")  # in Node.js, a lost lock ends no process
LATE_SECONDS = 2
SILENCE_SECONDS = 12  # longer than a client waits for one node, but nodes still keep the connection


class Scenario(World):
    """Owns the processes of a run."""

    patience_seconds = 180  # longer than the leases of two dead contenders

    def __init__(self, lab, directory, rng):
        super().__init__(lab, directory)
        self._rng = rng
        self._workers = {}  # by host and role
        self._paused_tokens = set()
        self._last_revision = 0
        places = [
            (self.nodes.endpoints[each.name], f"tcp://{each.address}:{WATCH_PORT}") for each in self.hosts
        ]
        (directory / EXAMPLE.name).write_text(pointed_at(places, EXAMPLE.read_text()))
        shutil.copy(Path(__file__).with_name("worker.mjs"), directory)
        package.install(directory, package.pack(package.build(directory / "source"), directory))

    def begin(self):
        super().begin()
        directory = self.directory
        worker = [*PYTHON, "tests.lab.campaigns.zeromq.worker", directory]
        self._start(WITNESS, "record", *worker, "record")
        for role in ("follow", "write", "count", "hold"):
            self._start("python", role, *worker, role)
            self._start("js", role, "node", directory / "worker.mjs", directory, role, self.endpoints)
        assent = [*ASSENT, "--endpoints", self.endpoints]
        self._start("cli", "hold", *assent, "lock", judge.LOCK, "--", *worker, "command")

    def _start(self, host, role, *words):
        self._workers[host, role] = self.start(host, f"{host}-{role}", *words)

    def notes(self, host, role="*"):
        return [each for log in self.directory.glob(f"{host}-{role}.log") for each in read_notes(log, host)]

    def supervise(self):
        """Restarts holders as a supervisor would. No other process may end."""
        for each in (*self._workers.values(), *self.nodes.by_name.values()):
            if each.exit_code() is not None:
                assert each.log.stem in MAY_END, each.last_words()
                each.restart()

    def _next(self, host, role, **fields):
        """Waits for a new note with these fields."""
        known = len(self.notes(host, role))

        def look():
            self.pass_time(0.3)  # each look reads a whole log
            return [each for each in self.notes(host, role)[known:] if fields.items() <= each.items()]

        return self.until(look, f"{fields} from {host}")[-1]

    # ---- faults

    def draw_round(self):
        """Returns each fault once, in random order."""
        aimed = self.delay_puts, self.pause_node_with_puts, self.cut_holder
        faults = [partial(fault, language) for fault in aimed for language in LANGUAGES]
        faults += [partial(self.pause_holder, self._rng.choice(LANGUAGES)), partial(self.kill, *NODES)]
        faults.append(partial(self.delay_answers, "js"))
        for fault in self.kill, self.pause, self.cut:
            faults.append(partial(fault, self._rng.choice(["leader", self._rng.choice(NODES)])))
        return self._rng.sample(faults, len(faults))

    def _node(self, name):
        return self.nodes.by_name[self.leader() if name == "leader" else name]

    def kill(self, *names):
        for name in names:
            self._node(name).kill()
        self.pass_time(self._rng.uniform(1, SILENCE_SECONDS))

    def pause(self, name):
        self._node(name).pause()
        self.pass_time(SILENCE_SECONDS)

    def cut(self, name):
        """Clients still reach the node."""
        self.cut_from_nodes(self._node(name).name)
        self.pass_time(SILENCE_SECONDS)

    def _hold_up_puts(self, language):
        """Drops the large packets to the writers' node, and returns its name. TCP will send them again."""
        endpoint = self._next(language, "write", kind="write", outcome="ok")["node"]
        [name] = [name for name in NODES if self.nodes.endpoints[name] == endpoint]
        self.lab.switch.change(language, name, Settings(largest_bytes=VALUE_BYTES))
        self.pass_time(1)
        return name

    def delay_puts(self, language):
        """Puts reach their node after the writer has repeated them elsewhere, and written newer values."""
        name = self._hold_up_puts(language)
        self.lab.switch.change(language, name, Settings(delay_seconds=SILENCE_SECONDS))
        self.pass_time(SILENCE_SECONDS + 3)

    def pause_node_with_puts(self, language):
        """The node wakes up with old puts in its sockets."""
        self._node(self._hold_up_puts(language)).pause()
        self.lab.switch.heal()
        self.pass_time(SILENCE_SECONDS)

    def _keep_in_lock(self, language):
        (self.directory / f"stay-{language}").touch()
        return self._next(language, "hold", kind="stay")["token"]

    def delay_answers(self, language):
        """All answers are late. The host must still get the lock, keep it for several leases, and write."""
        for node in NODES:
            self.lab.switch.change(node, language, Settings(delay_seconds=LATE_SECONDS))
        token = self._keep_in_lock(language)
        self.pass_time(2 * SILENCE_SECONDS)
        assert self._next(language, "hold", kind="stay")["token"] == token, "late answers have cost the lock"
        self.wait_for_service()

    def cut_holder(self, language):
        """Lasts until the history of the host's follower is compacted, and `assent lock` has the lock."""
        self._keep_in_lock(language)
        self.cut_from_nodes(language)
        self.pass_time(3 * COMPACT_SECONDS)
        self._next("cli", "hold", kind="work")

    def pause_holder(self, language):
        self._paused_tokens.add(self._keep_in_lock(language))
        self._workers[language, "hold"].pause()
        self._next("cli", "hold", kind="work")
        self._workers[language, "hold"].resume()
        self.pass_time(1)

    def heal(self):
        super().heal()
        for path in self.directory.glob("stay-*"):
            path.unlink()
        self.pass_time(2)
        self.leader()

    def wait_for_service(self):
        for language in LANGUAGES:
            self._next(language, "write", kind="write", outcome="ok")

    # ---- the verdict

    def end(self):
        """Lets the writers finish their calls, and the followers see the last change."""
        for host in CLIENTS:
            self._next(host, "hold", kind="work")
        for host in CLIENTS:
            self._workers[host, "hold"].kill()
        (self.directory / "stop").touch()
        for writer in [self._workers[each, role] for each in LANGUAGES for role in ("write", "count")]:
            assert writer.process.wait(self.patience_seconds) == 0, writer.log_tail()
            writer.kill()  # its end is no fault
        self._last_revision = self.agree()
        wait_for(lambda: self.notes(WITNESS)[-1]["revision"] >= self._last_revision, "the whole history")

    def _following(self, language):
        def look():
            notes = self.notes(language, "follow")
            return list(judge.wrong_following(self.notes(WITNESS), notes, self._last_revision))

        try:
            wait_for(lambda: not look())
        except WaitedInVain:
            return look()
        return []

    def complaints(self):
        """Returns the complaints of each check."""
        history, notes = self.notes(WITNESS), [each for host in CLIENTS for each in self.notes(host)]
        return {
            **complaints_of_notes(history, notes, self._paused_tokens),
            "counter": list(judge.wrong_count(history, notes)),
            "fenced writes": list(judge.late_fenced_writes(history)),
            **{f"follower in {each}": self._following(each) for each in LANGUAGES},
            **{f"coverage of {each}": judge.untried(self.notes(each)) for each in LANGUAGES},
            "nodes": self.nodes.complaints(),
        }
