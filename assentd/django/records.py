"""A task as it is stored: the same JSON is the value of its job, and later that of its result.

May know: Django's tasks, and JSON. docs/django.md has the format.
"""

import json
import re
from dataclasses import dataclass, field, fields
from datetime import UTC, datetime
from traceback import format_exception
from typing import Any, Final, Self

from django.conf import settings
from django.tasks import Task, TaskResult, TaskResultStatus
from django.tasks.base import TaskError
from django.utils import timezone

FORMAT: Final = 1
READY: Final = "READY"
RUNNING: Final = "RUNNING"
SUCCESSFUL: Final = "SUCCESSFUL"
FAILED: Final = "FAILED"

# An id names its queue, and Django's ids have less than 64 characters. `…/dead` is no queue of its own.
QUEUE_NAME: Final = re.compile(r"(?!dead(?:~|$))[\w.:-]{1,40}", re.ASCII)
QUEUE_NAME_RULE: Final = "a queue's name has 1 to 40 letters, digits and signs of `_.:-`, and is not `dead`"
TOKEN_CHARACTERS: Final = 22
_TRACEBACK_CHARACTERS: Final = 16_000


class TaskInterrupted(Exception):
    """An error of a result: the worker of that attempt died or lost the task, or `max_seconds` passed."""


@dataclass(slots=True, kw_only=True)
class Record:
    """Times are in ISO 8601 and UTC."""

    format: int = FORMAT
    id: str
    status: str = READY
    task: str
    args: list[Any]
    kwargs: dict[str, Any]
    priority: int
    run_after: str | None
    enqueued_at: str
    started_at: str | None = None
    last_attempted_at: str | None = None
    finished_at: str | None = None
    worker_ids: list[str] = field(default_factory=list)
    errors: list[dict[str, str]] = field(default_factory=list)
    return_value: Any = None
    job_attempt: int = 0  # as of the last write. A later one shows that this attempt was cut off
    unknown_since: str | None = None  # when a worker first could not import the task

    @classmethod
    def decode(cls, value: bytes) -> Self:
        """Raises ValueError."""
        try:
            match json.loads(value):
                case {"format": 1, "id": str(), "task": str(), "args": list(), "kwargs": dict()} as given:
                    return cls(**given)
        except TypeError, ValueError, RecursionError:
            pass
        raise ValueError(f"this is no task of Django in format {FORMAT}: {value[:50]!r}")

    def encode(self) -> bytes:
        return to_json({name: getattr(self, name) for name in _FIELDS})

    @property
    def is_finished(self) -> bool:
        return self.status in (SUCCESSFUL, FAILED)

    @property
    def interruptions(self) -> int:
        return sum(each["exception_class_path"] == _path_of(TaskInterrupted) for each in self.errors)

    def add_error(self, error: BaseException) -> None:
        text, half = "".join(format_exception(error)), _TRACEBACK_CHARACTERS // 2
        if len(text) > _TRACEBACK_CHARACTERS:
            text = f"{text[:half]}\n[{len(text) - 2 * half} characters are left out]\n{text[-half:]}"
        self.errors.append({"exception_class_path": _path_of(type(error)), "traceback": text})

    def result(self, declared: Task, backend: str) -> TaskResult:
        """`declared` is the task as its module has it."""
        # using() would refuse a task whose queue has left the settings since.
        task, queue_name = object.__new__(type(declared)), split_id(self.id)[0]
        own: dict[str, Any] = {"priority": self.priority, "run_after": _local(self.run_after)}
        own |= {"queue_name": queue_name, "backend": backend}
        for each in fields(declared):
            object.__setattr__(task, each.name, own.get(each.name, getattr(declared, each.name)))
        result = TaskResult(
            task=task,
            id=self.id,
            status=TaskResultStatus(self.status),
            enqueued_at=_local(self.enqueued_at),
            started_at=_local(self.started_at),
            last_attempted_at=_local(self.last_attempted_at),
            finished_at=_local(self.finished_at),
            args=[],
            kwargs={},
            backend=backend,
            errors=[TaskError(**each) for each in self.errors],
            worker_ids=[*self.worker_ids],
        )
        # Django would walk the arguments once more, which takes several times as long as decoding them.
        for name, value in ("args", self.args), ("kwargs", self.kwargs), ("_return_value", self.return_value):
            object.__setattr__(result, name, value)
        return result


_FIELDS: Final = [each.name for each in fields(Record)]
_ENCODER: Final = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":"))


def to_json(value: Any) -> bytes:
    """UTF-8 has no lone surrogates, and Python's escape for them is also JSON's."""
    return _ENCODER.encode(value).encode(errors="backslashreplace")


def split_id(result_id: str) -> tuple[str, str]:
    """Returns the name of the queue, and the random token."""
    return result_id[: -TOKEN_CHARACTERS - 1], result_id[-TOKEN_CHARACTERS:]


def stamp(moment: datetime | None = None) -> str:
    """Returns a time as it is stored, by default the present."""
    if moment is not None and timezone.is_naive(moment):
        moment = timezone.make_aware(moment, timezone.get_default_timezone())
    return (moment or datetime.now(UTC)).astimezone(UTC).isoformat()


def _local(stored: str | None) -> datetime | None:
    if stored is None:
        return None
    moment = datetime.fromisoformat(stored)
    return moment if settings.USE_TZ else timezone.make_naive(moment, timezone.get_default_timezone())


def _path_of(kind: type) -> str:
    return f"{kind.__module__}.{kind.__qualname__}"
