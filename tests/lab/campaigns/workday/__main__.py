"""An ordinary day's work, without any fault: the workers of the guides do 300 000 jobs.

Three encrypted nodes have 512 MiB each, and the programs' user may write only below a path with a quota.
Three jobs in 1000 have 1 MB. Some are delayed, marked or retried, leave a result with a TTL, or wait for a
rate limit or a semaphore. Each of the ten shifts puts its jobs at once, and replaces two programs by SIGTERM.

The campaign fails if
- a program logs a warning, sees an error, or ends with another code than 0
- an attempt of a job, or its result, is missing or doubled
- there is an election, or a node's turn takes over 0.1 s of processor time
- the nodes' processor time for a job grows by half, from the median of the first three shifts to that of the
  last three
"""

import argparse
import os
import tempfile
import time
from pathlib import Path
from statistics import median

from bench.timed_node import LONG_TURN_SECONDS, long_turns
from tests.lab.campaigns.workday.day import ROUND_JOBS, workday

SHIFTS = 10
MAX_GROWTH = 1.5


def play(day, rounds):
    """Returns what is wrong with the nodes."""
    nodes, costs = day.nodes, []
    terms = nodes.terms()
    for shift in range(1, SHIFTS + 1):
        began, used = time.monotonic(), sum(map(nodes.cpu_seconds, nodes.names))
        day.play_shift(rounds)
        costs.append((sum(map(nodes.cpu_seconds, nodes.names)) - used) / (rounds * ROUND_JOBS))
        seconds, mib = time.monotonic() - began, max(map(nodes.resident_bytes, nodes.names)) >> 20
        print(f"shift {shift}: {seconds:.0f} s; nodes: {costs[-1] * 1e6:.0f} µs a job, {mib} MiB", flush=True)
    turns = [turn for name in nodes.names for turn in long_turns(name, nodes.log(name).read_text())]
    growth = median(costs[-3:]) / median(costs[:3])
    longest = max((turn.processor_seconds for turn in turns), default=0)
    print(
        f"the cost of a job grew by a factor of {growth:.2f}; the longest turn computed for {longest:.3f} s"
    )
    faults = [str(turn) for turn in turns if turn.processor_seconds > LONG_TURN_SECONDS]
    if (last_terms := nodes.terms()) != terms:
        faults.append(f"the terms went from {terms} to {last_terms}")
    if growth > MAX_GROWTH:
        faults.append("the cost of a job grows")
    return faults


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--jobs", type=int, default=300_000, help="rounded up to a multiple of 10 000")
    rounds = max(1, -(-parser.parse_args().jobs // (SHIFTS * ROUND_JOBS)))
    os.environ["LOGGED_TURN_SECONDS"] = "0.02"  # so that the longest is known, even if it is short enough
    with tempfile.TemporaryDirectory(prefix="assent-workday-") as directory:
        with workday(Path(directory)) as day:
            faults = play(day, rounds)
        shares = {program.name: len(program.lines()) for program in day.programs}
    print(f"{day.jobs} jobs, {len(day.results)} results; attempts: {shares}")
    assert not faults, "\n".join(faults)
    print("passed")


if __name__ == "__main__":
    main()
