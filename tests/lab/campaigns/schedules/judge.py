"""Judges one job by the claims that the cluster has stored, and the notes of its workers. Knows no process.

A claim is a due second and an attempt. A note `begin` or `end` has both, the token, and the true time.
"""

from tests.lab.judge import Once, falling_tokens
from tests.lab.notes import of_kind

RESOLUTION_SECONDS = 0.002  # of times


def complaints(job, claims, notes, last):
    """`claims` are by lease, in their order. `last` is the last due second."""
    runs = sorted(of_kind("begin", notes), key=lambda run: (run["due"], run["attempt"]))
    claimed = {due for due, _ in claims.values()}
    wanted = set(range(next(iter(claims.values()))[0], last + 1))
    may_repeat = job == "at-least-once"

    def name(due, attempt):
        return f"attempt {attempt} of {due}" if may_repeat else str(due)

    yield from Once().look((f"the claim of {name(*claim)}", lease) for lease, claim in claims.items())
    yield from Once().look((name(run["due"], run["attempt"]), run["process"]) for run in runs)
    yield from Once().look((f"token {run['token']}", run["due"]) for run in runs)
    yield from falling_tokens("a later run began", (run["token"] for run in runs))
    wrong = {
        "begun without a claim": {(run["due"], run["attempt"]) for run in runs} - set(claims.values()),
        "begun too early": {run["due"] for run in runs if run["time"] < run["due"] - RESOLUTION_SECONDS},
        "left out": job != "latest" and wanted ^ claimed,
        "not run to their end": may_repeat and wanted ^ {run["due"] for run in of_kind("end", notes)},
    }
    yield from (f"due times were {what}: {sorted(found)}" for what, found in wrong.items() if found)


def figures(claims, notes):
    runs, claimed = of_kind("begin", notes), {due for due, _ in claims.values()}
    delays = sorted(run["time"] - run["due"] for run in runs)
    ended = {run["due"] for run in of_kind("end", notes)}
    return (
        f"{len(claimed)} due times claimed, {len(ended)} run to their end, {len(claims) - len(claimed)} "
        f"repeated; {sum(run['error'] != 0 for run in runs)} runs with a wrong clock; "
        f"delay from {delays[0]:.3f} s, median {delays[len(delays) // 2]:.3f} s"
    )
