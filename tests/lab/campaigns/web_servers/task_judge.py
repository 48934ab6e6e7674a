"""Judges whether a task of Django has exactly one true result.

- It ends as SUCCESSFUL or FAILED. Nothing is stored after that, and no reader then sees anything else.
- Its result is that of its last attempt, which really returned that value or raised that error. Otherwise it
  has FAILED because all of its attempts were interrupted.
- The result counts each run. A run is repeated or interrupted only if its process was killed or paused.
"""

from typing import NamedTuple

MAX_ATTEMPTS = 3
FINAL = "SUCCESSFUL", "FAILED"


class View(NamedTuple):
    """A result as it was stored or read. An error is its traceback, and a worker its process id."""

    status: str
    value: dict | None = None
    errors: tuple[str, ...] = ()
    workers: tuple[int, ...] = ()


class Run(NamedTuple):
    """What the task itself has noted. The outcome is `returned`, `raised` or empty."""

    attempt: int
    process: int
    outcome: str


def complaint(stored, read, runs, disturbed, statement):
    """`stored` has all writes of the result, `read` what get_result() gave, and `statement` the truth."""
    if not (stored and read and stored[-1].status in FINAL and read[-1].status in FINAL):
        return "it has no final result"
    if any(view.status == "MISSING" for view in read):
        return "its result was missing for a while"
    result, first_final = stored[-1], [view.status in FINAL for view in read].index(True)
    if any(view.status in FINAL for view in stored[:-1]) or any(
        view != result for view in read[first_final:]
    ):
        return "its final result has changed"
    counted = set(enumerate(result.workers, 1))
    if len({run.attempt for run in runs}) < len(runs) or any(run[:2] not in counted for run in runs):
        return "a run is not counted"
    if any(run.attempt < len(result.workers) and run.process not in disturbed for run in runs):
        return "a healthy worker's run was repeated"
    last = next((run for run in runs if run.attempt == len(result.workers)), None)
    return "" if _is_true(result, last, disturbed, statement) else "its result is not what its last run did"


def _is_true(result, last, disturbed, statement):
    outcome, attempt = last and last.outcome, len(result.workers)
    if result.status == "SUCCESSFUL":
        return outcome == "returned" and result.value == statement | {"attempt": attempt}
    if sum("TaskInterrupted" in error for error in result.errors) == MAX_ATTEMPTS:
        return attempt >= MAX_ATTEMPTS and result.workers[-1] in disturbed
    return outcome == "raised" and f"in attempt {attempt}." in "".join(result.errors[-1:])
