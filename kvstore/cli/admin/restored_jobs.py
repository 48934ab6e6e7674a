"""What `snapshot restore` does about scheduled jobs, whose record of past runs goes back with the keys.

Knows the state of a job, and the keys of a store that is being restored.
"""

import time

from kvstore.cli import output
lazy from kvstore.backup.restored_keys import RestoredKeys
lazy from kvstore.recipes.schedules.keys import STATE
lazy from kvstore.recipes.schedules.state import MARK, JobState


class RestoredJobs:
    """Finds the jobs that may run again, and pauses all jobs on request."""

    def __init__(self, *, pauses: bool) -> None:
        self._pauses = pauses
        self._owed: list[str] = []
        self._paused: list[str] = []
        self.revision = 0  # of the backup

    def amend(self, keys: RestoredKeys) -> None:
        """What it changes must not depend on the clock, because each member is restored at another time."""
        self.revision, now_ms, paused = keys.revision, round(time.time() * 1000), {}
        for key, value in keys.ending_with(STATE):
            if f'"{MARK}"'.encode() not in value:
                continue  # other programs have keys of that name, too
            name = key.removesuffix(STATE).decode(errors="replace")
            try:
                state = JobState.decode(value)
            except ValueError as error:
                output.say(f"assent: the job {name} is left as it is, because it cannot be read: {error}")
                continue
            if _is_owed(JobState.decode(value), now_ms):
                self._owed.append(name)
            if self._pauses:
                self._paused += [] if state.paused else [name]
                paused[key] = _held_still(state).encode()
        keys.replace(paused)

    def facts(self) -> dict[str, object]:
        return {"jobs_owed": self._owed, "jobs_paused": self._paused}

    def warn(self) -> None:
        if self._owed:
            _say_all("these jobs are due, and may have run since the backup:", self._owed)
        if self._paused:
            how = "`assent jobs resume NAME` lets each go on, without the due times that have passed"
            _say_all(f"these jobs were paused by the restore. {how}:", self._paused)
        elif self._owed and not self._pauses:
            output.say(
                'assent: a worker repeats requested runs, and those of jobs with died="retry". A worker of '
                "2.0 repeats all. To prevent that, use `assent jobs pause` before, or restore each member "
                "with --pause-jobs. Start other missed runs with `assent jobs run NAME`"
            )


def _held_still(state: JobState) -> JobState:
    """A pause does not stop the runs that somebody has asked for, nor their repetition."""
    state.paused, state.requested = True, False
    for entry in [entry for entry in state.running if entry.manual]:
        state.bury(entry)
    return state


def _is_owed(state: JobState, now_ms: int) -> bool:
    try:
        return state.take((), now_ms) is not None
    except ValueError:  # this machine does not know the job's zone
        return not state.paused and state.next_ms <= now_ms


def _say_all(text: str, names: list[str]) -> None:
    output.say(f"assent: {text}")
    for name in names:
        output.say(f"  {name}")
