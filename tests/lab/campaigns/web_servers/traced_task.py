"""The task of the example for Django, with a row in PostgreSQL for each of its runs, and with faults."""

import os
import random
import signal
import time

from django.db import connection
from django.tasks import task

from examples.django_bank.tasks import statement


@task(takes_context=True)
def traced(context, number, fault=""):
    """The result and the error each name their run."""
    run = context.task_result.id, context.attempt
    execute("INSERT INTO runs VALUES (%s, %s, %s, '')", *run, os.getpid())
    if fault == "crashes":
        signal.raise_signal(signal.SIGKILL)
    if fault == "pauses" and context.attempt == 1:
        signal.raise_signal(signal.SIGSTOP)
    time.sleep(random.random())
    outcome = "raised"
    try:
        result = statement.call(number) | {"attempt": context.attempt}
        outcome = "returned"
        return result
    except Exception as error:
        error.add_note(f"in attempt {context.attempt}.")
        raise
    finally:
        execute("UPDATE runs SET outcome = %s WHERE task = %s AND attempt = %s", outcome, *run)


def execute(sql, *values):
    with connection.cursor() as cursor:
        cursor.execute(sql, values)
