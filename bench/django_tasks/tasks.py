"""The task that both backends run."""

import time

from django.tasks import task


@task
def note(text: str) -> int:
    return time.monotonic_ns()
