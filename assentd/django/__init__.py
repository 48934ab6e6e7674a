"""A backend for `django.tasks`, and the app with its command `assent_worker`."""

from assentd.django.backend import Backend
from assentd.django.records import TaskInterrupted

__all__ = ["Backend", "TaskInterrupted"]
