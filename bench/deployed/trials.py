"""Runs one trial on a cluster: starts its load programs, and takes figures while they are in full swing."""

import contextlib
import json
import os
import select
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import IO, Any

import psutil

from bench.deployed.clusters import ETCD_PORT, USERS, VOTERS, Assent, Cluster, Failed
from bench.deployed.hosts import family
from bench.deployed.rows import Load, Trial

_OWN_LOAD = Path(__file__).with_name("own_load.py")
_PATIENCE_SECONDS = 120.0
_MAX_FOREIGN_CORES = 0.3  # the kernel's own threads take up to a part of this, for the disk and the network
_IDLE_SECONDS = 10.0
_HEAVY_STRETCH = 2  # beside a flood, answers are few and come in bursts: so measure that much longer


@dataclass(slots=True)
class Figures:
    """The result of a trial. Processor times are microseconds for one operation or idle second."""

    rate: float
    p50_ms: float
    p99_ms: float
    cpu_us: float  # of all servers
    busiest_us: float  # of the busiest thread of any server
    voter_us: float  # of the busiest thread of a voting node, which is the leader unless followers read
    errors: int
    error: str  # the last one
    heavy_rate: float | None = None  # of the other user
    heavy_rate_alone: float | None = None
    heavy_errors: int = 0  # under overload, refusals are no fault
    foreign_cores: float = 0.0  # used by other programs meanwhile, or withheld from a virtual machine
    memory_mib: float = 0.0  # of all servers, if they are idle

    @property
    def is_disturbed(self) -> bool:
        return self.foreign_cores > _MAX_FOREIGN_CORES


@dataclass(slots=True)
class Window:
    """What a load program has completed in some time."""

    seconds: float
    took_ms: list[float] | None
    events: int
    errors: int
    error: str

    def operations(self, load: Load) -> float:
        """An operation counts only if every watcher has heard of it."""
        answered = len(self.took_ms or ())
        return min(answered, self.events / load.watchers) if load.watchers else answered


class Program:
    """A load program that runs."""

    def __init__(self, process: subprocess.Popen[str], complaints: IO[str]) -> None:
        assert process.stdin is not None and process.stdout is not None
        self._process, self._input, self._output = process, process.stdin, process.stdout
        self._complaints = complaints
        self._read()

    def window(self) -> Window:
        """Returns what was completed since the last call."""
        return Window(**self.ask({}))

    def ask(self, order: object) -> Any:
        with contextlib.suppress(BrokenPipeError):  # the missing answer says more
            os.write(self._input.fileno(), f"{json.dumps(order)}\n".encode())
        return self._read()

    def stop(self) -> None:
        self._input.close()

    def wait(self) -> None:
        """Waits until the callers have their last answers, so that the next trial finds an idle cluster."""
        self.stop()
        if not self._has_spoken() or self._process.wait(_PATIENCE_SECONDS):
            raise self._failed()

    def _has_spoken(self) -> bool:
        return bool(select.select([self._output], [], [], _PATIENCE_SECONDS)[0])

    def _read(self) -> Any:
        if not (line := self._output.readline() if self._has_spoken() else ""):
            raise self._failed()
        return json.loads(line)

    def _failed(self) -> Failed:
        self._complaints.seek(0)
        return Failed(f"the load has failed: {self._complaints.read()[-1000:].strip() or 'it is silent'}")


@dataclass(slots=True)
class Runner:
    cluster: Cluster
    go_load: Path | None
    seconds: float

    def run(self, trial: Trial) -> Figures:
        if isinstance(self.cluster, Assent):
            self.cluster.add_learners(trial.learners)
        if trial.load.work == "idle":
            return self._measure_idle()
        if trial.heavy is None:
            with self._program(trial, trial.load, USERS[0]) as only:
                return self._measure(only, trial.load, self.seconds)
        seconds = self.seconds * _HEAVY_STRETCH
        # The quiet program starts first: beside a flood, that would take seconds.
        with (
            self._program(trial, trial.load, USERS[1]) as quiet,
            self._program(trial, trial.heavy, USERS[0]) as heavy,
        ):
            heavy.window()
            figures = self._measure(quiet, trial.load, seconds)
            beside = heavy.window()
            quiet.stop()
            # No row asks how etcd's heavy user fares alone.
            alone = None if trial.side == "etcd" else self._measure(heavy, trial.heavy, seconds).rate
        figures.heavy_rate = round(beside.operations(trial.heavy) / beside.seconds, 1)
        figures.heavy_rate_alone, figures.heavy_errors = alone, beside.errors
        return figures

    def _measure_idle(self) -> Figures:
        time.sleep(self.seconds)
        processes, seconds = self.cluster.processes(), _IDLE_SECONDS
        before = self.cluster.spent(processes)
        time.sleep(seconds)
        spent = sum(now - before.get(each, 0) for each, now in self.cluster.spent(processes).items())
        memory_mib = self.cluster.memory_mib()
        return Figures(0, 0, 0, round(1e6 * spent / seconds), 0, 0, 0, "", memory_mib=memory_mib)

    def _measure(self, program: Program, load: Load, seconds: float) -> Figures:
        processes = self.cluster.processes()
        ours = family(os.getpid())
        warm_up = program.window()
        foreign_seconds = _foreign_seconds(ours)
        before = self.cluster.spent(processes)
        time.sleep(seconds)
        window = program.window()
        deadline = time.monotonic() + _PATIENCE_SECONDS
        while not window.operations(load):  # an operation takes longer than was to be measured
            if time.monotonic() > deadline:
                raise Failed(f"no operation was completed: {window.error or 'no answer came'}")
            time.sleep(seconds / 4)
            window = _joined(window, program.window())
        spent = {each: now - before.get(each, 0) for each, now in self.cluster.spent(processes).items()}
        foreign_seconds = _foreign_seconds(ours) - foreign_seconds
        operations, took_ms = window.operations(load), sorted(window.took_ms or ())
        voters = [used for thread, used in spent.items() if thread.is_of_voter]
        return Figures(
            rate=round(operations / window.seconds, 1),
            p50_ms=round(took_ms[len(took_ms) // 2], 2),
            p99_ms=round(took_ms[len(took_ms) * 99 // 100], 2),
            cpu_us=round(1e6 * sum(spent.values()) / operations, 1),
            busiest_us=round(1e6 * max(spent.values()) / operations, 1),
            voter_us=round(1e6 * max(voters) / operations, 1),
            errors=warm_up.errors + window.errors,
            error=window.error or warm_up.error,
            foreign_cores=round(foreign_seconds / window.seconds, 2),
        )

    @contextlib.contextmanager
    def _program(self, trial: Trial, load: Load, user: str) -> Iterator[Program]:
        cluster = self.cluster
        job: dict[str, object] = asdict(load) | {"prefix": f"/registry/{user}-{load.work}-{load.keys}/"}
        voters = cluster.hosts[:VOTERS]
        if trial.protocol == "etcd":
            command: list[object] = [self.go_load]
            job |= {"endpoints": [f"{host.address}:{ETCD_PORT}" for host in voters]}
            job |= {"certificates": str(cluster.certificates), "user": user}
        else:
            assert isinstance(cluster, Assent)
            command = [cluster.program.with_name("python"), "-P", _OWN_LOAD]
            readers = cluster.hosts[VOTERS : VOTERS + trial.learners]
            job |= {"endpoints": cluster.endpoints(voters), "near": cluster.endpoints(readers)}
            job |= {"key_file": str(cluster.directory / f"{user}.key")}
        pipe = subprocess.PIPE
        with (
            tempfile.TemporaryFile("w+") as complaints,
            cluster.workstation.running(
                [*command, json.dumps(job)], stdin=pipe, stdout=pipe, stderr=complaints
            ) as process,
        ):
            program = Program(process, complaints)
            yield program
            program.wait()


def _foreign_seconds(ours: Sequence[psutil.Process]) -> float:
    """Returns the processor time that this machine has not given to these processes, but for a constant."""
    times = psutil.cpu_times()
    seconds = times.user + times.nice + times.system + times.softirq + times.steal
    for process in ours:
        with contextlib.suppress(psutil.Error):  # a load that has ended is not reaped before its trial's end
            seconds -= sum(process.cpu_times()[:2])
    return seconds


def _joined(first: Window, second: Window) -> Window:
    return Window(
        first.seconds + second.seconds,
        [*(first.took_ms or ()), *(second.took_ms or ())],
        first.events + second.events,
        first.errors + second.errors,
        second.error or first.error,
    )
