"""Measures Assent beside etcd, each on three encrypted hosts that a fourth one loads.

The clusters are loaded in turn. So the two figures of a ratio are seconds apart, and a machine that changes
its speed changes both. The other cluster stands still meanwhile, because even an idle neighbour slows etcd's
single gets, and hardly Assent's. Each round has new clusters. What this machine lacks is left out, and the
result says so. The exit code is 1 if a goal is missed or an operation has failed.
"""

import argparse
import contextlib
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from datetime import date
from pathlib import Path

from bench.deployed import programs
from bench.deployed.clusters import VOTERS, Assent, Cluster, Etcd, Failed, make_certificates, run_only
from bench.deployed.hosts import Host, NoNamespaces, isolated_hosts, loopback_hosts
from bench.deployed.results import LAST_RUN, Measured, Part, write_parts
from bench.deployed.rows import LEARNERS, ROWS, WARM_UP, Row, Side, Trial, beside_other, chosen_rows
from bench.deployed.tables import TITLES, table
from bench.deployed.trials import Figures, Runner
from bench.harness import data_directory, end_orderly, keep_bytecode, say
from bench.machine_description import machine
from bench.peers.etcd_cluster import etcd_version

_SERVERS = VOTERS + LEARNERS  # the hosts of one side
_HOSTS = 2 * _SERVERS + 1
_WARM_UP_SECONDS = 0.3


@dataclass(slots=True)
class Site:
    """What this machine has for a run."""

    directory: Path
    servers: dict[Side, Path]  # the program of each side
    hosts: list[Host] = field(default_factory=list)
    go_load: Path | None = None  # with it, `directory` has certificates
    left_out: list[str] = field(default_factory=list)

    def can_run(self, trial: Trial) -> bool:
        return trial.side in self.servers and (trial.protocol == "own" or self.go_load is not None)


@contextlib.contextmanager
def _site_for(chosen: argparse.Namespace, rows: Sequence[Row]) -> Iterator[Site]:
    trials = [trial for row in rows for trial in (row.ours, row.base)]
    with data_directory(chosen.directory) as directory, contextlib.ExitStack() as stack:
        site = Site(directory.resolve(), {"assent": chosen.assent})
        try:
            site.hosts = stack.enter_context(isolated_hosts(_HOSTS))
        except NoNamespaces as reason:
            site.hosts = loopback_hosts(_HOSTS)
            site.left_out.append(
                f"the network between the hosts, which share the loopback interface ({reason})"
            )
        if chosen.beside:
            site.servers["other"] = chosen.beside
            site.left_out.append(f"etcd: the second figure of each pair is that of {chosen.beside}")
        elif etcd := chosen.etcd or programs.newest_etcd():
            site.servers["etcd"] = etcd
        elif any(trial.side == "etcd" for trial in trials):
            site.left_out.append("etcd, which was not found (`make newest-etcd` fetches it)")
        if any(trial.protocol == "etcd" for trial in trials):
            try:
                if not shutil.which("openssl"):
                    raise programs.Missing("openssl is missing")
                make_certificates(site.directory, site.hosts)
                site.go_load = programs.go_load()
            except (programs.Missing, Failed) as reason:
                site.left_out.append(f"all clients of etcd, and etcd itself ({reason})")
        yield site


@contextlib.contextmanager
def _started(site: Site, side: Side) -> Iterator[Cluster]:
    kind = Etcd if side == "etcd" else Assent
    certificates = site.directory if site.go_load else None
    first = 0 if side == "assent" else _SERVERS
    hosts = [*site.hosts[first : first + _SERVERS], site.hosts[-1]]
    with (
        data_directory(site.directory) as data,
        contextlib.closing(kind(hosts, data, certificates)) as cluster,
    ):
        try:
            cluster.start(site.servers[side])
            warm_up = Trial(side, "etcd" if site.go_load else "own", WARM_UP)
            Runner(cluster, site.go_load, _WARM_UP_SECONDS).run(warm_up)
            yield cluster
        except Failed as failure:
            raise Failed(f"{failure}\nThe logs of {side}:\n{cluster.ends_of_logs()}") from None


def _one_turn(site: Site, trials: dict[Trial, str], seconds: float) -> Iterator[tuple[Trial, Figures]]:
    """Runs the trials on new clusters, those with the same load one after the other."""
    loads = [(trial.load, trial.heavy) for trial in trials]
    with contextlib.ExitStack() as stack:
        sides = dict.fromkeys(trial.side for trial in trials)
        clusters = {side: stack.enter_context(_started(site, side)) for side in sides}
        for trial in sorted(trials, key=lambda each: (loads.index((each.load, each.heavy)), each.protocol)):
            if trial.load.work != "idle":  # a cluster that has just woken is not idle
                run_only(clusters[trial.side], clusters.values())
            figures = Runner(clusters[trial.side], site.go_load, seconds).run(trial)
            shown = f"{figures.rate:7.0f}/s, p50 {figures.p50_ms:7.1f} ms, {figures.cpu_us:7.0f} µs"
            failed = f", {figures.errors} FAILED" if figures.errors else ""
            failed += f", others used {figures.foreign_cores} cores" if figures.is_disturbed else ""
            say(f"  {trial.side:6} {trials[trial]:62} {shown}{failed}")
            yield trial, figures


def _kind_of_cluster(trial: Trial) -> tuple[bool, int]:
    """Each kind gets new clusters: an idle one has a small store, and learners need not catch up."""
    return trial.load.work != "idle", trial.learners


def _measure(site: Site, rows: Sequence[Row], chosen: argparse.Namespace) -> list[Measured]:
    rounds, seconds = chosen.rounds, chosen.seconds
    names: dict[Trial, str] = {}  # a trial runs once, however many rows have it
    for row in rows:
        if row.base.side == row.ours.side:
            names.setdefault(row.base, f"{row.part}: {row.name}, base")
        names.setdefault(row.ours, f"{row.part}: {row.name}")
        names.setdefault(row.base, row.name)
    trials = list(filter(site.can_run, names))
    results: dict[Trial, list[Figures]] = {}
    for number in range(1, rounds + 1):
        for is_loaded, learners in sorted(set(map(_kind_of_cluster, trials))):
            say(f"round {number}/{rounds}{f', with {learners} learners' * bool(learners)}")
            turn = {each: names[each] for each in trials if _kind_of_cluster(each) == (is_loaded, learners)}
            for trial, figures in _one_turn(site, turn, seconds):
                results.setdefault(trial, []).append(figures)
    return [
        Measured(row.part, row.name, row.figure, row.goal, results[row.ours], results.get(row.base, []))
        for row in rows
    ]


def _commit(program: Path) -> str:
    """Returns the commit of the checkout in which the program lies, or its version."""
    for command in (["git", "describe", "--always", "--dirty=+", "--exclude=*"], [str(program), "--version"]):
        with contextlib.suppress(OSError, subprocess.CalledProcessError):
            said = subprocess.run(command, cwd=program.parent, capture_output=True, text=True, check=True)
            return said.stdout.split()[-1]
    return "of an unknown version"


def _program(text: str) -> Path:
    if not os.access(text, os.X_OK) or not Path(text).is_file():
        raise argparse.ArgumentTypeError(f"{text} is not a program")
    return Path(text).absolute()


def shared_options(command: str, description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog=command, description=description)
    add = parser.add_argument
    add("--rounds", type=int, default=3, help="the medians count (default 3)")
    here = str(Path(sys.executable).with_name("assent"))
    add("--assent", type=_program, default=here, metavar="PROGRAM", help="measure another .venv/bin/assent")
    add("--beside", type=_program, metavar="PROGRAM", help="compare with another .venv/bin/assent, not etcd")
    add("--etcd", type=_program, metavar="PROGRAM", help="default: $ETCD, or that of `make newest-etcd`")
    add("--directory", type=Path, help="where the nodes' data go while it runs (default: temporary)")
    return parser


def checked(parser: argparse.ArgumentParser, arguments: Sequence[str]) -> argparse.Namespace:
    chosen = parser.parse_args(arguments)
    if chosen.rounds < 1:
        parser.error("--rounds must be at least 1")
    if chosen.directory and not chosen.directory.is_dir():
        parser.error(f"{chosen.directory} is not a directory")
    return chosen


def _arguments(arguments: Sequence[str]) -> argparse.Namespace:
    parser = shared_options("python -m bench.deployed", __doc__)
    add = parser.add_argument
    add("--output", type=Path, default=LAST_RUN, help=f"default: bench/results/{LAST_RUN.name}")
    add("--seconds", type=float, default=1.5, help="of a trial; twice that beside a heavy user (default 1.5)")
    parts = ", ".join(dict.fromkeys(row.part for row in ROWS))
    only = f"only rows with a word in their name or part: {parts}"
    add("--rows", nargs="+", default=[], metavar="WORD", help=only)
    chosen = checked(parser, arguments)
    if not 0 < chosen.seconds < 3600:
        parser.error("--seconds must be between 0 and 3600")
    if unknown := [word for word in chosen.rows if not chosen_rows([word])]:
        parser.error(f"no row has {unknown[0]!r} in its name: see bench/README.md")
    return chosen


def _measured_parts(chosen: argparse.Namespace) -> dict[str, Part]:
    rows = [beside_other(row) if chosen.beside else row for row in chosen_rows(chosen.rows)]
    began_at = time.time()
    with _site_for(chosen, rows) as site:
        for reason in site.left_out:
            say(f"Left out: {reason}.")
        rounds = f"Medians of {chosen.rounds} rounds" if chosen.rounds > 1 else "One round"
        circumstances = (
            f"{rounds} of {chosen.seconds:g} s on {date.today()}, Assent {_commit(chosen.assent)}. "
        )
        circumstances += f"All hosts share {machine(site.directory)}."
        results = _measure(site, [row for row in rows if site.can_run(row.ours)], chosen)
    etcd = etcd_version(site.servers["etcd"]) if "etcd" in site.servers else "etcd"
    peer = f"Assent {_commit(chosen.beside)}" if chosen.beside else etcd
    parts: dict[str, Part] = {}
    for measured in results:
        part = Part(peer, circumstances, left_out=site.left_out, began_at=[began_at])
        parts.setdefault(measured.part, part).rows.append(measured)
    return parts


def prepare_process() -> None:
    end_orderly()
    keep_bytecode()
    for name in [name for name in os.environ if name.startswith(("ASSENT_", "ETCD_"))]:
        del os.environ[name]  # these would change the settings of the servers


def main(arguments: Sequence[str]) -> int:
    chosen = _arguments(arguments)
    prepare_process()
    try:
        parts = _measured_parts(chosen)
    except Failed as failure:
        say(str(failure))
        return 1
    except KeyboardInterrupt:
        return 130
    write_parts(parts, chosen.output)
    for name, part in parts.items():
        print(f"\n### {TITLES[name]}\n\n{table(name, part)}")
    rows = [row for part in parts.values() for row in part.rows]
    found = []
    for row in rows:
        found += [f"{row.part}: {row.name}: {failed}" for failed in row.failures]
        if row.is_missed:
            found.append(f"{row.part}: {row.name}: the ratio {row.ratio} misses the goal of {row.goal:g}")
    for line in found:
        print(line)
    return int(not rows or bool(found))
