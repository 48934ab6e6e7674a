"""Measures each call of etcd's API on a quiet cluster, deployed as for `python -m bench.deployed`.

The exit code is 1 if a call takes so much longer than on etcd that it probably waits for a timer.
"""

import argparse
import json
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from statistics import median

from bench.deployed import programs, run
from bench.deployed.clusters import ETCD_PORT, USERS, VOTERS, Cluster, Failed
from bench.deployed.results import LAST_RUN
from bench.deployed.rows import SINGLE_PUT, Row, Side, Trial
from bench.harness import say

Times = dict[str, list[float]]  # by call: the milliseconds of one caller, and of two
SLOW_FACTOR = 3
_ROUND_SECONDS = 600


def slow_calls(ours: Times, base: Times) -> list[str]:
    """Some calls need no consensus in etcd, so each may take as long as a few of its puts."""
    return [
        name
        for name, times in ours.items()
        if any(own > SLOW_FACTOR * max(other, put) for own, other, put in zip(times, base[name], base["put"]))
    ]


def _one_round(cluster: Cluster) -> Times:
    program = programs.go_load(Path(__file__).with_suffix(".go"))
    urls = [f"https://{host.address}:{ETCD_PORT}" for host in cluster.hosts[:VOTERS]]
    command = [program, cluster.certificates, USERS[0], *urls]
    with cluster.workstation.running(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        printed, complaint = process.communicate(timeout=_ROUND_SECONDS)
    if process.returncode:
        raise Failed(f"the calls failed: {complaint}")
    return {name: times for name, *times in map(json.loads, printed.splitlines())}


def _measure(chosen: argparse.Namespace) -> list[Times]:
    sides: tuple[Side, Side] = "assent", "other" if chosen.beside else "etcd"
    ours, base = (Trial(side, "etcd", SINGLE_PUT) for side in sides)
    rounds: dict[Side, list[Times]] = {side: [] for side in sides}
    with run.site_for(chosen, [Row("calls", "", ours, base, "p50_ms")]) as site:
        for reason in site.left_out:
            say(f"Left out: {reason}.")
        if not site.can_run(base):
            raise Failed("There is nothing to compare.")
        for side in sides * chosen.rounds:
            with run.started(site, side) as cluster:
                rounds[side].append(_one_round(cluster))
    return [
        {name: [*map(median, zip(*(each[name] for each in found)))] for name in found[0]}
        for found in rounds.values()
    ]


def main(arguments: Sequence[str]) -> int:
    parser = run.shared_options(
        "python -m bench.deployed.calls", __doc__, LAST_RUN.with_name("last-calls.json")
    )
    chosen = run.checked(parser, arguments)
    run.prepare_process()
    try:
        ours, base = _measure(chosen)
    except (Failed, programs.Missing) as failure:
        say(str(failure))
        return 1
    peer = "the other" if chosen.beside else "etcd"
    print(f"| ms for a call | one caller: Assent / {peer} | two callers |\n|---|---|---|")
    for name, times in ours.items():
        print(f"| {name} |", *(f"{own:.1f} / {other:.1f} |" for own, other in zip(times, base[name])))
    slow = slow_calls(ours, base)
    print(f"\nSlow calls: {', '.join(slow) or 'none'}.")
    chosen.output.write_text(json.dumps({"ours": ours, "base": base}, indent=1))
    return int(bool(slow))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
