"""Faults of workers and their commands, with the words of the check that must find each."""

import pytest

from kvstore.protocol import recipes
from kvstore.recipes import queue_worker
from kvstore.recipes.queue_claim import Outcome
from kvstore.recipes.queue_slots import Slots
from kvstore.recipes.queue_worker_job import SharedClaim, WorkerJob
from kvstore.state_machine.authorization import MAY_ALL, Judge
from kvstore.state_machine.recipes.queues import Queues
from kvstore.state_machine.recipes.workers import Workers


def a_worker_counts_no_running_job(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Slots, "free", property(lambda slots: slots._size))


def a_handler_is_not_told_of_its_loss(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(SharedClaim, "lose", lambda *_: None)
    patch.setattr(SharedClaim, "remaining", lambda claim: 1.0)
    patch.setattr(queue_worker, "_CLEANUP_SECONDS", 0.0)


def a_stop_deletes_the_jobs_that_it_interrupts(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(queue_worker, "_UNSEEN", Outcome(recipes.DONE))


def a_job_ends_without_its_writes(patch: pytest.MonkeyPatch) -> None:
    send = WorkerJob._send_writes
    patch.setattr(WorkerJob, "_send_writes", lambda job, _, seconds: send(job, b"", seconds))


def a_quota_stops_workers(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Queues, "step", lambda queues, *operations: queues._commit(*operations))


def a_batch_names_only_its_new_claims(patch: pytest.MonkeyPatch) -> None:
    answer = Workers.answer

    def with_new_claims(workers, *receipt):
        *head, jobs, _ = answer(workers, *receipt)
        return *head, jobs, [(job_id, token) for token, job_id, *_ in jobs]

    patch.setattr(Workers, "answer", with_new_claims)


def the_writes_of_a_job_need_no_right(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Judge, "_done_with", lambda *_: MAY_ALL)


OF_RECIPES = {
    a_worker_counts_no_running_job: "without a free slot",
    a_handler_is_not_told_of_its_loss: "has 2 holders",
    a_stop_deletes_the_jobs_that_it_interrupts: "these jobs are lost",
    a_job_ends_without_its_writes: "done without their results",
    a_quota_stops_workers: r"answers \[11, ",
    a_batch_names_only_its_new_claims: r"answers \[0, .*, expected \[0, ",
    the_writes_of_a_job_need_no_right: r"expected \[21\]",
}
