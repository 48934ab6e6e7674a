"""Django in this process, with a backend before a fake cluster."""

from contextlib import ExitStack

import django
import pytest
from django.conf import settings
from django.tasks import task_backends
from django.test import override_settings

from assentd.django import backend
from assentd.django.management.commands.assent_worker import _start
from assentd.django.runner import Runner
from tests.unit.kvstore.recipes.timed_cluster import TimedCluster

if not settings.configured:
    settings.configure(INSTALLED_APPS=["assentd.django"], LOGGING_CONFIG=None, USE_I18N=False)
    django.setup()


class Site:
    def __init__(self, cluster, stack):
        self.cluster, self._stack = cluster, stack
        self.configure()
        self.client = stack.enter_context(self.backend.client)

    def configure(self, queues=("default", "mail"), **options):
        options = {"endpoints": self.cluster.endpoints, "keys": "", **options}
        tasks = {"default": {"BACKEND": "assentd.django.Backend", "QUEUES": queues, "OPTIONS": options}}
        self._stack.enter_context(override_settings(TASKS=tasks))
        self.backend = task_backends["default"]

    def work(self, concurrency=1, queue="default"):
        self.runner = Runner(self.backend)
        worker = _start(self.runner, queue, concurrency)
        self._stack.callback(worker.stop, wait_seconds=0)
        return worker


@pytest.fixture
def site():
    with TimedCluster() as cluster, ExitStack() as stack:
        stack.callback(backend._client.cache_clear)
        yield Site(cluster, stack)
