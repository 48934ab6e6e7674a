"""The backend for `django.tasks`: it puts a task into a queue, and reads its result.

May know: Django's tasks, queues and their keys. Enqueueing is one commit, so a task that has not begun has no
key for its result, and nothing that could expire. Its job's mark leads from the result's id to the job.
"""

import atexit
import re
import sys
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack
from datetime import UTC, datetime
from functools import cache, cached_property
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from django.apps import apps
from django.core import checks
from django.core.exceptions import ImproperlyConfigured
from django.tasks import Task, TaskResult
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.exceptions import InvalidTask, TaskResultDoesNotExist
from django.tasks.signals import task_enqueued
from django.utils.crypto import get_random_string
from django.utils.json import normalize_json

from assentd.django.lookup import find_task, loaded_task, stand_in
from assentd.django.options import Options
from assentd.django.records import (
    QUEUE_NAME,
    QUEUE_NAME_RULE,
    READY,
    RUNNING,
    TOKEN_CHARACTERS,
    Record,
    split_id,
    stamp,
)
from kvstore.client import Client, Operation
from kvstore.client.steps import FOREVER
from kvstore.errors import TooLarge
from kvstore.protocol.recipes import CLAIM
from kvstore.recipes import Queue
from kvstore.recipes.queue_keys import QueueKeys
lazy from kvstore.testing.cluster import ClusterForTests

MAX_TASK_BYTES: Final = 1_000_000  # its result repeats it, and needs room for errors
_USUAL_PRIORITY: Final = 100  # of a queue, in which lower numbers come first
_ID: Final = re.compile(rf"{QUEUE_NAME.pattern}-[A-Za-z0-9]{{{TOKEN_CHARACTERS}}}", re.ASCII)


class Backend(BaseTaskBackend):
    """Keeps Django's tasks and their results in Assent. `manage.py assent_worker` runs them."""

    supports_defer = supports_async_task = supports_get_result = supports_priority = True

    @cached_property
    def config(self) -> Options:
        """The checked OPTIONS. Raises ImproperlyConfigured."""
        return Options.of(self.alias, self.options)

    @property
    def client(self) -> Client:
        return client_of(self.config)

    def queue_path(self, queue_name: str) -> str:
        return f"{self.config.path}/queues/{queue_name}"

    def result_key(self, result_id: str) -> str:
        return f"{self.config.path}/results/{result_id}"

    def mark_key(self, result_id: str) -> bytes:
        queue_name, token = split_id(result_id)
        return QueueKeys(self.queue_path(queue_name).encode()).once + token.encode()

    def validate_task(self, task: Task) -> None:
        super().validate_task(task)
        if not is_queue_name(task.queue_name):
            raise InvalidTask(f"Queue {task.queue_name!r} is not valid: {QUEUE_NAME_RULE}.")

    def enqueue(self, task: Task, args: Sequence[Any], kwargs: Mapping[str, Any]) -> TaskResult:
        self.validate_task(task)
        if loaded_task(task.module_path) is None:
            raise InvalidTask(f"No worker could find {task.module_path}: that name must be the Task itself.")
        token = get_random_string(TOKEN_CHARACTERS)  # sites hand out ids, so nobody may guess one
        record = Record(
            id=f"{task.queue_name}-{token}",
            task=task.module_path,
            args=normalize_json(args),
            kwargs=normalize_json(kwargs),
            priority=int(task.priority),
            run_after=task.run_after and stamp(task.run_after),
            enqueued_at=stamp(),
        )
        if len(value := record.encode()) > MAX_TASK_BYTES:
            remedy = "Store the data elsewhere, and pass its name"
            raise TooLarge(f"the task has {len(value)} bytes, more than {MAX_TASK_BYTES}. {remedy}")
        delay = datetime.fromisoformat(record.run_after or record.enqueued_at) - datetime.now(UTC)
        Queue(self.client, self.queue_path(task.queue_name)).put(
            value,
            priority=_USUAL_PRIORITY - record.priority,
            delay_seconds=max(0.0, delay.total_seconds()),
            once=token,
            once_seconds=FOREVER,  # the task's end deletes the mark
        )
        result = record.result(task, self.alias)
        task_enqueued.send(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> TaskResult:
        record = self._read(result_id) if isinstance(result_id, str) and _ID.fullmatch(result_id) else None
        if record is None:
            raise TaskResultDoesNotExist(result_id)
        try:
            task = find_task(record.task, self.config.packages)
        except ImportError:
            task = stand_in(record.task)
        return record.result(task, self.alias)

    def _read(self, result_id: str) -> Record | None:
        client, key = self.client, self.result_key(result_id)
        both: Any = client.txn().then(Operation.get(key), Operation.get(self.mark_key(result_id))).commit()
        stored, mark = both.results
        record = stored and Record.decode(stored.value)
        if record is not None and record.is_finished:
            return record
        if mark is None:  # the job was cancelled
            return None
        names, job_id = QueueKeys(self.queue_path(split_id(result_id)[0]).encode()), mark.value.split()[-1]
        if record is None:
            if (value := client.lowlevel.run(names.value_of(job_id))) is not None:
                return Record.decode(value)
        elif record.status != RUNNING or client.get(names.jobs + job_id + CLAIM) is not None:
            return record
        if (latest := client.get(key)) is not None and latest != stored:  # it has just ended
            return Record.decode(latest.value)
        if record is not None:  # its worker is gone
            record.status = READY
        return record

    def check(self, **kwargs: Any) -> Iterator[checks.CheckMessage]:
        """Asks no cluster, so that `manage.py` starts without one."""
        try:
            Options.of(self.alias, self.options)
        except ImproperlyConfigured as error:
            yield checks.Error(str(error), id="assentd.E001")
        if wrong := sorted(repr(name) for name in self.queues if not is_queue_name(name)):
            text = f"TASKS[{self.alias!r}]['QUEUES'] has {', '.join(wrong)}, but {QUEUE_NAME_RULE}."
            yield checks.Error(text, id="assentd.E002")
        if not apps.is_installed("assentd.django"):
            text = "Without 'assentd.django' in INSTALLED_APPS, there is no command assent_worker."
            yield checks.Warning(text, id="assentd.W001")


def is_queue_name(name: object) -> bool:
    return isinstance(name, str) and QUEUE_NAME.fullmatch(name) is not None


# -- the client ------------------------------------------------------------------------------------------
#
# The client of a backend. Django makes a backend for each thread and request, so these share their client.
#
# May know: clients, the cluster for tests, and whether Django's tests are running.


_STARTING = threading.Lock()


def client_of(options: Options) -> Client:
    """Tests get a cluster of their own, as Django gives them a database and an outbox of their own."""
    if not _are_tests_running():
        return _client(options.endpoints, options.keys)
    with _STARTING:
        return _client(options.test_endpoints or _start_cluster(), "")


def _are_tests_running() -> bool:
    """Each runner calls setup_test_environment(), also pytest-django. It leaves no public mark."""
    utils = sys.modules.get("django.test.utils")
    return hasattr(getattr(utils, "_TestState", None), "saved_data")


@cache
def _client(endpoints: tuple[str, ...] | None, keys: str | None) -> Client:
    return Client(endpoints, keys=keys)


@cache
def _start_cluster() -> tuple[str, ...]:
    with ExitStack() as stack:
        folder = stack.enter_context(TemporaryDirectory(prefix="assent-"))
        cluster = stack.enter_context(ClusterForTests(Path(folder), size=1))
        atexit.register(stack.pop_all().close)
    return tuple(cluster.endpoints)
